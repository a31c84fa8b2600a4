/**
 * Groups a store's backups into lines of descent, and finds the live lines, which no other line has replaced. Pure. It
 * uses only the manifests, so resolving `latest` without a cluster gives the same result as the agents get. DESIGN.md
 * explains the rules.
 */
import { isAnswered, setAsideId } from './answers.ts';
import { isQuorumConfirmed } from './confirmed.ts';
import { describeSizeDrop } from './size-drop.ts';
import { descendsFrom, sortByHistory, type BackupHistory, type ListedBackup } from './lineage.ts';
import { isSameCluster, type SnapshotManifest } from './manifest.ts';
import { parseTimeFromName } from './store-names.ts';
import { isInFuture, snapshotTimestampMs } from './taken-at.ts';

const dayMs = 86_400_000;
/**
 * After its last backup, a line counts as recent for twice its backup interval, clamped to these limits. The limits are
 * a little over a week and a little over a month.
 */
const minRecentMs = 8 * dayMs;
export const maxRecentMs = 35 * dayMs;

export interface Line<Entry> {
  /** The line's last backup, from which no other backup descends. */
  readonly head: Entry;
  /**
   * The line's backups, newest first. A backup appears in several lines if it predates a fork, or if its origin is
   * unknown.
   */
  readonly backups: readonly Entry[];
}

export interface StoreLines<Entry> {
  /** All lines, starting with the line whose last backup is newest. */
  readonly all: readonly Line<Entry>[];
  /** The lines that haven't been replaced. If there are several, the user must choose which line `latest` refers to. */
  readonly live: readonly Line<Entry>[];
}

/**
 * The lines that `chosen` has replaced, although they ended so shortly before its last backup that their cluster may
 * still be running. Leaves out the lines that the owner has set aside.
 */
export function recentlyReplaced<Entry extends ListedBackup>(
  all: readonly Line<Entry>[],
  chosen: Line<Entry>,
): Line<Entry>[] {
  const hasSetAside = findAnswers(all);
  return all.filter(
    (line) => line !== chosen && !hasOutlived(chosen.head, line.head) && !all.some((other) => hasSetAside(other, line)),
  );
}

/** @returns a function that says whether a line records the owner's answer about another line. */
function findAnswers<Entry extends ListedBackup>(lines: readonly Line<Entry>[]) {
  const setAsideIds = new Map(lines.map((line) => [line, setAsideId(line.head)]));
  return ({ head }: Line<Entry>, other: Line<Entry>) =>
    head.manifest.lineage?.accepted?.includes(setAsideIds.get(other) ?? '') === true;
}

/** @param options.isSigned whether one installation is known to have signed all the backups. */
export function readLines<Entry extends ListedBackup>(
  backups: readonly Entry[],
  { isSigned = false } = {},
): StoreLines<Entry> {
  const allLines = splitIntoLines(backups, isSigned).sort((a, b) => takenMs(b.head) - takenMs(a.head));
  const hasSetAside = findAnswers(allLines);
  const candidates = allLines.filter((line) => !allLines.some((other) => hasSetAside(other, line)));
  // A line that was set aside still counts as having replaced earlier lines. Otherwise those lines would become live
  // again, and the owner would be asked about each in turn.
  const liveLines = candidates.filter(
    (line) => !allLines.some((other) => other !== line && !hasSetAside(line, other) && hasReplaced(other, line)),
  );
  // Fall back to all candidates if no line is live. With wrong clocks, two lines may each appear to have replaced the
  // other.
  return { all: allLines, live: liveLines.length > 0 ? liveLines : candidates };
}

/** Finds the numbered backups that have no descendants. */
export function findHeads<Entry extends ListedBackup>(entries: readonly Entry[]): Entry[] {
  const numberOf = ({ manifest }: Entry) => manifest.lineage?.number ?? 0;
  const numberedBackups = entries.filter(({ manifest }) => manifest.lineage !== undefined);
  let heads: Entry[] = [];
  for (const backup of numberedBackups.sort((a, b) => numberOf(b) - numberOf(a))) {
    // Check ancestry in both directions. If two backups completed at the same time, the lower-numbered backup may
    // descend from the other.
    if (!heads.some((head) => isAncestor(backup, head))) {
      heads = [...heads.filter((head) => !isAncestor(head, backup)), backup];
    }
  }
  return heads;
}

