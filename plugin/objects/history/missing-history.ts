/** Decides which backups a history search still needs to read. Pure. */
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { findObjectKeyInTimeline, type ObjectIdentifier } from './named-object.ts';
import type { KeyHistoryTimeline, KeyVersion } from './timeline.ts';
import { deletionsSince } from './versions.ts';

/** The data that a search still needs: older changes, the full state at a revision, or both. */
interface HistoryGap {
  /** Whether older changes are needed. */
  readonly changes: boolean;
  /** All changes after this revision are known. */
  readonly knownAfter?: number | undefined;
  /** The revision whose full state is needed, if any. */
  readonly stateAt: number | undefined;
}
export type MissingHistory = HistoryGap | 'nothing';

/** Kubernetes compacts after five to ten minutes, so a backup from shortly after a change still has the state before it. */
const compactionWindowMs = 10 * 60_000;

/** Returns the revision after which every change has been read from etcd or the backups. */
export function gaplessHistoryStartRevision(timeline: KeyHistoryTimeline, { knownAfter }: HistoryGap): number {
  return timeline.coverageStart(knownAfter ?? timeline.sources[0]?.span.to ?? 0);
}

/** Whether every change since `sinceMs` is known, as well as the state before those changes. */
export function isHistorySufficient(
  missingHistory: MissingHistory,
  timeline: KeyHistoryTimeline,
  sinceMs: number,
): boolean {
  if (missingHistory === 'nothing') return true;
  return (
    missingHistory.changes &&
    missingHistory.stateAt === undefined &&
    timeline.timeOf(gaplessHistoryStartRevision(timeline, missingHistory)).beforeMs < sinceMs
  );
}

interface BackupSelection {
  readonly timeline: KeyHistoryTimeline;
  readonly sinceMs: number;
  readonly missingHistory: HistoryGap;
  /** The largest number of increments in a batch. */
  readonly maxBatchSize: number;
}

/**
 * The next backups to read: several increments, or one full backup. Empty if no backup can fill the gap.
 * @param unreadBackups newest first.
 */
export function nextBackupsToSearch(
  unreadBackups: ReadonlySet<StoredBackupChainFile>,
  selection: BackupSelection,
): StoredBackupChainFile[] {
  const { timeline, missingHistory, maxBatchSize } = selection;
  const { stateAt } = missingHistory;
  const wantedState = stateAt === undefined ? undefined : locateState(stateAt, unreadBackups, timeline);
  const increments: StoredBackupChainFile[] = [];
  for (const backup of unreadBackups) {
    if (increments.length >= maxBatchSize) break;
    const { manifest } = backup;
    if (manifest.increment !== undefined) {
      if (isIncrementUseful(manifest, manifest.increment.from, selection, wantedState)) increments.push(backup);
    } else if (mayHaveMissingChanges(manifest, selection) || mayHaveStateInHistory(manifest, selection)) {
      // Read the increments collected so far before a full backup, because they may make it unnecessary.
      return increments.length > 0 ? increments : [backup];
    }
  }
  if (increments.length > 0) return increments;
  return wantedState?.unreadBase === undefined ? [] : [wantedState.unreadBase];
}

/** The state at a revision is put together from an earlier full state, the base, and the changes since then. */
interface WantedState {
  readonly revision: number;
  /** The revision of the closest base. Without one, this is 0, at which etcd was empty. */
  readonly baseRevision: number;
  /** The full backup that has this base, if we haven't read it yet. */
  readonly unreadBase: StoredBackupChainFile | undefined;
}

function locateState(
  revision: number,
  unreadBackups: ReadonlySet<StoredBackupChainFile>,
  timeline: KeyHistoryTimeline,
): WantedState {
  const knownBaseRevision = timeline.baseAt(revision)?.span.to ?? 0;
  const fullBackup = [...unreadBackups].find(
    ({ manifest }) => manifest.increment === undefined && manifest.revision <= revision,
  );
  if (fullBackup === undefined || fullBackup.manifest.revision < knownBaseRevision) {
    return { revision, baseRevision: knownBaseRevision, unreadBase: undefined };
  }
  return { revision, baseRevision: fullBackup.manifest.revision, unreadBase: fullBackup };
}

