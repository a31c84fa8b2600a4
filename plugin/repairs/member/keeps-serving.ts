import { isControlPlane } from '../../../core/operation/workload.ts';
import type { RejoinCheckResult } from './check-rejoin.ts';
import type { MembersInspection } from './membership.ts';
import { usesOtherMember } from './update-etcd-servers.ts';

/** Whether the joining node's control plane can be left alone, because its API server also uses a healthy member. Pure. */
export function controlPlaneKeepsServing(
  { facts: { node, stale, setup }, membership }: RejoinCheckResult,
  { nodeStates, memberLists }: MembersInspection,
): boolean {
  const nodeState = nodeStates.find((each) => each.node === node.name);
  if (nodeState === undefined) return false;
  const { etcdServers, raft, damage } = nodeState;
  // The kubelet keeps a static pod running, but a unit may be stopped, and then relies on the plan to start it.
  const runs =
    etcdServers?.workload.by === 'static-pod' &&
    node.fencedBy === undefined &&
    node.parked?.some(isControlPlane) !== true;
  const clusterIds = [memberLists.get(node.name)?.etcdClusterId, raft?.clusterId];
  // Only a restart empties the API server's cache of what it has read from such a member.
  const mayHaveWrongData =
    damage !== undefined ||
    node.wouldSplit === true ||
    clusterIds.some((id) => id !== undefined && id !== membership.clusterId);
  if (!runs || mayHaveWrongData || (setup?.exchanged ?? []).length > 0) return false;
  const staying = membership.members.filter(({ id }) => !stale.some((gone) => gone.id === id));
  return usesOtherMember(
    nodeState,
    staying.filter(({ isWell, learner }) => isWell && !learner),
  );
}
