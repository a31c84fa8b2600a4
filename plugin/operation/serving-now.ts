/** Finds out whether the state that a rollback would bring back is a working one. */
import { allSteps, type Plan } from '../../core/cluster/operation/plan.ts';
import { isApiServer, isEtcd } from '../../core/cluster/operation/workload.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { inspect } from '../cluster/inspect.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/** Whether what the plan stops is serving, and would serve again after a rollback. */
export async function isServingNow(
  {
    plan,
    cluster,
    connection,
  }: { readonly plan: Plan; readonly cluster: Cluster; readonly connection: ClusterConnection },
  signal: AbortSignal,
): Promise<boolean> {
  if (!wouldRegainQuorum(plan, cluster)) return false;
  const nodes = connection.nodes.filter(({ name }) =>
    allSteps(plan).some(({ node, does }) => node === name && does.kind === 'stop' && does.workloads.some(isApiServer)),
  );
  if (nodes.length === 0) return true;
  // If these API servers are all down already, a rollback would only bring back the fault that is being repaired.
  const inspection = await inspect({ ...connection, nodes }, ['details'], { signal });
  return inspection.nodes.some(({ details }) => (details?.apiServer?.state ?? 'ready') === 'ready');
}

/** A rollback doesn't start a member that is unsafe to start, and can't bring back files that etcd only has open. */
function wouldRegainQuorum(plan: Plan, { view: { quorum }, nodeStates }: Cluster): boolean {
  const stopSteps = allSteps(plan).flatMap(({ node, does }) =>
    does.kind === 'stop' && does.workloads.some(isEtcd) ? { ...does, node } : [],
  );
  if (quorum?.state !== 'kept') return false;
  const isDetached = (name: string) =>
    nodeStates.some(({ node, data, detached = data?.detached }) => node === name && detached !== undefined);
  if (stopSteps.some(({ node }) => isDetached(node))) return false;
  const lostVoters = quorum.voters.filter(
    (voter) =>
      voter.standing === 'voting' && stopSteps.some(({ node, startsAgain }) => node === voter.node && !startsAgain),
  );
  const votingCount = Math.max(quorum.quorumSize, quorum.voters.filter(({ standing }) => standing === 'voting').length);
  return votingCount - lostVoters.length >= quorum.quorumSize;
}
