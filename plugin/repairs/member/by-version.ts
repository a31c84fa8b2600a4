/** How the members' etcd versions affect joining and leaving. Pure. */
import { etcdVersionHasBehavior } from '../../../core/etcd-versions.ts';
import { canAddMemberWithVotersDown } from '../../../core/quorum.ts';
import type { MemberOnNode } from './membership.ts';

/**
 * Whether to join as a learner first. Requires that every member supports learners, and that no member has the bug that
 * breaks restarts after a promotion.
 */
export function shouldJoinAsLearner(versions: readonly string[]): boolean {
  return versions.every(
    (version) => etcdVersionHasBehavior(version, 'learners') && !etcdVersionHasBehavior(version, 'failsAfterPromotion'),
  );
}

/**
 * Whether etcd would accept a new member, given these existing ones.
 * @param through the name of the member that gets the request.
 */
export function canAddMember(others: readonly MemberOnNode[], through: string): boolean {
  const voters = others.filter(({ learner }) => !learner);
  return canAddMemberWithVotersDown({
    voters: voters.length,
    well: voters.filter(({ isWell }) => isWell).length,
    version: others.find(({ name }) => name === through)?.status?.version ?? '',
  });
}

/** Warns about versions that may fail to restart after a promoted learner has left. */
export function learnerRestartBugWarnings(staying: readonly MemberOnNode[]): string[] {
  const affected = staying.filter(({ status }) => etcdVersionHasBehavior(status?.version ?? '', 'failsAfterPromotion'));
  if (affected.length === 0) return [];
  const names = affected.map(({ name, status }) => `${name} (${status?.version ?? ''})`).join(', ');
  return [
    `etcd on ${names} may not start again once a member has left (etcd#20340): upgrade it to 3.6.4 or later first`,
  ];
}
