/** Keeps a rollback from taking down a cluster that its operation has brought back. */
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { refusalFailure } from '../../../core/failure.ts';
import type { OperationInspection } from '../inspect-for-operation.ts';
import type { MergedOperation } from './gather.ts';

/**
 * Refuses if the operation began without a quorum, and there is one now. `doctor` tries every remedy with `--dry-run`,
 * so it never offers such a rollback. A rollback that has begun can always be finished.
 * @throws {Failure} `would-lose-quorum`, exit code 5.
 */
export async function assertRollbackKeepsQuorum(
  { plan, state }: Pick<MergedOperation, 'plan' | 'state'>,
  inspect: () => Promise<OperationInspection>,
): Promise<void> {
  if (plan.beganWithoutQuorum !== true || !state.touched || state.undoing) return;
  const { nodeStates, unreached } = await inspect();
  if (!hasQuorumNow(nodeStates, unreached)) return;
  throw refusalFailure({
    reason: 'would-lose-quorum',
    what: `rolling back ${plan.id} would take the cluster down again`,
    why: 'etcd had no quorum before the operation, and has one now',
    next: [
      `resume it: kubectl etcd operation resume ${plan.id}`,
      `roll it back anyway: kubectl etcd operation rollback ${plan.id} --force`,
    ].join('\n'),
  });
}
