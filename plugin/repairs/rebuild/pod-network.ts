/**
 * Reads from a snapshot what decides whether new Nodes become Ready. An API server on a new machine needs the network
 * plugin's pod to reach a webhook, so a webhook that must approve that pod blocks it forever.
 */
import * as v from 'valibot';
import type { Advice } from '../../../core/advice.ts';
import type { Webhook } from '../../../core/protocol/kubernetes-health.ts';
import { nodeWithCondition, type NodeReadiness } from '../../../core/protocol/new-machine.ts';
import {
  webhookBypass,
  webhookConfiguration,
  webhookPatchCommands,
  webhooksFor,
  webhooksIn,
  type LabelSelector,
  type WebhookDefinition,
} from '../../../core/protocol/webhooks.ts';
import { quotedCommand } from '../../../core/shell.ts';

export interface PodNetwork {
  /** The Nodes as the snapshot has them. */
  readonly nodes: readonly NodeReadiness[];
  /** The DaemonSets that set up a node's network: the CNI plugin and kube-proxy. */
  readonly daemonSets: readonly Workload[];
  /** The DaemonSet that doesn't work without the kernel module br_netfilter. */
  readonly needsBridgeFilter: string | undefined;
  readonly blockers: readonly WebhookServer[];
}

interface Workload {
  readonly namespace: string;
  /** Such as `deployment/kyverno`. */
  readonly name: string;
  readonly replicas: number;
  readonly podLabels: Labels;
}

/** A server whose webhooks must approve the network's pods. */
interface WebhookServer {
  readonly backend: string;
  /** The names of those webhooks. */
  readonly names: readonly string[];
  /** All of its webhooks that fail closed. */
  readonly webhooks: readonly Webhook[];
  /** Empty if the network plugin wasn't recognized. */
  readonly blocked: readonly Workload[];
  /** What runs the server, and may rewrite its webhooks. */
  readonly controllers: readonly Workload[];
  readonly coversItself: boolean;
}

/** Yields a snapshot's decoded objects whose keys begin with `prefix`. */
export type ObjectReader = (prefix: string) => AsyncIterable<unknown>;

/** Covers every key that `readPodNetwork` asks for. */
export const podNetworkPrefixes: readonly string[] = [
  'daemonsets',
  'deployments',
  'leases/kube-node-lease',
  'minions',
  'mutatingwebhookconfigurations',
  'namespaces',
  'services/specs',
  'statefulsets',
  'validatingwebhookconfigurations',
].map((each) => `/registry/${each}/`);

type Labels = Readonly<Record<string, string>>;
const labels = v.nullish(v.record(v.string(), v.string()), {});
const metadata = v.object({ name: v.string(), namespace: v.nullish(v.string(), ''), labels });
const lease = v.object({ metadata, spec: v.object({ renewTime: v.nullish(v.string()) }) });
const service = v.object({ metadata, spec: v.object({ selector: labels }) });
const workload = v.object({
  metadata,
  spec: v.object({
    replicas: v.nullish(v.number(), 0),
    template: v.object({
      metadata: v.object({ labels }),
      spec: v.object({
        hostNetwork: v.nullish(v.boolean()),
        containers: v.array(v.object({ image: v.nullish(v.string(), '') })),
        volumes: v.nullish(v.array(v.object({ hostPath: v.nullish(v.object({ path: v.string() })) })), []),
      }),
    }),
  }),
});
type StoredWorkload = v.InferOutput<typeof workload>;

export async function readPodNetwork(read: ObjectReader): Promise<PodNetwork> {
  const leases = await list(read, 'leases/kube-node-lease/', lease);
  const renewTimes = new Map(leases.map((each) => [each.metadata.name, each.spec.renewTime]));
  const nodes = await list(read, 'minions/', nodeWithCondition);
  const stored = (await list(read, 'daemonsets/', workload)).filter(
    (each) => isCniPlugin(each) || each.metadata.name === 'kube-proxy',
  );
  const daemonSets = stored.map((each) => workloadOf('daemonset', each));
  const usesBridge = ({ spec }: StoredWorkload) =>
    spec.template.spec.containers.some(({ image }) => image.includes('flannel'));
  return {
    nodes: nodes.map((node) => ({ ...node, renewTime: renewTimes.get(node.name) })),
    daemonSets,
    needsBridgeFilter: stored.find(usesBridge)?.metadata.name,
    blockers: await findBlockers(read, daemonSets, stored.some(isCniPlugin)),
  };
}

