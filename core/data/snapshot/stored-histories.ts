/**
 * Sorts a store's backups into the histories that wrote them, and says which of those are explained. Pure. It needs only
 * the manifests, so the agents, retention and `latest` without a cluster can't disagree. DESIGN.md has the rule.
 */
import { isAnswered, setAsideId } from './answers.ts';
import { isQuorumConfirmed } from './confirmed.ts';
import { descendsFrom, sortByHistory, type BackupHistory, type ListedBackup } from './lineage.ts';
import { isSameCluster, type ClusterIdentity, type SnapshotManifest } from './manifest.ts';
import { snapshotTimestampMs } from './taken-at.ts';

export interface StoredHistory<Entry> {
  /** The last backup, from which no other backup descends. */
  readonly head: Entry;
  /** Newest first. A backup from before a fork, or of unknown origin, appears in several histories. */
  readonly backups: readonly Entry[];
}

/**
 * @param options.isSigned whether one installation is known to have signed all the backups.
 * @returns the histories, starting with the one whose last backup is newest.
 */
export function readHistories<Entry extends ListedBackup>(
  entries: readonly Entry[],
  { isSigned = false } = {},
): StoredHistory<Entry>[] {
  // Only confirmed backups can be heads. A partitioned member may have written a backup that the other agents never
  // heard of, and that must not look like a fork.
  const heads = findHeads(entries.filter(({ manifest }) => isQuorumConfirmed(manifest)));
  const histories = heads.map((head): { head: Entry; backups: Entry[] } => ({ head, backups: [] }));
  const unrelatedBackups: Entry[] = [];
  for (const entry of entries) {
    const related = histories.filter(({ head }) => isAncestor(entry, head) || isAncestor(head, entry));
    for (const { backups } of related) backups.push(entry);
    if (related.length === 0) unrelatedBackups.push(entry);
  }
  // Earlier releases and the plugin don't number their backups, so only the name distinguishes a copy of the cluster from
  // the original.
  for (const { entry } of sortByHistory(unrelatedBackups)) {
    const { cluster } = entry.manifest;
    const withSameName = histories.filter(
      ({ head, backups }) =>
        isSameCluster(head.manifest.cluster, cluster) &&
        (isSigned || backups.some(({ manifest }) => manifest.cluster.name === cluster.name)),
    );
    for (const { backups } of withSameName) backups.push(entry);
    if (withSameName.length === 0) histories.push({ head: entry, backups: [entry] });
  }
  return histories
    .map(({ head, backups }) => ({ head, backups: sortByHistory(backups).map(({ entry }) => entry) }))
    .sort((a, b) => takenMs(b.head) - takenMs(a.head));
}

/**
 * The histories that no other has replaced by an answer or a rebuild. If there are several, `latest` has to ask.
 * @param all the result of `readHistories`.
 */
export function currentHistories<Entry extends ListedBackup>(
  all: readonly StoredHistory<Entry>[],
): readonly StoredHistory<Entry>[] {
  const unanswered = unansweredHistories(all);
  const current = unanswered.filter(
    ({ head }) =>
      !all.some(
        ({ head: other }) =>
          other !== head && endedBeforeRebuild(head, other.manifest.cluster, other.manifest.lineage?.rebuiltAt),
      ),
  );
  // With wrong clocks, two histories may each appear to have ended before the other's rebuild.
  return current.length > 0 ? current : unanswered;
}

/**
 * Leaves out the histories that another one has set aside. An answer about another cluster names that cluster's last
 * backup, and covers its earlier installations too.
 */
export function unansweredHistories<Entry extends ListedBackup>(
  all: readonly StoredHistory<Entry>[],
): StoredHistory<Entry>[] {
  const answers = all.flatMap(({ head }) => {
    const id = setAsideId(head);
    return all.flatMap(({ head: by }) => (by.manifest.lineage?.accepted?.includes(id) === true ? { head, by } : []));
  });
  const isOfCluster = (a: Entry, b: Entry) => isSameCluster(a.manifest.cluster, b.manifest.cluster);
  return all.filter(
    ({ head: last }) =>
      !answers.some(
        ({ head, by }) =>
          head === last || (!isOfCluster(by, head) && isOfCluster(last, head) && takenMs(last) < takenMs(head)),
      ),
  );
}

/** Whether a rebuild has replaced the history that ends at `head`: the owner chose the backup to continue from. */
export function endedBeforeRebuild(
  head: ListedBackup,
  rebuilt: ClusterIdentity,
  rebuiltAt: string | undefined,
): boolean {
  const { cluster } = head.manifest;
  return (
    isSameCluster(cluster, rebuilt) && cluster.name === rebuilt.name && takenMs(head) < Date.parse(rebuiltAt ?? '')
  );
}

/** Leaves out the backups that the owner has set aside. */
export function withoutSetAside<Entry extends ListedBackup>(
  backups: readonly Entry[],
  history: BackupHistory | undefined,
): readonly Entry[] {
  if (history?.answers === undefined) return backups;
  const heads = backups.filter((backup) => isAnswered(history, setAsideId(backup)));
  const isCovered = ({ lineage }: SnapshotManifest) =>
    lineage !== undefined && lineage.number <= (history.setAside?.[lineage.writer] ?? 0);
  return backups.filter(
    (backup) => !isCovered(backup.manifest) && !heads.some((head) => head === backup || isAncestor(backup, head)),
  );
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

/** Whether a backup and a history have a writer in common, or have the same `beganAt` time. */
export function sharesOrigin({ lineage }: SnapshotManifest, { writers, beganAt }: BackupHistory): boolean {
  if (beganAt !== undefined && beganAt === lineage?.beganAt) return true;
  return Object.keys(lineage?.ancestors ?? {}).some((writer) => writer in writers);
}

/** The oldest of our backups that `other` doesn't descend from. Undefined if it descends from all of them. */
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
