/** Keeps a rollback from taking down a cluster that its operation has brought back. */
import { inLines } from '../../../core/advice.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import type { MergedOperation } from './gather.ts';

/** Long enough for an election. */
const electedWithinMs = 5_000;
const pollEveryMs = 250;

/**
 * Refuses if the operation began without a quorum, and there is one now. `doctor` tries every remedy with `--dry-run`,
 * so it never offers such a rollback. A rollback that has begun can always be finished.
 * @throws {Failure} `would-lose-quorum`, exit code 5.
 */
export async function assertRollbackKeepsQuorum(
  { plan, state }: Pick<MergedOperation, 'plan' | 'state'>,
  inspect: () => Promise<Cluster>,
  signal: AbortSignal,
): Promise<void> {
  if (plan.beganWithoutQuorum !== true || !state.touched || state.undoing) return;
  const polling = { timeoutMs: electedWithinMs, intervalMs: pollEveryMs, signal };
  const hasQuorum = await pollUntil(polling, async (hasTimedOut) => {
    // Decide before looking, so that a slow inspection is still followed by another.
    const isLast = hasTimedOut();
    const { view, nodeStates } = await inspect();
    if (hasQuorumNow(view, nodeStates)) return true;
    const mayBeElecting =
      view.quorum === undefined ? nodeStates.some(({ status }) => status) : view.quorum.state === 'leaderless';
    return mayBeElecting && !isLast ? keepPolling : false;
  });
  if (!hasQuorum) return;
  throw refusalFailure({
    reason: 'would-lose-quorum',
    what: `rolling back ${plan.id} would take the cluster down again`,
    why: 'etcd had no quorum before the operation, and has one now',
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${plan.id}`,
      advise`roll it back anyway: $ kubectl etcd operation rollback ${plan.id} --force`,
    ]),
  });
}