async function list<Schema extends v.GenericSchema>(
  read: ObjectReader,
  prefix: string,
  schema: Schema,
): Promise<v.InferOutput<Schema>[]> {
  const found: v.InferOutput<Schema>[] = [];
  for await (const object of read(`/registry/${prefix}`)) {
    const { success, output } = v.safeParse(schema, object);
    if (success) found.push(output);
  }
  return found;
}

function isCniPlugin({ spec: { template } }: StoredWorkload): boolean {
  const { hostNetwork, volumes } = template.spec;
  return hostNetwork === true && volumes.some(({ hostPath }) => /\/cni(?:\/|$)/.test(hostPath?.path ?? ''));
}

function workloadOf(kind: string, { metadata: { namespace, name }, spec }: StoredWorkload): Workload {
  return { namespace, name: `${kind}/${name}`, replicas: spec.replicas, podLabels: spec.template.metadata.labels };
}

/** Ignores match conditions. If the network plugin is unknown, every webhook on pods is a suspect. */
async function findBlockers(
  read: ObjectReader,
  daemonSets: readonly Workload[],
  isPluginKnown: boolean,
): Promise<WebhookServer[]> {
  const closed: WebhookDefinition[] = [];
  for (const type of ['mutating', 'validating'] as const)
    for (const each of await list(read, `${type}webhookconfigurations/`, webhookConfiguration))
      closed.push(...webhooksIn(each, type).filter(({ webhook }) => webhook.failurePolicy === 'Fail'));
  const namespaces = closed.length === 0 ? [] : await list(read, 'namespaces/', v.object({ metadata }));
  const coversNamespace = ({ namespaceSelector }: WebhookDefinition, name: string) =>
    matches(namespaceSelector, {
      ...namespaces.find((each) => each.metadata.name === name)?.metadata.labels,
      'kubernetes.io/metadata.name': name,
    });
  const coveredBy = (each: WebhookDefinition) =>
    daemonSets.filter(
      ({ namespace, podLabels }) => coversNamespace(each, namespace) && matches(each.objectSelector, podLabels),
    );
  const servers: WebhookServer[] = [];
  for (const [backend, own] of Map.groupBy(closed, ({ webhook }) => webhook.backend)) {
    const blocking = own
      .filter((each) => webhooksFor({ verb: 'create', group: '', resource: 'pods' }, [each]).length > 0)
      .filter((each) => !isPluginKnown || coveredBy(each).length > 0);
    if (blocking.length === 0) continue;
    const controllers = await findControllers(read, blocking[0]?.service);
    servers.push({
      backend,
      names: blocking.map(({ webhook }) => webhook.name),
      webhooks: own.map(({ webhook }) => webhook),
      blocked: [...new Set(blocking.flatMap(coveredBy))],
      controllers,
      coversItself: controllers.some(({ namespace }) => own.some((each) => coversNamespace(each, namespace))),
    });
  }
  return servers;
}

async function findControllers(read: ObjectReader, behind: WebhookDefinition['service']): Promise<Workload[]> {
  if (behind === undefined) return [];
  const services = await list(read, `services/specs/${behind.namespace}/`, service);
  const matchLabels = services.find((each) => each.metadata.name === behind.name)?.spec.selector ?? {};
  // A Service without a selector has no pods, but an empty selector would match all.
  if (Object.keys(matchLabels).length === 0) return [];
  const found: Workload[] = [];
  for (const kind of ['deployment', 'statefulset'])
    for (const each of await list(read, `${kind}s/${behind.namespace}/`, workload)) found.push(workloadOf(kind, each));
  return found.filter(
    ({ replicas, podLabels }) => replicas > 0 && matches({ matchLabels, matchExpressions: [] }, podLabels),
  );
}

