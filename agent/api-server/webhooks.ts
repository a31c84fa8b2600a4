/** Reads the cluster's admission webhooks, and tells which of them a write may pass through. */
import * as v from 'valibot';
import { catchFailure } from '../../core/failure.ts';
import type { TestWrite, Webhook } from '../../core/protocol/kubernetes-health.ts';
import type { KubernetesClient } from './kubernetes-client.ts';

const names = v.nullish(v.array(v.string()), []);
const rule = v.object({ operations: names, apiGroups: names, resources: names });
const selector = v.object({
  matchLabels: v.nullish(v.record(v.string(), v.string()), {}),
  matchExpressions: v.nullish(v.array(v.object({ key: v.string(), operator: v.string(), values: names })), []),
});
const namespaceList = v.object({ items: v.array(v.object({ metadata: v.object({ name: v.string() }) })) });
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
        namespaceSelector: v.nullish(selector, {}),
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
  /** One of the namespaces that it applies to, if it has a selector. */
  readonly namespace: string | undefined;
}

/** Limits the requests in a cluster with a webhook for each tenant. */
const mostSelectors = 30;

export async function listWebhooks(api: KubernetesClient): Promise<ConfiguredWebhook[]> {
  const ofType = async (type: Webhook['type']) =>
    (await api.list(`/apis/admissionregistration.k8s.io/v1/${type}webhookconfigurations`, configuration)).flatMap(
      ({ metadata, webhooks }) =>
        webhooks.map(({ clientConfig: { url, service }, rules, namespaceSelector, ...settings }) => {
          const backend = service ? `the Service ${service.namespace}/${service.name}` : (URL.parse(url)?.host ?? '');
          return {
            webhook: { type, configuration: metadata.name, backend, ...settings },
            rules,
            labels: selectorText(namespaceSelector),
          };
        }),
    );
  const found = (await Promise.all([ofType('mutating'), ofType('validating')])).flat();
  const selectors = [...new Set(found.map(({ labels }) => labels))].filter(Boolean).slice(0, mostSelectors);
  const namespaces = await Promise.all(selectors.map((labels) => findNamespace(labels, api)));
  return found.map(({ labels, ...rest }) => ({ ...rest, namespace: namespaces[selectors.indexOf(labels)] }));
}

/** In the syntax of `kubectl get --selector`. */
export function selectorText({ matchLabels, matchExpressions }: v.InferOutput<typeof selector>): string {
  return [
    ...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`),
    ...matchExpressions.map(({ key, operator, values }) =>
      values.length > 0
        ? `${key} ${operator.toLowerCase()} (${values.join()})`
        : `${operator === 'Exists' ? '' : '!'}${key}`,
    ),
  ].join();
}

/** Skips namespaces that are being deleted, because they refuse a write before any webhook sees it. */
async function findNamespace(labelSelector: string, api: KubernetesClient): Promise<string | undefined> {
  const query = new URLSearchParams({ labelSelector, fieldSelector: 'status.phase=Active', limit: '20' });
  // If this fails, the webhook is still tried in the usual namespaces.
  const list = await catchFailure(api.get(`/api/v1/namespaces?${query.toString()}`));
  const found = v.is(namespaceList, list) ? list.items.map(({ metadata }) => metadata.name) : [];
  return found.includes('default') ? 'default' : (found.find((name) => !name.startsWith('kube-')) ?? found[0]);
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
