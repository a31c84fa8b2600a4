/** Decides whether one copy of the data has writes that another lacks. DESIGN.md has the reasoning. Pure. */
import type { MemberDataCopy, TermStart, WalSummary } from '../../base/protocol/node-data.ts';

type WritePosition = WalSummary['lastWrites'][number];

/** Whether nothing was ever written to this copy. */
export function isEmptyCopy({ revision, newestRevision, uid, log }: MemberDataCopy): boolean {
  return newestRevision <= 1 && uid === undefined && (revision !== undefined || log?.origin === 'empty');
}

/** False if the copies come from clusters that were founded or restored separately, even under the same IDs. */
export function mayShareRaftHistory(first: MemberDataCopy, second: MemberDataCopy): boolean {
  const historyMarkersOf = ({ clusterId, uid, log }: MemberDataCopy) => [
    clusterId,
    uid,
    log?.origin,
    log?.firstRequest,
  ];
  const otherMarkers = historyMarkersOf(second);
  return historyMarkersOf(first).every(
    (marker, index) => marker === undefined || (otherMarkers[index] ?? marker) === marker,
  );
}

/** True only if it can be shown that `keptCopy` has every acknowledged write that `copy` has. */
export function isDataSubset(copy: MemberDataCopy, keptCopy: MemberDataCopy): boolean {
  if (isEmptyCopy(copy)) return true;
  if (copy.uid !== undefined && (keptCopy.uid ?? copy.uid) !== copy.uid) return false;
  if (keptCopy.recoveredFrom !== undefined && isDataSubset(copy, keptCopy.recoveredFrom)) return true;
  if ((copy.revision ?? 0) > keptCopy.newestRevision || hasReplacedAppliedEntry(keptCopy, copy)) return false;
  if (copy.lastEntry !== undefined && keptCopy.lastEntry !== undefined && mayShareRaftHistory(copy, keptCopy)) {
    return areWritesInKeptLog(copy, keptCopy);
  }
  if (copy.revision === undefined) return false;
  // Revisions can't be compared across a restore, which starts a new log and may bump the revision. `copy` predates the
  // restore if it has different members, or if its applied index is beyond the end of the new log.
  const predatesRestore =
    !hasSameMembers(copy, keptCopy) || (copy.appliedIndex ?? Infinity) > (keptCopy.lastEntry?.index ?? 0);
  if (keptCopy.log?.origin === 'restored' && copy.log?.origin !== 'restored' && predatesRestore) return false;
  // At least one copy has lost its log, so compare revisions instead. Members of one cluster have the same data at the
  // same revision.
  if (mayShareRaftHistory(copy, keptCopy) && hasSameMembers(copy, keptCopy)) return isAtLeastAsRecent(keptCopy, copy);
  // Otherwise, `copy` can only be a subset if it has lost its log, or if its log has had no writes since it began with
  // a restore or an empty cluster.
  const isUnwritten =
    copy.lastEntry === undefined
      ? !hasRemovedMember(copy, keptCopy)
      : copy.log?.origin !== undefined && copy.log.writeCount === 0;
  return isUnwritten && copy.revision <= lastSharedRevision(keptCopy);
}

/**
 * Whether `keptCopy` is at least as up to date as `copy`. For unapplied entries, also compares log indexes: a failed
 * transaction adds a log entry but no revision, so revisions estimated from the log may be too high.
 */
function isAtLeastAsRecent(keptCopy: MemberDataCopy, copy: MemberDataCopy): boolean {
  if (copy.newestRevision <= (keptCopy.revision ?? 0)) return true;
  const lastIndex = copy.lastEntry?.index ?? copy.appliedIndex ?? Infinity;
  return copy.newestRevision <= keptCopy.newestRevision && lastIndex <= (keptCopy.lastEntry?.index ?? 0);
}

/**
 * `revision 90`, or `about revision 90` if it was estimated from log entries that the database has yet to apply. The log
 * alone gives no estimate, because a restore or a recovery may have raised the revision by any amount.
 */
export function describeRevision({
  revision,
  newestRevision,
}: Pick<MemberDataCopy, 'revision' | 'newestRevision'>): string {
  if (revision === undefined) return 'an unknown revision';
  return `${newestRevision === revision ? '' : 'about '}revision ${newestRevision}`;
}

