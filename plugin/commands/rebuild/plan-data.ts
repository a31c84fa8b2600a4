import { setTimeout as sleep } from 'node:timers/promises';
import { Failure } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import type { Reach } from '../../connect/agent/reach.ts';
import { inspectForOperation, type OperationInspection } from '../../operation/inspect-for-operation.ts';
import { chooseBump } from '../../plans/restore/bump.ts';
import { choosePart } from '../../plans/restore/left-out.ts';
import { readyNodes } from '../../plans/restore/refusals.ts';
import { planRebuild, type RebuildFacts } from './plan-rebuild.ts';

/** Allows time to pull etcd's image. */
const readyWithinMs = 300_000;
const pollEveryMs = 1_000;

/** Waits until every machine has etcd's tools, then plans the restore. @throws {Failure} if it can't be planned. */
export async function planData(
  reach: Reach,
  {
    signal,
    ...given
  }: Pick<RebuildFacts, 'id' | 'by' | 'snapshot' | 'machines' | 'old' | 'recorded' | 'endpoint'> & {
    readonly signal: AbortSignal;
  },
): Promise<Plan> {
  const { snapshot } = given;
  const { cluster } = reach;
  const { nodeStates, unreached } = await whenReady(reach, signal);
  const part = choosePart({ nodes: undefined, dead: [] }, { known: reach.nodes, nodeStates });
  const nodes = readyNodes({ cluster, snapshot, nodeStates, unreached, part, differentCluster: undefined });
  const { bump } = chooseBump('auto', snapshot, nodes, Date.now());
  return planRebuild({
    ...given,
    cluster,
    nodes,
    bump,
    leftOut: [],
    aftermath: [],
    restartKubelets: false,
    now: new Date(),
    first: reach.nodes.map(({ name }) => name).sort()[0] ?? '',
    isBumpChosen: bump !== undefined,
  });
}

/**
 * Waits for the temporary empty etcd on each machine. Only a running etcd reveals its version and provides its tools.
 */
async function whenReady(reach: Reach, signal: AbortSignal): Promise<OperationInspection> {
  const endMs = performance.now() + readyWithinMs;
  for (;;) {
    const inspection = await inspectForOperation(reach, signal);
    const isReady = ({ status, tool }: OperationInspection['nodeStates'][number]) =>
      status !== undefined && tool !== undefined;
    const late = inspection.nodeStates.find(
      (nodeState) => !isReady(nodeState) && nodeState.openOperation === undefined,
    );
    // An agent that has just started may not respond yet.
    const [silent] = inspection.unreached.values();
    if (late === undefined && silent === undefined) return inspection;
    if (performance.now() > endMs)
      throw (
        silent ??
        new Failure({
          reason: 'etcd-not-started',
          what: 'etcd does not run there yet',
          node: late?.node,
          why: late?.silent?.what ?? late?.noEtcd?.what ?? late?.noTool?.what,
          next: `on the machine: crictl ps -a, journalctl -u kubelet; then run the same command again`,
        })
      );
    await sleep(pollEveryMs, undefined, { signal });
  }
}
