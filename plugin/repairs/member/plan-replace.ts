/** The extra phases for replacing a member with one on another node. Pure. */
import { advise, refusalFailure, nothingTouched } from '../../../core/base/errors/failure.ts';
import type { Phase } from '../../../core/cluster/operation/plan.ts';
import { wouldSplitCluster } from '../../safety/start-guard.ts';
import { describeLeavingNode, type LeavingNode } from './leaving-node.ts';
import { filterMembersByNode, readMembership, type MemberOnNode } from './membership.ts';
import { buildRejoinPhases, type RejoinPlanInput } from './plan-rejoin.ts';
import { stopAndRetainDataPhases, memberRemovalPhase } from './plan-remove.ts';
import type { Cluster } from '../../cluster/cluster.ts';

/** The member being replaced, and its node. */
export interface LeavingMember extends LeavingNode {
  readonly node: string;
  readonly members: readonly MemberOnNode[];
  /** True if the old member is healthy. It then stays until the new one is a voter, so the cluster never shrinks. */
  readonly leavesAfterJoin: boolean;
  readonly wouldSplit: boolean;
}

/** @throws {Failure} `no-member-here`; `node-not-reached` if the node is silent and not declared dead. */
export function findLeavingMember(node: string, cluster: Cluster, dead: readonly string[]): LeavingMember {
  const { members: allMembers } = readMembership(cluster, node);
  const members = filterMembersByNode(allMembers, node);
  if (members.length === 0) {
    throw refusalFailure({
      reason: 'no-member-here',
      what: 'no member is listed for this node: nothing to replace',
      node,
      next: advise`${nothingTouched}; to add one: $ kubectl etcd member add NODE`,
    });
  }
  const reportedState = cluster.nodeStates.find((state) => state.node === node);
  if (reportedState === undefined && !dead.includes(node)) {
    throw refusalFailure({
      reason: 'node-not-reached',
      what: 'its agent does not answer, so etcd on this node cannot be stopped',
      node,
      why: cluster.unreachableNodes.get(node)?.message,
      next: advise`${nothingTouched}; make sure that the node is off and stays off; then add --dead ${node}`,
    });
  }
  const nodeState =
    reportedState?.etcd === undefined || reportedState.fencedBy !== undefined ? undefined : reportedState;
  const wouldSplit = nodeState !== undefined && wouldSplitCluster(nodeState, cluster.view);
  return {
    node,
    members,
    ...describeLeavingNode(
      nodeState,
      allMembers.filter((member) => !members.includes(member)),
    ),
    wouldSplit,
    leavesAfterJoin: members.every(({ isHealthy, learner }) => isHealthy && !learner),
  };
}

/**
 * The phases of a replacement. A healthy old member leaves after the new one becomes a voter. An unhealthy one leaves
 * first, because older etcd versions refuse to add a member while a voter is down.
 * @param apiServerPhases the phases that update the API servers.
 */
export function buildReplacementPhases(
  input: RejoinPlanInput,
  leavingMember: LeavingMember,
  apiServerPhases: readonly Phase[],
): Phase[] {
  const { id, viaNode } = input;
  const { node, members, leavesAfterJoin } = leavingMember;
  const stopPhases = stopAndRetainDataPhases(id, leavingMember, `-${node}`);
  if (!leavesAfterJoin) return [...stopPhases, ...buildRejoinPhases(input), ...apiServerPhases];
  return [
    ...buildRejoinPhases(input),
    ...apiServerPhases,
    memberRemovalPhase(viaNode.node, members),
    ...stopPhases.map((phase) => ({ ...phase, servesNewData: true })),
  ];
}
