import { posix } from 'node:path';
import { advise } from '../../core/failure.ts';
import { isOperationIdOfKind } from '../../core/operation/kinds.ts';
import type { NodeState, StoredOperation } from '../../core/operation/messages.ts';
import { allSteps } from '../../core/operation/plan.ts';
import type { Workload } from '../../core/operation/workload.ts';
import { adviceToRecord } from '../../core/protocol/failure-record.ts';
import { pathExists } from '../host/fs/durable.ts';
import type { HostNode } from '../host/fs/root.ts';
import { outcomeOf } from './kept-places.ts';
import type { OperationStore } from './store.ts';

interface Parts extends HostNode {
  readonly store: Pick<OperationStore, 'all'>;
}

/** If etcd is missing because an abandoned operation moved its manifest aside, adds the command that puts it back. */
export async function explainMissingEtcd(nodeState: NodeState, { store, ...parts }: Parts): Promise<NodeState> {
  const { noEtcd } = nodeState;
  if (noEtcd?.reason !== 'etcd-not-found') return nodeState;
  const abandoned = (await store.all(({ outcome }) => outcome === 'abandoned')).filter(
    (each) => outcomeOf(each) === 'abandoned',
  );
  const parked = await listDisabledStaticPods({ ...parts, store: { all: () => Promise.resolve(abandoned) } });
  const pods = parked.flatMap((each) => (each.by === 'static-pod' ? [each] : []));
  const etcd = pods.find(({ component }) => component === 'etcd');
  if (etcd === undefined) return nodeState;
  const files = pods.map(({ aside }) => aside);
  const next = advise`an abandoned operation moved etcd's manifest away; to put it back, on the node: $ mv ${files} ${posix.dirname(etcd.file)}/`;
  return { ...nodeState, noEtcd: { ...noEtcd, ...adviceToRecord(next) } };
}

/**
 * The pods that a rollback has left stopped, or a repair that doesn't fix the data. Unlike a removed node, their node still belongs to the cluster,
 * so the next repair must include it.
 */
export async function listHeldPods({ store, root, node }: Parts): Promise<Workload[]> {
  const holds = (id: string, outcome: string | undefined) =>
    outcome === 'rolled-back' ||
    (outcome === 'done' &&
      (['certs-renew', 'readdress', 'config-repair'] as const).some((kind) => isOperationIdOfKind(kind, id)));
  // Check these operations first, because reading the whole history is slow.
  const holding = await store.all(({ id, outcome }) => holds(id, outcome));
  if ((await findParkedPods(holding, { root, node })).length === 0) return [];
  const all = await store.all();
  // A start that edits the manifest leaves the original behind.
  const wasStartedSince = ({ pod, by }: ParkedPod) =>
    all
      .slice(0, all.indexOf(by) + 1)
      .flatMap((later) => (outcomeOf(later) === 'done' ? allSteps(later.plan) : []))
      .flatMap((step) => (step.node === node && step.does.kind === 'start' ? step.does.workloads : []))
      .some((each) => each.by === 'static-pod' && each.file === pod.file);
  return (await findParkedPods(all, { root, node }))
    .filter((parked) => holds(parked.by.plan.id, outcomeOf(parked.by)) && !wasStartedSince(parked))
    .map(({ pod }) => ({ ...pod, isHeld: true }));
}

/** Manifests that finished operations have moved aside, and that nobody has put back or replaced. */
export async function listDisabledStaticPods({ store, root, node }: Parts): Promise<Workload[]> {
  return (await findParkedPods(await store.all(), { root, node })).map(({ pod }) => pod);
}

interface ParkedPod {
  readonly pod: Extract<Workload, { by: 'static-pod' }>;
  readonly by: StoredOperation;
}

/** @param operations newest first. */
async function findParkedPods(operations: readonly StoredOperation[], { root, node }: HostNode): Promise<ParkedPod[]> {
  const parked = new Map<string, ParkedPod>();
  // An operation that was withdrawn has stopped nothing.
  for (const by of operations.filter((each) => outcomeOf(each) !== 'withdrawn')) {
    const { plan, closed } = by;
    const stopped = allSteps(plan).flatMap((step) =>
      closed && step.node === node && step.does.kind === 'stop' ? step.does.workloads : [],
    );
    for (const each of stopped) {
      if (each.by !== 'static-pod' || parked.has(each.file)) continue;
      const [placed, aside] = await Promise.all(
        [each.file, each.aside].map(async (file) => pathExists(await root.here(file))),
      );
      if (placed === false && aside === true) parked.set(each.file, { pod: each, by });
    }
  }
  return [...parked.values()];
}
