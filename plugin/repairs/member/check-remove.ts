/** Checks whether a member can be removed for good, before anything is touched. Pure. */
import { refusalFailure, wrongUsageFailure, type Failure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { quorumSize, keepsQuorum } from '../../../core/quorum.ts';
import { evenMemberCountWarning } from '../../report/even-count.ts';
import { obstaclesToRefusals, openOperationRefusals, combineRefusals } from '../../safety/refusals.ts';
import { wouldSplitCluster } from '../../safety/start-guard.ts';
import { learnerRestartBugWarnings } from './by-version.ts';
import {
  filterMembersByNode,
  soleMemberAdvice,
  readMembership,
  type Membership,
  type MembersInspection,
  type MemberOnNode,
} from './membership.ts';
import { quorumLossRefusal } from './would-lose-quorum.ts';

export interface RemoveCheckResult {
  readonly members: readonly MemberOnNode[];
  readonly membership: Membership;
  /** The node to stop, if it answers. Never a node that also runs a remaining member. */
  readonly nodeState: NodeState | undefined;
  /** Whether a rollback must leave that node's etcd stopped. */
  readonly wouldSplit: boolean;
  readonly removeFirst: boolean;
  readonly warnings: readonly string[];
}

/** @param target a node's name, or a member ID from `member list`. @throws {Failure} exit code 2 or 5. */
export function checkRemove(target: string, inspection: MembersInspection): RemoveCheckResult {
  const isNode = inspection.nodes.some(({ name }) => name === target);
  const chosen = ({ members }: Membership) =>
    isNode ? filterMembersByNode(members, target) : members.filter(({ id }) => id === target);
  const first = readMembership(inspection, target);
  const node = nodeOf(chosen(first), first, inspection);
  // Don't take the member list from the member that is leaving.
  const membership = node === undefined || isNode ? first : readMembership(inspection, node);
  const { members } = membership;
  const leaving = chosen(membership);
  if (leaving.length === 0) throw unknownMember(target, members);
  const voters = members.filter(({ learner }) => !learner);
  const staying = voters.filter(({ id }) => !leaving.some((member) => member.id === id));
  const obstacles = inspection.nodeStates.find((each) => each.node === node)?.obstacles ?? [];
  const reasons = [
    ...inspection.nodeStates.flatMap(openOperationRefusals),
    ...obstaclesToRefusals(
      node ?? target,
      obstacles.filter(({ reason }) => reason === 'managed-elsewhere'),
    ),
    ...(staying.length === 0 ? [onlyMember(target)] : []),
    ...leaving
      .filter(({ learner, id }) => !learner && staying.length > 0 && !keepsQuorum(voters, id))
      .map(({ name, id, node }) => quorumLossRefusal(name || id, staying, { node, way: 'bring back or remove' })),
  ];
  if (reasons.length > 0) throw combineRefusals('the member cannot be removed', reasons);
  const nodeState = inspection.nodeStates.find(
    (each) => each.node === node && each.etcd !== undefined && each.fencedBy === undefined,
  );
  const well = staying.filter(({ isWell }) => isWell).length;
  return {
    members: leaving,
    membership,
    nodeState,
    wouldSplit: nodeState !== undefined && wouldSplitCluster(nodeState, inspection.view),
    removeFirst: leaving.some(({ learner }) => !learner) && well < quorumSize(voters.length),
    warnings: [
      ...learnerRestartBugWarnings(staying),
      ...(staying.length % 2 === 0 ? [`the remaining ${evenMemberCountWarning(staying.length)}`] : []),
      ...(node !== undefined && nodeState === undefined
        ? [`${node} does not answer, and nothing is stopped there: make sure that it stays off`]
        : []),
    ],
  };
}

/** The node of the leaving members; undefined if another member may run there, so that it is not stopped. */
function nodeOf(
  leaving: readonly MemberOnNode[],
  { members, clusterId }: Membership,
  { nodeStates }: MembersInspection,
): string | undefined {
  const node = leaving[0]?.node;
  if (node === undefined) return undefined;
  const raft = nodeStates.find((nodeState) => nodeState.node === node)?.raft;
  const mayRun =
    raft === undefined ? filterMembersByNode(members, node) : members.filter(({ id }) => id === raft.memberId);
  const isOurs = raft === undefined || raft.clusterId === clusterId;
  return isOurs && mayRun.some(({ id }) => !leaving.some((gone) => gone.id === id)) ? undefined : node;
}

function unknownMember(target: string, members: readonly MemberOnNode[]): Failure {
  return wrongUsageFailure({
    reason: 'no-member-here',
    what: `there is no member ${target}, and no member is listed for a node with that name`,
    next: `use one of: ${members.map(({ id, name, node }) => `${id} (${node ?? (name || 'never started')})`).join(', ')}`,
  });
}

function onlyMember(target: string): Failure {
  return refusalFailure({
    reason: 'only-member',
    what: `${target} is the only member: without it there is no cluster`,
    next: soleMemberAdvice(target),
  });
}