function areWritesInKeptLog(copy: MemberDataCopy, keptCopy: MemberDataCopy): boolean {
  const lastKeptEntry = keptCopy.lastEntry ?? { term: 0, index: 0 };
  // Without both logs, compare only the raft indexes.
  if (copy.log === undefined || keptCopy.log === undefined) {
    return listsMemberOf(copy, keptCopy) && (copy.appliedIndex ?? copy.lastEntry?.index ?? 0) <= lastKeptEntry.index;
  }
  // Choose the last write that `keptCopy` must contain. Within one cluster, that is the last committed write, because
  // raft discards only unacknowledged entries. That guarantee doesn't hold across a split by --force-new-cluster, so
  // then use the very last write.
  const listEachOther = listsMemberOf(copy, keptCopy) && listsMemberOf(keptCopy, copy);
  const isForced = hasRemovedMember(copy, keptCopy) || (!listEachOther && keptCopy.log.forcedAt !== undefined);
  const requiredWrite =
    isForced || !listsMemberOf(copy, keptCopy) ? copy.log.lastWrites.at(-1) : copy.log.lastCommittedWrite;
  if (requiredWrite === undefined) {
    return copy.log.from - 1 <= lastKeptEntry.index && (copy.revision !== undefined || listEachOther);
  }
  // A write made after a forced split can't be matched by term and index, because each side elects its own leaders and
  // uses the same term numbers.
  const isAfterSplit = (first: WalSummary, second: WalSummary) =>
    first.forcedAt !== undefined &&
    first.forcedAt !== second.forcedAt &&
    first.forcedAt >= second.from &&
    requiredWrite.index > first.forcedAt;
  if (isAfterSplit(copy.log, keptCopy.log) || isAfterSplit(keptCopy.log, copy.log)) return false;
  if (hasRemovedMember(copy, keptCopy) && requiredWrite.index > (copy.log.forcedAt ?? 0)) return false;
  if (hasReusedTerm(keptCopy.log, copy.log, requiredWrite)) return false;
  if (requiredWrite.index < keptCopy.log.from) {
    return (
      requiredWrite.term <= lastKeptEntry.term &&
      listsMemberOf(copy, keptCopy) &&
      (listEachOther || hasRemovedMember(keptCopy, copy))
    );
  }
  return hasWrite(keptCopy.log, requiredWrite);
}

/**
 * Whether `laterCopy` could become the leader, although it lacks writes that `copy` has committed. Raft rules that out,
 * unless most disks were reset to an earlier state.
 */
export function wouldOverwrite(laterCopy: MemberDataCopy, copy: MemberDataCopy): boolean {
  const [lastCommittedWrite, { log, lastEntry }] = [copy.log?.lastCommittedWrite, laterCopy];
  if (
    lastCommittedWrite === undefined ||
    copy.log === undefined ||
    log === undefined ||
    !mayShareRaftHistory(copy, laterCopy)
  ) {
    return false;
  }
  if (hasReusedTerm(log, copy.log, lastCommittedWrite)) return true;
  return (
    lastCommittedWrite.index >= log.from &&
    (lastEntry?.term ?? 0) > lastCommittedWrite.term &&
    !hasWrite(log, lastCommittedWrite)
  );
}

/**
 * Whether the two logs disagree on how a term began. Members whose disks were reset can elect a second leader for a
 * past term, and the same term and index then refer to different writes.
 */
function hasReusedTerm(log: WalSummary, otherLog: WalSummary, lastWrite: WritePosition): boolean {
  const differs = (first: TermStart, second: TermStart) =>
    first.index !== second.index ||
    (first.firstRequest ?? second.firstRequest) !== (second.firstRequest ?? first.firstRequest);
  return (otherLog.termStarts ?? [])
    .filter(({ term }) => term <= lastWrite.term)
    .some((start) => log.termStarts?.some((other) => other.term === start.term && differs(start, other)));
}

/**
 * Whether the last entry that `copy` applied has been overwritten by a later term in `keptCopy`. Applies only if the
 * log of `copy` is missing or truncated.
 */
function hasReplacedAppliedEntry(keptCopy: MemberDataCopy, copy: MemberDataCopy): boolean {
  const { appliedIndex = 0, appliedTerm = 0, lastEntry } = copy;
  // Ignore term 1, because a restore writes an artificial applied position in that term.
  if (appliedTerm < 2 || appliedIndex <= (lastEntry?.index ?? 0)) return false;
  return (keptCopy.log?.termStarts ?? []).some(({ term, index }) => term > appliedTerm && index <= appliedIndex);
}

/** Whether either copy would overwrite the other. False if one of them is unknown. */
export function haveDiverged(first: MemberDataCopy | undefined, second: MemberDataCopy | undefined): boolean {
  return (
    first !== undefined && second !== undefined && (wouldOverwrite(first, second) || wouldOverwrite(second, first))
  );
}

function hasWrite({ lastWrites }: WalSummary, write: WritePosition): boolean {
  return lastWrites.some(({ term, index }) => term === write.term && index >= write.index);
}

/**
 * The last revision that a copy is sure to share with another cluster. Writes made after a restore are never shared.
 */
function lastSharedRevision({ revision = 0, newestRevision, log }: MemberDataCopy): number {
  return log?.origin === 'restored' ? newestRevision - log.writeCount : revision;
}

/** Whether `copy` lists the second copy's member as removed. */
export function hasRemovedMember(copy: MemberDataCopy, { memberId = '' }: MemberDataCopy): boolean {
  return copy.removed.includes(memberId);
}

