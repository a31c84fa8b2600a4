/** Looks for work that a component should have done long ago. A renewed lease shows only that its process runs. */
import * as v from 'valibot';
import type { ProblemOf } from '../../core/protocol/kubernetes-health.ts';
import type { KubernetesClient } from './kubernetes-client.ts';

/** Each of these steps normally takes less than a second. The plugin decides how long to be patient. */
const overdueMs = 4_000;

type Overdue = Pick<ProblemOf<'stalled'>, 'why' | 'waitedSeconds'>;

const text = v.nullish(v.string());
const metadata = v.object({
  name: v.string(),
  namespace: v.nullish(v.string(), ''),
  uid: v.string(),
  creationTimestamp: v.string(),
  deletionTimestamp: text,
});
const pod = v.object({
  metadata,
  spec: v.object({ schedulerName: text, hostNetwork: v.nullish(v.boolean()), resourceClaims: v.optional(v.unknown()) }),
  status: v.object({
    startTime: text,
    conditions: v.nullish(v.array(v.object({ type: v.string(), status: v.string(), lastTransitionTime: text })), []),
  }),
});

/** @throws if a list can't be read. The scheduler's comes last, because a batch queue can make it too large. */
export async function* findStalledWork(api: KubernetesClient, node: string): AsyncIterable<ProblemOf<'stalled'>> {
  const searches = [
    ['kube-controller-manager', ofControllers],
    ['kubelet', ofKubelet],
    ['kube-scheduler', ofScheduler],
  ] as const;
  for (const [component, search] of searches) {
    const work = await search(api, node);
    if (work !== undefined) yield { kind: 'stalled', component, ...work };
  }
}

async function ofControllers(api: KubernetesClient): Promise<Overdue | undefined> {
  const [newest] = (await firstPage(api, '/api/v1/namespaces?limit=500', v.object({ metadata })))
    .map((each) => each.metadata)
    .filter((each) => !each.deletionTimestamp && isOverdue(each.creationTimestamp))
    .sort((one, other) => other.creationTimestamp.localeCompare(one.creationTimestamp));
  if (newest === undefined || (await api.has(`/api/v1/namespaces/${newest.name}/serviceaccounts/default`)))
    return undefined;
  return overdue(newest.creationTimestamp, `the namespace ${newest.name} has no default ServiceAccount`);
}

async function ofScheduler(api: KubernetesClient): Promise<Overdue | undefined> {
  // A pod that is gated, or fits nowhere, has a condition. One that waits for a ResourceClaim has none.
  const ignored = (await pendingPods(api, '')).find(
    ({ spec, status }) =>
      spec.schedulerName === 'default-scheduler' && status.conditions.length === 0 && spec.resourceClaims === undefined,
  );
  return ignored && overdue(lastProgressOf(ignored), `it has not tried to schedule ${nameOf(ignored)}`);
}

async function ofKubelet(api: KubernetesClient, node: string): Promise<Overdue | undefined> {
  const pods = await pendingPods(api, node);
  // The status of a mirror pod may lag by a minute.
  const ignored = pods.find((each) => !each.status.startTime && !each.metadata.name.endsWith(`-${node}`));
  if (ignored !== undefined) return overdue(lastProgressOf(ignored), `it has not picked up ${nameOf(ignored)}`);
  // Other pods also need the pod network for their sandbox.
  const stuck = pods.find(
    ({ spec, status: { conditions } }) =>
      spec.hostNetwork === true &&
      conditions.some(({ type, status }) => type === 'PodReadyToStartContainers' && status === 'False'),
  );
  if (stuck === undefined) return undefined;
  const selector = `reason=FailedCreatePodSandBox,involvedObject.uid=${stuck.metadata.uid}`;
  const path = `/api/v1/namespaces/${stuck.metadata.namespace}/events?limit=1&fieldSelector=${selector}`;
  const [event] = await firstPage(api, path, v.object({ message: v.string() }));
  return event && overdue(lastProgressOf(stuck), `it cannot start ${nameOf(stuck)}: ${event.message}`);
}

/** The longest wait comes first. Reads the cache, which has an index by node. etcd would have to send every pod. */
async function pendingPods(api: KubernetesClient, node: string): Promise<v.InferOutput<typeof pod>[]> {
  const selector = `spec.nodeName=${encodeURIComponent(node)},status.phase=Pending`;
  const pods = await firstPage(api, `/api/v1/pods?resourceVersion=0&fieldSelector=${selector}`, pod);
  return pods
    .filter((each) => !each.metadata.deletionTimestamp && isOverdue(lastProgressOf(each)))
    .sort((one, other) => lastProgressOf(one).localeCompare(lastProgressOf(other)));
}

function lastProgressOf({ metadata: { creationTimestamp }, status }: v.InferOutput<typeof pod>): string {
  return (
    status.conditions
      .flatMap((each) => each.lastTransitionTime ?? [])
      .sort()
      .at(-1) ?? creationTimestamp
  );
}

async function firstPage<Item extends v.GenericSchema>(
  api: KubernetesClient,
  path: string,
  item: Item,
): Promise<v.InferOutput<Item>[]> {
  return v.parse(v.object({ items: v.array(item) }), await api.get(path)).items;
}

function overdue(since: string, why: string): Overdue {
  return { why, waitedSeconds: (Date.now() - Date.parse(since)) / 1000 };
}

function isOverdue(since: string): boolean {
  return Date.now() - Date.parse(since) > overdueMs;
}

function nameOf({ metadata: { namespace, name } }: v.InferOutput<typeof pod>): string {
  return `the pod ${namespace}/${name}`;
}
