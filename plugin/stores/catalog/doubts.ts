/** Finds the cases in which only a person can say which backup `latest` should be. Pure. */
import { refusalFailure, type Failure } from '../../../core/failure.ts';
import { isQuorumConfirmed } from '../../../core/snapshot/confirmed.ts';
import { descendsFrom, findHeads, isOfEarlierTimeline, type BackupHistory } from '../../../core/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';

interface Backup {
  readonly name: string;
  readonly manifest: SnapshotManifest;
}

const byName = 'instead of latest, use a snapshot name from this list: kubectl etcd snapshot list STORE --all-clusters';
const mostListed = 10;

/** @throws {Failure} `whose-latest` if the backups are from several clusters. */
export function assertOneCluster(backups: readonly Backup[]): void {
  const clusters = Map.groupBy(backups, ({ manifest }) => manifest.cluster.uid ?? manifest.cluster.name);
  if (clusters.size <= 1) return;
  throw refusalFailure({
    reason: 'whose-latest',
    what: 'the store has snapshots of several clusters, and it is unclear which to use',
    why: `it has: ${[...new Set(backups.map(({ manifest }) => manifest.cluster.name))].join(', ')}`,
    next: byName,
  });
}

/**
 * For a cluster whose agents can't say which backups they wrote.
 * @param backups newest first.
 * @param how.isSigned whether all of them are known to be signed by one installation.
 * @throws {Failure} `whose-latest` if two histories went on side by side.
 */
export function assertOneHistory(backups: readonly Backup[], { isSigned }: { readonly isSigned: boolean }): void {
  // A member that was cut off may have written a backup that the others never heard of.
  const confirmed = backups.filter(({ manifest }) => isQuorumConfirmed(manifest));
  const heads = findHeads(confirmed);
  // Earlier versions number nothing. There, only the name tells a staging copy from its original.
  const numbered = new Set(confirmed.flatMap(({ manifest }) => (manifest.lineage ? manifest.cluster.name : [])));
  const unnumbered = [...Map.groupBy(confirmed, ({ manifest }) => manifest.cluster.name)].flatMap(([name, [newest]]) =>
    isSigned || numbered.has(name) ? [] : (newest ?? []),
  );
  if (heads.length + unnumbered.length <= 1) return;
  throw refusalFailure({
    reason: 'whose-latest',
    what: 'several copies of the cluster have written to the store, and it is unclear which to use',
    why: ['the last backup of each:', ...[...heads, ...unnumbered].slice(0, mostListed).map(describe)].join('\n'),
    next: 'instead of latest, give the name of the one that you mean',
  });
}

export interface Doubt {
  readonly why: string;
  /** The backup that the user may want instead. */
  readonly other: Backup | undefined;
}

/**
 * Why the head of the cluster's history may not be what the user wants.
 * @param links the head's chain, its full backup first.
 * @param store.copies what other copies of the cluster wrote, newest first.
 */
export function doubtAbout(
  links: readonly Backup[],
  store: {
    readonly own: readonly Backup[];
    readonly copies: readonly Backup[];
    readonly history: BackupHistory | undefined;
  },
): Doubt | undefined {
  const { own, copies, history } = store;
  const head = links.at(-1)?.manifest;
  if (head === undefined) return undefined;
  const less = links[0]?.manifest.holdsLess;
  const larger = own.find(({ name }) => name === less?.than);
  if (larger !== undefined) return { why: `it holds far less than ${larger.name}: ${less?.why}`, other: larger };
  const { operation, revision = Infinity } = history?.timeline ?? {};
  if (history !== undefined && isOfEarlierTimeline(head, history) && head.revision > revision)
    return {
      why: `operation ${operation} has undone its last writes, by restoring revision ${revision}`,
      other: own.find(({ manifest }) => manifest.revision === revision),
    };
  // A clone looks just like this. But so does this cluster's own future, if its machines were reverted to a snapshot.
  const heir = copies.find(
    ({ manifest: { cluster, lineage } }) =>
      cluster.name === head.cluster.name &&
      lineage !== undefined &&
      head.lineage !== undefined &&
      descendsFrom(lineage, head.lineage),
  );
  return (
    heir && { why: `${heir.name} continues from it, but this cluster's agents did not write that backup`, other: heir }
  );
}

export function whichLatestRefusal(head: Backup, { why, other }: Doubt): Failure {
  return refusalFailure({
    reason: 'which-latest',
    what: `the latest backup may not be the one that you want: ${why}`,
    why: [head, ...(other === undefined ? [] : [other])].map(describe).join('\n'),
    next: 'nothing was touched; instead of latest, give the name of the backup that you mean; to see all: kubectl etcd snapshot list STORE',
  });
}

function describe({ name, manifest: { cluster, node, time, revision, keys } }: Backup): string {
  return `${name} (${cluster.name}, taken on ${node} at ${time}, revision ${revision}${keys === undefined ? '' : `, ${keys} keys`})`;
}
