/** Chooses the group that is the cluster, or says why only a person can. Pure. */
import { isDataSubset, isFromNewerCluster } from './compare-data.ts';
import { hasMajority, type MemberGroup } from './member-groups.ts';

export function chooseAuthoritativeGroup(groups: readonly MemberGroup[]): MemberGroup | 'divided' | 'unknown' {
  const listed = groups.filter(({ members }) => members.length > 0);
  const [most, next] = listed
    .filter((group) => isLarge(group) && hasMajority(group))
    .toSorted((one, other) => other.backedBy - one.backedBy);
  if (most !== undefined) return most.backedBy === next?.backedBy ? 'divided' : most;
  if (listed.length === 0) return 'unknown';
  const isOutlined = listed.every(({ copies }) =>
    copies.some(({ writtenAt, log }) => (writtenAt ?? log) !== undefined),
  );
  const [only, ...more] = isOutlined ? byData(listed) : bySize(listed);
  return only === undefined || more.length > 0 ? 'divided' : only;
}

function isLarge({ members }: MemberGroup): boolean {
  return members.length > 1;
}

/** The groups that no other makes unnecessary. */
function byData(groups: readonly MemberGroup[]): MemberGroup[] {
  const ranked = groups.toSorted(
    (one, other) =>
      Number(hasMajority(other)) - Number(hasMajority(one)) ||
      other.holders.length - one.holders.length ||
      other.members.length - one.members.length,
  );
  const holds = (group: MemberGroup, part: MemberGroup) =>
    part.copies.every((copy) => group.copies.some((kept) => isDataSubset(copy, kept)));
  const yieldsTo = (group: MemberGroup, other: MemberGroup) => {
    if (group.copies.every((copy) => other.copies.some((older) => isFromNewerCluster(copy, older)))) return true;
    if (!holds(other, group)) return false;
    if (holds(group, other)) return ranked.indexOf(other) < ranked.indexOf(group);
    // Somebody has restored or forced a group that serves older data, and may want exactly that.
    return !hasMajority(group) || hasMajority(other);
  };
  return ranked.filter((group) => !ranked.some((other) => other !== group && yieldsTo(group, other)));
}

/** Without the disks: the group with the most members, and any that has more data. A wiped node's cluster has less. */
function bySize(groups: readonly MemberGroup[]): readonly MemberGroup[] {
  const [largest] = groups
    .filter(isLarge)
    .toSorted((one, other) => other.members.length - one.members.length || other.revision - one.revision);
  return largest === undefined
    ? groups
    : groups.filter((group) => group === largest || group.revision > largest.revision);
}
