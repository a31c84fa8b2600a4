/** Compares a fenced node's old data with the data that the cluster went on with. Pure. */
import { describeRevision, isDataSubset } from '../../core/cluster/view/compare-data.ts';
import { nodeDataFromState } from '../../core/cluster/view/read-observation.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import { allSteps, type StepKind } from '../../core/cluster/operation/plan.ts';

/**
 * The steps after which the cluster may lack a fenced node's writes. `lift-fence` counts too: a rolled-back rejoin fences
 * the node again under its own operation ID, which hides why the node was first fenced.
 */
const rebuildingSteps: readonly StepKind[] = ['exchange', 'force-new-cluster', 'fence', 'lift-fence'];

/**
 * Finds the writes that only a fenced node has. Declaring a node dead isn't consent to discard them later.
 * @returns a phrase for those writes. Undefined if the cluster has all of them, or if `fencingPlan` wasn't looked up.
 */
export function findFencedWrites(
  state: PartialNodeState,
): { readonly text: string; readonly isProven: boolean } | undefined {
  const { node, raft, places, fencingPlan, laterFencingPlans = [], fencedCopy = nodeDataFromState(state)?.own } = state;
  if (fencingPlan === undefined || places?.hasMember === false) return undefined;
  const unknownWrites = { text: `any writes that only the old data on ${node} has`, isProven: false };
  // A later restore may have taken back writes that the cluster had when it first left the node out.
  const undoneWrites = laterFencingPlans.some((plan) => plan === null || plan.kind === 'restore')
    ? unknownWrites
    : undefined;
  const steps = fencingPlan === null ? undefined : allSteps(fencingPlan).map(({ does }) => does);
  if (steps?.some(({ kind }) => rebuildingSteps.includes(kind)) === false) return undoneWrites;
  const recovery = steps?.find((step) => step.kind === 'force-new-cluster');
  if (recovery === undefined || fencedCopy === undefined || recovery.clusterId !== raft?.clusterId) {
    return unknownWrites;
  }
  const { commitAtLeast, revisionAtLeast, source } = recovery;
  // Members that boot together elect a leader and announce themselves. That adds log entries, but no revision.
  const isKept =
    Math.max(raft.lastEntry?.index ?? 0, raft.appliedIndex) <= commitAtLeast ||
    fencedCopy.newestRevision <= revisionAtLeast ||
    (source?.log !== undefined && fencedCopy.log !== undefined && isDataSubset(fencedCopy, source));
  if (isKept) return undoneWrites;
  const text = `the writes that only ${node} has (its old data is at ${describeRevision(fencedCopy)}, and ${revisionAtLeast} was recovered)`;
  return { text, isProven: true };
}