/** Whether `later` is `backup` or descends from it. */
export function isAncestor(backup: ListedBackup, later: ListedBackup): boolean {
  const [{ lineage, cluster }, { lineage: laterLineage }] = [backup.manifest, later.manifest];
  if (lineage === undefined || laterLineage === undefined) return false;
  if (!isSameCluster(cluster, later.manifest.cluster) || !descendsFrom(laterLineage, lineage)) return false;
  // If the writer isn't listed, compare the times too. A manifest omits the earliest writers, but a low number doesn't
  // prove that a backup is old, because a machine started from an old image also uses low numbers.
  return lineage.writer in laterLineage.ancestors || takenMs(backup) <= takenMs(later);
}

/** Leaves out the lines that the owner has set aside. */
export function withoutSetAside<Entry extends ListedBackup>(
  backups: readonly Entry[],
  history: BackupHistory | undefined,
): readonly Entry[] {
  if (history?.answers === undefined) return backups;
  const setAsideHeads = backups.filter((backup) => isAnswered(history, setAsideId(backup)));
  return backups.filter((backup) => !setAsideHeads.some((head) => isAncestor(backup, head)));
}

/** Whether a backup and a history have a writer in common, or have the same `beganAt` time. */
export function sharesOrigin(
  { lineage }: SnapshotManifest,
  { writers, beganAt }: Pick<BackupHistory, 'writers' | 'beganAt'>,
): boolean {
  if (beganAt !== undefined && beganAt === lineage?.beganAt) return true;
  return Object.keys(lineage?.ancestors ?? {}).some((writer) => writer in writers);
}

/**
 * The oldest of our backups that `other` doesn't descend from. Undefined if `other` descends from all of our backups.
 */
export function firstSinceFork<Entry extends ListedBackup>(
  ownBackups: readonly Entry[],
  other: ListedBackup,
): Entry | undefined {
  const backupsSinceFork = ownBackups.filter(
    (backup) => backup.manifest.lineage !== undefined && !isAncestor(backup, other),
  );
  return sortByHistory(backupsSinceFork).at(-1)?.entry;
}

/** Whether our backups continued from older data after `other` was taken, as they do on a machine that was reverted. */
export function wasRevertedAfter(other: ListedBackup, ownBackups: readonly ListedBackup[]): boolean {
  const firstBackupSinceFork = firstSinceFork(ownBackups, other);
  return (
    firstBackupSinceFork !== undefined &&
    firstBackupSinceFork.manifest.lineage?.rebuiltAt === other.manifest.lineage?.rebuiltAt &&
    writtenMs(firstBackupSinceFork) > takenMs(other) &&
    firstBackupSinceFork.manifest.revision < other.manifest.revision
  );
}

export function takenMs({ manifest, modifiedAt }: ListedBackup): number {
  return snapshotTimestampMs(manifest, modifiedAt);
}

/** The latest time at which the backup may have been taken, if its node's clock was behind. */
export function writtenMs(backup: ListedBackup): number {
  return Math.max(takenMs(backup), new Date(backup.modifiedAt).getTime());
}

function splitIntoLines<Entry extends ListedBackup>(entries: readonly Entry[], isSigned: boolean): Line<Entry>[] {
  // Only confirmed backups can be heads. A partitioned member may have written a backup that the other agents never
  // heard of, and that must not start a new line.
  const heads = findHeads(entries.filter(({ manifest }) => isQuorumConfirmed(manifest)));
  const lines = heads.map((head): { head: Entry; backups: Entry[] } => ({ head, backups: [] }));
  const linesWithSameName = ({ manifest: { cluster } }: Entry) =>
    lines.filter(
      ({ head, backups }) =>
        isSameCluster(head.manifest.cluster, cluster) &&
        (isSigned || backups.some(({ manifest }) => manifest.cluster.name === cluster.name)),
    );
  const unrelatedBackups: Entry[] = [];
  for (const entry of entries) {
    const relatedLines = lines.filter(({ head }) => isAncestor(entry, head) || isAncestor(head, entry));
    for (const { backups } of relatedLines) backups.push(entry);
    if (relatedLines.length === 0) unrelatedBackups.push(entry);
  }
  // Assign the remaining backups by cluster name. Earlier releases and the plugin don't number their backups, so only the
  // name distinguishes a copy of the cluster from the original.
  for (const { entry } of sortByHistory(unrelatedBackups)) {
    const sameNameLines = linesWithSameName(entry);
    for (const { backups } of sameNameLines) backups.push(entry);
    if (sameNameLines.length === 0) lines.push({ head: entry, backups: [entry] });
  }
  return lines.map(({ head, backups }) => ({ head, backups: sortByHistory(backups).map(({ entry }) => entry) }));
}

