/** Checks that the other members let the old member leave and the new one join. Pure. */
import { findNodeObservation, listensAsAdvertised, unreachablePeerUrls } from '../../../core/cluster-view/hazards.ts';
import type { ClusterView } from '../../../core/cluster-view/view.ts';
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/failure.ts';
import { keepsQuorum } from '../../../core/quorum.ts';
import { canAddMember } from './by-version.ts';
import { nameOf, soleMemberAdvice, type MemberOnNode } from './membership.ts';
import type { MembershipApiNode } from './plan-rejoin.ts';
import { quorumLossRefusal } from './would-lose-quorum.ts';

/** @param stale the members to remove, in the order of their removal. */
export function quorumReasons(
  target: string,
  members: readonly MemberOnNode[],
  stale: readonly MemberOnNode[],
): Failure[] {
  const voters = members.filter(({ learner }) => !learner);
  if (voters.every((voter) => stale.includes(voter)))
    return [
      refusalFailure({
        reason: 'only-member',
        node: target,
        what: 'this node has the only member: there is no other member to copy data from',
        next: soleMemberAdvice(target),
      }),
    ];
  return stale.flatMap(({ name, id, learner }, at) => {
    const left = voters.filter((voter) => !stale.slice(0, at).includes(voter));
    if (learner || keepsQuorum(left, id)) return [];
    const staying = left.filter((voter) => voter.id !== id);
    return quorumLossRefusal(name, staying, { node: target, way: 'bring back' });
  });
}

export interface AdditionInput {
  /** The members that are still listed when the new one is added. */
  readonly others: readonly MemberOnNode[];
  readonly stale: readonly MemberOnNode[];
  readonly through: MembershipApiNode;
  readonly view: ClusterView;
}

/**
 * etcd allows one learner at a time, and the member that gets the request must be connected to enough voters
 * (etcd's `mayAddMember` in etcdserver/server.go). A voter that it can't dial counts as disconnected, even if that voter serves
 * over the connections that it opened itself.
 */
export function additionReasons({ others, stale, through, view }: AdditionInput): Failure[] {
  const broken = unreachablePeerUrls(view).filter(({ from }) => from === through.node);
  const linkTo = ({ peerUrls }: MemberOnNode) => broken.find(({ probe }) => peerUrls.includes(probe.url));
  const asEtcdSees = others.map((member) => ({ ...member, isWell: member.isWell && linkTo(member) === undefined }));
  const isBothDown = stale.some(({ isWell }) => !isWell);
  return others
    .filter(({ learner }) => learner || !canAddMember(asEtcdSees, through.name))
    .flatMap((member) => {
      const link = member.isWell && !member.learner ? linkTo(member) : undefined;
      return link === undefined ? othersReason(member, isBothDown) : unreachablePeerRefusal(link, view);
    });
}

function unreachablePeerRefusal(
  { from, to, probe }: ReturnType<typeof unreachablePeerUrls>[number],
  view: ClusterView,
): Failure {
  const hasMoved =
    findNodeObservation(to, view)?.peerUrls?.includes(probe.url) === false && listensAsAdvertised(to, view);
  return refusalFailure({
    reason: 'peer-unreachable',
    node: to,
    what: `${from} cannot reach this member's peer URL, and etcd refuses to add another member now`,
    why: `${probe.url}: ${probe.why ?? probe.result}`,
    next: hasMoved
      ? advise`${nothingTouched}; correct the member list first: $ kubectl etcd readdress`
      : advise`${nothingTouched}; on ${to}: check that --listen-peer-urls covers ${probe.url}, and that no firewall blocks it`,
  });
}

function othersReason(member: MemberOnNode, isBothDown: boolean): Failure[] {
  if (member.learner)
    return [
      refusalFailure({
        reason: 'learner-left',
        node: member.node,
        what: `there is already a learner, ${nameOf(member)}, and etcd allows one at a time`,
        why: member.name === '' ? 'it was added but never started: an earlier join was abandoned' : undefined,
        next: advise`${nothingTouched}; remove the learner: $ kubectl etcd member remove ${member.id}`,
      }),
    ];
  if (member.isWell) return [];
  return [
    refusalFailure({
      reason: 'another-member-down',
      node: member.node,
      what: `member ${nameOf(member)} is unhealthy too, and etcd refuses to add another now`,
      why: member.error ?? 'it does not serve consistent reads',
      // If both members are down, each would block the other's rejoin.
      next: isBothDown
        ? advise`${nothingTouched}; remove that member first: $ kubectl etcd member remove ${member.id}; add it again after this join: $ kubectl etcd member add ${member.node ?? 'NODE'}`
        : advise`${nothingTouched}; bring that member back first; if it is gone for good: $ kubectl etcd member remove ${member.id}`,
    }),
  ];
}
