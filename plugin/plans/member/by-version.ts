/** What the etcd versions of the members mean for one that joins or leaves. Pure. */
import { etcdIs } from '../../../core/etcd-versions.ts';
import { canAddWhileDown } from '../../../core/operation/quorum.ts';
import type { PlacedMember } from './membership.ts';

/** Whether one joins without a vote at first: where all know of learners, and start again after one was promoted. */
export function joinsAsLearner(versions: readonly string[]): boolean {
  return versions.every((version) => etcdIs(version, 'learners') && !etcdIs(version, 'failsAfterPromotion'));
}

/** Whether etcd adds another member beside these. @param through the name of the member that is asked. */
export function canAddBeside(others: readonly PlacedMember[], through: string): boolean {
  const voters = others.filter(({ learner }) => !learner);
  return canAddWhileDown({
    voters: voters.length,
    well: voters.filter(({ isWell }) => isWell).length,
    version: others.find(({ name }) => name === through)?.status?.version ?? '',
  });
}

/** When a member leaves that had joined as a learner: what remains may not start again. */
export function restartWarnings(staying: readonly PlacedMember[]): string[] {
  const affected = staying.filter(({ status }) => etcdIs(status?.version ?? '', 'failsAfterPromotion'));
  if (affected.length === 0) return [];
  const names = affected.map(({ name, status }) => `${name} (${status?.version ?? ''})`).join(', ');
  return [
    `etcd on ${names} may not start again once a member has left (etcd#20340): upgrade it to 3.6.4 or later first`,
  ];
}
