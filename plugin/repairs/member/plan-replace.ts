/** The extra phases for replacing a member with one on another node. Pure. */
import { advise, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { Phase } from '../../../core/operation/plan.ts';
import { wouldSplitCluster } from '../../safety/start-guard.ts';
import { filterMembersByNode, readMembership, type MemberOnNode } from './membership.ts';
import { buildRejoinPhases, type RejoinPlanInput } from './plan-rejoin.ts';
import { stopAndRetainDataPhases, memberRemovalPhase } from './plan-remove.ts';
import type { Cluster } from '../../cluster/cluster.ts';

/** The member being replaced, and its node. */
export interface LeavingMember {
  readonly node: string;
  readonly members: readonly MemberOnNode[];
  /** Set if the node must be stopped: its agent answers and it isn't fenced. */
  readonly nodeState: NodeState | undefined;
  /** True if the old member is healthy. It then stays until the new one is a voter, so the cluster never shrinks. */
  readonly whenAdded: boolean;
  readonly wouldSplit: boolean;
}

/** @throws {Failure} `no-member-here`; `node-not-reached` if the node is silent and not declared dead. */
export function findLeavingMember(node: string, cluster: Cluster, dead: readonly string[]): LeavingMember {
  const members = filterMembersByNode(readMembership(cluster, node).members, node);
  if (members.length === 0)
    throw refusalFailure({
      reason: 'no-member-here',
      what: 'no member is listed for this node: nothing to replace',
      node,
      next: advise`${nothingTouched}; to add one: $ kubectl etcd member add NODE`,
    });
  const found = cluster.nodeStates.find((each) => each.node === node);
  if (found === undefined && !dead.includes(node))
    throw refusalFailure({
      reason: 'node-not-reached',
      what: 'its agent does not answer, so etcd on this node cannot be stopped',
      node,
      why: cluster.unreached.get(node)?.message,
      next: advise`${nothingTouched}; make sure that the node is off and stays off; then add --dead ${node}`,
    });
  const nodeState = found?.etcd === undefined || found.fencedBy !== undefined ? undefined : found;
  const wouldSplit = nodeState !== undefined && wouldSplitCluster(nodeState, cluster.view);
  return {
    node,
    members,
    nodeState,
    wouldSplit,
    whenAdded: members.every(({ isWell, learner }) => isWell && !learner),
  };
}

/**
 * The phases of a replacement. A healthy old member leaves after the new one becomes a voter. An unhealthy one leaves
 * first, because older etcd versions refuse to add a member while a voter is down.
 * @param told the phases that update the API servers.
 */
export function buildReplacementPhases(
  facts: RejoinPlanInput,
  leaving: LeavingMember,
  told: readonly Phase[],
): Phase[] {
  const { id, through } = facts;
  const { node, members, whenAdded } = leaving;
  const apart = stopAndRetainDataPhases(id, leaving, `-${node}`);
  if (!whenAdded) return [...apart, ...buildRejoinPhases(facts), ...told];
  return [
    ...buildRejoinPhases(facts),
    ...told,
    memberRemovalPhase(through.node, members),
    ...apart.map((phase) => ({ ...phase, servesNewData: true })),
  ];
}
