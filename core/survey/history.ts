/** Orders the backups of one cluster. Revisions alone can't, because a restore sets them back. Pure. */
import type { BackupIdentity, BackupVerdict, SurveyedBackup } from '../protocol/found-backups.ts';
import { wasRaftLogReset } from '../snapshot/increment/fingerprint.ts';
import { clockToleranceMs } from './taken-time.ts';

export type Identified<Backup = SurveyedBackup> = Backup & { readonly identity: BackupIdentity };

/** What verifying has shown; empty unless the backup is intact. */
export function verifiedFacts({ verdict }: SurveyedBackup): Partial<Extract<BackupVerdict, { state: 'intact' }>> {
  return verdict.state === 'intact' ? verdict : {};
}

/** When the backup was taken, by its contents. NaN if unknown, so that every comparison is false. */
export function takenMs({ identity }: SurveyedBackup): number {
  return Date.parse(identity?.takenAt ?? '');
}

/**
 * Which backup has the state that the cluster was in last. It takes two independent signs to overrule the revisions,
 * and one to cast doubt on them.
 * @param higher its revision is at least that of `lower`.
 */
export function whichIsLater(higher: Identified, lower: Identified): 'higher' | 'lower' | 'unclear' {
  const { continues = [], contradicts = [] } = verifiedFacts(higher);
  const { lastWrite = '' } = lower.identity;
  const isOnlyLowerRestored = wasRestored(lower) === true && wasRestored(higher) === false;
  if (lastWrite === higher.identity.lastWrite || (continues.includes(lastWrite) && !isOnlyLowerRestored))
    return 'higher';
  const isForked = contradicts.includes(lastWrite);
  const wasHigherRestored = wasRestoredBetween(lower.identity, higher.identity);
  const lowerLeadsMs = takenMs(lower) - takenMs(higher);
  const isFileLater = Date.parse(lower.modifiedAt) > Date.parse(higher.modifiedAt);
  if (lowerLeadsMs > 0) {
    if (isOnlyLowerRestored || (isForked && isFileLater && !wasHigherRestored)) return 'lower';
    return isForked || lowerLeadsMs > clockToleranceMs ? 'unclear' : 'higher';
  }
  // Without leases that say otherwise, a restore and the files' dates are the only signs left.
  if (isForked && isOnlyLowerRestored) return isFileLater && Number.isNaN(lowerLeadsMs) ? 'lower' : 'unclear';
  if (lowerLeadsMs <= 0) return 'higher';
  if (isForked) return wasHigherRestored && !isFileLater ? 'higher' : 'unclear';
  const mayFollowRestore = wasRestored(lower) !== false || higher.kind === 'data-directory';
  const isBehind = lower.identity.revision < higher.identity.revision;
  return isOnlyLowerRestored || (isFileLater && isBehind && mayFollowRestore) ? 'unclear' : 'higher';
}

/** Each revision takes a raft entry, and a restore starts counting entries anew. Undefined if the index is unknown. */
function wasRestored({ identity: { raftIndex, revision } }: Identified): boolean | undefined {
  return raftIndex === undefined ? undefined : wasRaftLogReset({ revision: 1, raftIndex: 0 }, { revision, raftIndex });
}

function wasRestoredBetween(earlier: BackupIdentity, later: BackupIdentity): boolean {
  if (earlier.raftIndex === undefined || later.raftIndex === undefined) return false;
  return wasRaftLogReset({ ...earlier, raftIndex: earlier.raftIndex }, { ...later, raftIndex: later.raftIndex });
}

/** Highest revision first. Among equals, prefers a private file, a verified one, and one with etcd's checksum. */
export function byRevision(one: Identified, other: Identified): number {
  const first = (has: (backup: Identified) => boolean) => Number(has(other)) - Number(has(one));
  return (
    other.identity.revision - one.identity.revision ||
    first(({ isOpenToOthers }) => !isOpenToOthers) ||
    first(({ verdict }) => verdict.state === 'intact') ||
    first(({ kind }) => kind === 'file') ||
    Date.parse(other.modifiedAt) - Date.parse(one.modifiedAt)
  );
}