/** Whether a backup may have changes from the period that the user asked about. */
function isInSearchedPeriod({ time }: SnapshotManifest, { missingHistory, sinceMs }: BackupSelection): boolean {
  return missingHistory.changes && Date.parse(time) >= sinceMs;
}

/** Whether an increment has unread changes that lead to the wanted state, or that are in the searched period. */
function isIncrementUseful(
  manifest: SnapshotManifest,
  fromRevision: number,
  selection: BackupSelection,
  wantedState: WantedState | undefined,
): boolean {
  const { timeline, missingHistory } = selection;
  const { knownAfter } = missingHistory;
  if (timeline.covers(fromRevision, manifest.revision, 'without logs')) return false;
  const leadsToState =
    wantedState !== undefined && fromRevision < wantedState.revision && manifest.revision > wantedState.baseRevision;
  const areChangesKnown = knownAfter !== undefined && fromRevision >= knownAfter;
  return leadsToState || (isInSearchedPeriod(manifest, selection) && !areChangesKnown);
}

/** Whether a full backup may have changes in the searched period that no other source has shown. */
function mayHaveMissingChanges(manifest: SnapshotManifest, selection: BackupSelection): boolean {
  const { timeline, missingHistory } = selection;
  const { knownAfter } = missingHistory;
  if (!isInSearchedPeriod(manifest, selection)) return false;
  if (timeline.covers(manifest.revision - 1, manifest.revision)) return false;
  return knownAfter === undefined || mayBeUncompacted(knownAfter, manifest, timeline);
}

/** Whether a full backup from after the wanted revision may still have that revision's state in its history. */
function mayHaveStateInHistory(manifest: SnapshotManifest, { timeline, missingHistory }: BackupSelection): boolean {
  const { stateAt, changes } = missingHistory;
  // While changes are missing too, `mayHaveMissingChanges` alone picks the full backups.
  if (stateAt === undefined || changes) return false;
  if (manifest.revision <= stateAt) return false;
  if (timeline.covers(stateAt, manifest.revision, 'without logs')) return false;
  return mayBeUncompacted(stateAt, manifest, timeline);
}

/** Whether a backup was taken early enough that etcd may not have compacted the revision yet. */
function mayBeUncompacted(revision: number, { time }: SnapshotManifest, timeline: KeyHistoryTimeline): boolean {
  return Date.parse(time) <= timeline.timeOf(revision).beforeMs + compactionWindowMs;
}

/**
 * The revision whose full state we still need, to see what a change replaced. Undefined if we already have a full state
 * from before the change.
 */
function missingBaseRevision(timeline: KeyHistoryTimeline, { revision }: KeyVersion): number | undefined {
  return timeline.baseAt(revision - 1) === undefined ? revision - 1 : undefined;
}

export function missingForVersions(
  timeline: KeyHistoryTimeline,
  identifier: ObjectIdentifier,
  sinceMs: number,
): MissingHistory {
  const key = findObjectKeyInTimeline(timeline, identifier);
  const versions = key === undefined ? [] : timeline.versionsOf(key);
  const [oldestVersion] = versions;
  // Compaction keeps an object's latest version. If that version predates etcd's remaining history, the object didn't
  // change in between.
  const etcdVersion = versions.find(({ sources }) => sources[0]?.kind === 'etcd');
  const knownAfter =
    etcdVersion?.value && etcdVersion.revision <= (timeline.sources[0]?.span.from ?? 0)
      ? etcdVersion.revision
      : undefined;
  const lacksEarlierState =
    oldestVersion !== undefined &&
    oldestVersion.previous !== 0 &&
    timeline.timeOf(oldestVersion.revision).beforeMs >= sinceMs;
  return {
    changes: true,
    knownAfter,
    stateAt: lacksEarlierState ? missingBaseRevision(timeline, oldestVersion) : undefined,
  };
}

export function missingForDeletions(timeline: KeyHistoryTimeline, sinceMs: number): MissingHistory {
  const deletionsWithoutValue = deletionsSince(timeline, sinceMs).filter(({ last }) => last === undefined);
  const [oldestDeletion] = deletionsWithoutValue
    .map(({ deletion }) => deletion)
    .sort((a, b) => a.revision - b.revision);
  return { changes: true, stateAt: oldestDeletion && missingBaseRevision(timeline, oldestDeletion) };
}