function hasReplaced(later: Line<ListedBackup>, earlier: Line<ListedBackup>): boolean {
  const [{ cluster, lineage }, { cluster: earlierCluster }] = [later.head.manifest, earlier.head.manifest];
  // Another cluster never replaces this line. Otherwise a new, empty cluster would hide the backups of a cluster that
  // was lost.
  if (!isSameCluster(cluster, earlierCluster)) return false;
  // If both the name and the etcd cluster ID differ, the later line is a staging copy and not a replacement.
  if (cluster.name !== earlierCluster.name) {
    return cluster.etcdClusterId === earlierCluster.etcdClusterId && isSuccessor(later, earlier);
  }
  // A rebuild replaces any line that ended before it, even if the rebuild started from an older backup.
  if (takenMs(earlier.head) < Date.parse(lineage?.rebuiltAt ?? '')) return true;
  return isSuccessor(later, earlier) || hasOutlived(later.head, earlier.head);
}

/** Whether a new history began after the earlier one had ended, without losing much data. False for a fork. */
function isSuccessor(later: Line<ListedBackup>, earlier: Line<ListedBackup>): boolean {
  const { beganAt, ancestors: writers = {} } = later.head.manifest.lineage ?? {};
  if (sharesOrigin(earlier.head.manifest, { beganAt, writers })) return false;
  const firstLaterBackup = fullBackupsOf(later).at(-1) ?? later.head;
  const [lastEarlierBackup = earlier.head] = fullBackupsOf(earlier);
  const beganMs = Math.min(takenMs(firstLaterBackup), beganAt === undefined ? Infinity : Date.parse(beganAt));
  return (
    takenMs(earlier.head) < beganMs &&
    describeSizeDrop(firstLaterBackup.manifest, lastEarlierBackup.manifest) === undefined
  );
}

function fullBackupsOf({ head, backups }: Line<ListedBackup>): ListedBackup[] {
  return backups.filter(
    (backup) =>
      backup.manifest.increment === undefined && (head.manifest.lineage === undefined || isAncestor(backup, head)),
  );
}

function hasOutlived(later: ListedBackup, earlier: ListedBackup): boolean {
  // If the store was copied, its file timestamps are meaningless, so use the time in the manifest.
  const isCopied = isInFuture(writtenMs(later), Date.parse(later.manifest.verified?.at ?? later.manifest.time));
  const inactiveMs = takenMs(later) - (isCopied ? takenMs(earlier) : writtenMs(earlier));
  return inactiveMs > recentForMs(earlier);
}

/** For how long after `head`, its last backup, a line may still belong to a running cluster. */
export function recentForMs(head: ListedBackup): number {
  const previousMs = parseTimeFromName(head.manifest.lineage?.after ?? '');
  const intervalMs = previousMs === 0 ? 0 : takenMs(head) - previousMs;
  return Math.min(Math.max(minRecentMs, 2 * intervalMs), maxRecentMs);
}

/** What distinguishes the cluster that wrote a backup from another with the same UID, as phrases. */
export function describeDifferences(
  { cluster, members }: SnapshotManifest,
  other: { readonly name: string; readonly etcdClusterId: string | undefined; readonly members: readonly string[] },
): string[] {
  const { etcdClusterId = cluster.etcdClusterId } = other;
  const names = members.map(({ name }) => name);
  const hasOtherMembers =
    other.members.length > 0 && names.length > 0 && !names.some((name) => other.members.includes(name));
  return [
    ...(cluster.name === other.name ? [] : [`the name ${cluster.name} instead of ${other.name}`]),
    ...(cluster.etcdClusterId === etcdClusterId
      ? []
      : [`the etcd cluster ID ${cluster.etcdClusterId} instead of ${etcdClusterId}`]),
    ...(hasOtherMembers ? [`the members ${names.join(', ')} instead of ${other.members.join(', ')}`] : []),
  ];
}