function listsMemberOf(copy: MemberDataCopy, other: MemberDataCopy): boolean {
  const { members = [] } = copy;
  return (
    !hasRemovedMember(copy, other) && (members.length === 0 || members.some(({ id }) => id === (other.memberId ?? id)))
  );
}

function hasSameMembers(first: MemberDataCopy, second: MemberDataCopy): boolean {
  const idsOf = ({ members = [] }: MemberDataCopy) =>
    members
      .map(({ id }) => id)
      .sort()
      .join();
  return idsOf(first) === idsOf(second);
}

/**
 * Whether `copy` belongs to a cluster that was started empty, while `olderCopy` has an earlier cluster's data. Dates
 * decide, because a new cluster that keeps running overtakes the old one's revision. Only if the dates are unknown do we
 * take the lower revision for the newer cluster.
 */
export function isFromNewerCluster(copy: MemberDataCopy, olderCopy: MemberDataCopy): boolean {
  const hasSameUid = copy.uid !== undefined && copy.uid === olderCopy.uid;
  if (!logStartsFromEmptyCluster(copy) || hasSameUid || olderCopy.newestRevision <= 1) return false;
  if (isEmptyCopy(copy)) return true;
  if (mayShareRaftHistory(copy, olderCopy) || wasFoundedAfter(olderCopy, copy)) return false;
  return wasFoundedAfter(copy, olderCopy) || olderCopy.newestRevision > copy.newestRevision;
}

/** Events that are at most this far apart belong to one incident. */
export const sameIncidentWindowMs = 3_600_000;

/**
 * Whether the newer cluster may have been set up on purpose, so that the older copy is only a leftover. Being older
 * isn't enough to be wanted back: the agents must have been installed for that data, or it must have been in use until
 * the newer cluster began.
 * @param installedUid the UID of the cluster that the agents were installed for, if known.
 */
export function mayBeLeftover(
  olderCopy: MemberDataCopy,
  newCopy: MemberDataCopy,
  installedUid: string | undefined,
): boolean {
  if (isEmptyCopy(newCopy) || (installedUid !== undefined && olderCopy.uid === installedUid)) return false;
  if (installedUid !== undefined && newCopy.uid === installedUid) return true;
  const gapsMs = [newCopy.firstRanAt, newCopy.createdAt]
    .map((beganAt = '') => Math.abs(Date.parse(beganAt) - Date.parse(olderCopy.writtenAt ?? '')))
    .filter((gapMs) => !Number.isNaN(gapMs));
  // The dates are unknown if the log is incomplete and the database has no kube-system namespace.
  if (gapsMs.length === 0) return olderCopy.newestRevision <= newCopy.newestRevision;
  return Math.min(...gapsMs) >= sameIncidentWindowMs;
}

/** Data that was idle for less may be from an outage, during which somebody wiped a node to get it running. */
const leftoverIdleMs = 7 * 86_400_000;

/**
 * Whether `copy` is left over from an earlier cluster, while `currentCopy` belongs to the cluster that the agents were
 * installed for. Wiped nodes may have got their agents after they started that cluster by accident, so `copy` must also
 * have been out of use long before it began.
 */
export function isLeftover(
  copy: MemberDataCopy,
  currentCopy: MemberDataCopy,
  installedUid: string | undefined,
): boolean {
  if (installedUid === undefined || currentCopy.uid !== installedUid || copy.uid === installedUid) return false;
  if (!isFromNewerCluster(currentCopy, copy) && !wasFoundedAfter(currentCopy, copy)) return false;
  const idleMs = Date.parse(currentCopy.createdAt ?? currentCopy.firstRanAt ?? '') - Date.parse(copy.writtenAt ?? '');
  return idleMs >= leftoverIdleMs;
}

/** Whether the cluster of `copy` was founded after the other one. False if the order is unknown. */
export function wasFoundedAfter(copy: MemberDataCopy, other: MemberDataCopy): boolean {
  const isAfter = (time = '', otherTime = '') => Date.parse(time) > Date.parse(otherTime);
  const hasNoNamespace = copy.uid === undefined && logStartsFromEmptyCluster(copy) && !mayShareRaftHistory(copy, other);
  if (!hasNoNamespace) return isAfter(copy.createdAt, other.createdAt);
  // Without a kube-system namespace, `copy` counts as later than a Kubernetes cluster that it has run beside. An API
  // server that was already running writes to a new, empty etcd without creating kube-system.
  if (other.createdAt !== undefined) return isAfter(copy.writtenAt, other.createdAt);
  return isAfter(copy.firstRanAt, other.firstRanAt ?? other.writtenAt);
}

/**
 * Whether the log goes back to the start of an empty cluster. A new log on top of an old database looks similar, but
 * its revision is higher than the log's entries could account for.
 */
export function logStartsFromEmptyCluster({ log, newestRevision, lastEntry }: MemberDataCopy): boolean {
  return log?.origin === 'empty' && newestRevision <= (lastEntry?.index ?? 0) + 1;
}