function matches({ matchLabels, matchExpressions }: LabelSelector, actual: Labels): boolean {
  return (
    Object.entries(matchLabels).every(([key, value]) => actual[key] === value) &&
    matchExpressions.every(({ key, operator, values }) => {
      const isMet = Object.hasOwn(actual, key) && (values.length === 0 || values.includes(actual[key] ?? ''));
      return isMet === (operator === 'In' || operator === 'Exists');
    })
  );
}

/** The kubelet's words for a node without a CNI configuration. */
export function lacksNetworkPlugin({ ready }: NodeReadiness): boolean {
  return ready?.message.includes('NetworkPluginNotReady') === true;
}

/** Whether no network plugin had been installed, so that no Node was Ready before the loss either. */
export function hadNoPodNetwork({ nodes, daemonSets }: PodNetwork): boolean {
  return (
    nodes.some(lacksNetworkPlugin) &&
    nodes.every(({ ready }) => ready?.status !== 'True') &&
    daemonSets.every(({ name }) => name === 'daemonset/kube-proxy')
  );
}

export function webhookWarnings({ blockers }: PodNetwork): string[] {
  return blockers.map(({ names, backend, blocked }) => {
    const subject = names.length === 1 ? `the webhook ${names.join()} fails` : `the webhooks ${names.join(', ')} fail`;
    const pods = blocked.map(({ namespace, name }) => `${name} in ${namespace}`).join(' and ');
    const effect =
      pods === ''
        ? 'new pods may be rejected, including those of the network plugin'
        : `${pods} cannot create the pods that give the new nodes their network`;
    return `${subject} closed: until the new API servers can reach ${backend}, ${effect}`;
  });
}

/** A webhook may enforce security, so a person takes these steps. @param nodes the new Nodes. */
export function stepsPastWebhooks({ blockers }: PodNetwork, nodes: readonly string[]): Advice[] {
  if (blockers.length === 0) return [];
  const webhooks = blockers.flatMap((each) => each.webhooks);
  const controllers = blockers.flatMap((each) => each.controllers);
  const blocked = [...new Set(blockers.flatMap((each) => each.blocked))];
  const step = (note: string, commands: readonly string[]) =>
    commands.map((run, at) => (at === 0 ? { note, run } : { run }));
  const scale = ({ namespace, name }: Workload, replicas: number) =>
    quotedCommand`kubectl -n ${namespace} scale ${name} --replicas ${replicas}`;
  const selectorOf = ({ podLabels }: Workload) =>
    Object.entries(podLabels)
      .map((pair) => pair.join('='))
      .join();
  const selfCovering = blockers.flatMap((each) => (each.coversItself ? each.webhooks : []));
  return [
    ...step("let changes to the webhook's own pods pass", webhookPatchCommands(selfCovering, webhookBypass)),
    ...step(
      "stop the webhook's controller, which may undo the next step (pause Argo CD or Flux first)",
      controllers.flatMap((each) => [
        scale(each, 0),
        quotedCommand`kubectl -n ${each.namespace} wait pods -l ${selectorOf(each)} --for delete --timeout 2m`,
      ]),
    ),
    ...step('let writes pass without its checks', webhookPatchCommands(webhooks, webhookBypass)),
    // After repeated failures, the DaemonSet controller waits up to 16 minutes unless the object changes.
    ...step('retry the pods, and wait for the network', [
      ...blocked.flatMap(({ namespace, name }) =>
        ['kubectl-etcd/retry=now', 'kubectl-etcd/retry-'].map(
          (change) => quotedCommand`kubectl -n ${namespace} annotate ${name} ${change}`,
        ),
      ),
      quotedCommand`kubectl wait nodes ${nodes} --for condition=Ready --timeout 5m`,
    ]),
    ...step('turn the webhook on again', [
      ...controllers.flatMap((each) => [
        scale(each, each.replicas),
        quotedCommand`kubectl -n ${each.namespace} rollout status ${each.name}`,
      ]),
      ...webhookPatchCommands(webhooks),
    ]),
  ];
}
