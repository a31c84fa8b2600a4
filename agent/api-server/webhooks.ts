/** Reads the cluster's admission webhooks, and tells which of them a write may pass through. */
import * as v from 'valibot';
import type { TestWrite, Webhook } from '../../core/protocol/kubernetes-health.ts';
import type { KubernetesClient } from './kubernetes-client.ts';

const names = v.nullish(v.array(v.string()), []);
const rule = v.object({ operations: names, apiGroups: names, resources: names });
const configuration = v.object({
  metadata: v.object({ name: v.string() }),
  webhooks: v.nullish(
    v.array(
      v.object({
        name: v.string(),
        clientConfig: v.object({
          url: v.optional(v.string(), ''),
          service: v.optional(v.object({ namespace: v.string(), name: v.string() })),
        }),
        rules: v.nullish(v.array(rule), []),
        failurePolicy: v.string(),
        timeoutSeconds: v.number(),
      }),
    ),
    [],
  ),
});

export interface ConfiguredWebhook {
  readonly webhook: Webhook;
  readonly rules: readonly v.InferOutput<typeof rule>[];
}

export async function listWebhooks(api: KubernetesClient): Promise<ConfiguredWebhook[]> {
  const ofType = async (type: Webhook['type']) =>
    (await api.list(`/apis/admissionregistration.k8s.io/v1/${type}webhookconfigurations`, configuration)).flatMap(
      ({ metadata, webhooks }) =>
        webhooks.map(({ clientConfig: { url, service }, rules, ...settings }) => {
          const backend = service ? `the Service ${service.namespace}/${service.name}` : (URL.parse(url)?.host ?? '');
          return { webhook: { type, configuration: metadata.name, backend, ...settings }, rules };
        }),
    );
  return (await Promise.all([ofType('mutating'), ofType('validating')])).flat();
}

/** Ignores selectors and match conditions, so the API server may call fewer webhooks than these. */
export function webhooksFor(
  { verb, group, resource }: Pick<TestWrite, 'verb' | 'resource'> & { readonly group: string },
  all: readonly ConfiguredWebhook[],
): Webhook[] {
  const has = (list: readonly string[], name: string) =>
    list.some((each) => [name, `${name}/*`, '*', '*/*'].includes(each));
  return all
    .filter(({ rules }) =>
      rules.some(
        (each) =>
          has(each.operations, verb.toUpperCase()) && has(each.apiGroups, group) && has(each.resources, resource),
      ),
    )
    .map(({ webhook }) => webhook);
}
