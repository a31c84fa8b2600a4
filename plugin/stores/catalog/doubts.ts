/** Finds the cases in which only a person can say which backup `latest` should be. Pure. */
import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/failure.ts';
import { isQuorumConfirmed } from '../../../core/snapshot/confirmed.ts';
import { descendsFrom, findHeads, isOfEarlierTimeline } from '../../../core/snapshot/lineage.ts';
import type { SnapshotManifest, NamedBackup } from '../../../core/snapshot/manifest.ts';
import type { ClusterSelector } from './catalog.ts';

const byName = advise`instead of latest, use a snapshot name from this list: $ kubectl etcd snapshot list STORE --all-clusters`;
const mostListed = 10;

/** @throws {Failure} `whose-latest` if the backups are from several clusters. */
export function assertOneCluster(backups: readonly NamedBackup[]): void {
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
export function assertOneHistory(backups: readonly NamedBackup[], { isSigned }: { readonly isSigned: boolean }): void {
  // A member that was cut off may have written a backup that the others never heard of.
  const confirmed = backups.filter(({ manifest }) => isQuorumConfirmed(manifest));
  const all = findHeads(confirmed);
  // A rebuild from an older backup leaves the newer ones behind. Those never ran beside the rebuilt cluster.
  const isLeftBehind = ({ manifest }: NamedBackup) =>
    all.some((other) => Date.parse(manifest.time) < Date.parse(other.manifest.lineage?.rebuiltAt ?? ''));
  const heads = all.filter((head) => !isLeftBehind(head));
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
  readonly other: NamedBackup | undefined;
  /** A user who asks for `latest` may well mean this backup, as when going forward again after a restore. */
  readonly mayBeMeant?: boolean;
}

/**
 * Why the head of the cluster's history may not be what the user wants.
 * @param links the head's chain, its full backup first.
 * @param store.copies what other copies of the cluster wrote, newest first.
 */
export function doubtAbout(
  links: readonly NamedBackup[],
  store: {
    readonly own: readonly NamedBackup[];
    readonly copies: readonly NamedBackup[];
    readonly cluster: ClusterSelector;
  },
): Doubt | undefined {
  const { own, copies, cluster } = store;
  const history = cluster?.history;
  const head = links.at(-1)?.manifest;
  if (head === undefined) return undefined;
  const less = links[0]?.manifest.holdsLess;
  const larger = own.find(({ name }) => name === less?.than);
  if (larger !== undefined) return { why: `it holds far less than ${larger.name}: ${less?.why}`, other: larger };
  const newer = possibleSuccessors(copies, { head, own, cluster })[0];
  if (newer !== undefined)
    return { why: `${newer.name} is newer, but the agents that answer did not write it`, other: newer };
  const { operation, revision = Infinity } = history?.timeline ?? {};
  if (history === undefined || !isOfEarlierTimeline(head, history) || head.revision <= revision) return undefined;
  return {
    why: `operation ${operation} has undone its last writes, by restoring revision ${revision}`,
    other: own.find(({ manifest }) => manifest.revision === revision),
    mayBeMeant: true,
  };
}

/**
 * The backups outside the known history that may be later ones of this cluster. A head that was taken without a quorum
 * may be far behind, but it doesn't reopen what the last confirmed backups have settled. The agents' verdict looks no
 * further back either.
 */
export function possibleSuccessors<Entry extends NamedBackup>(
  copies: readonly Entry[],
  known: {
    readonly head: SnapshotManifest | undefined;
    readonly own: readonly NamedBackup[];
    readonly cluster: ClusterSelector;
  },
): Entry[] {
  const { head, own, cluster } = known;
  const confirmed =
    head === undefined || isQuorumConfirmed(head)
      ? []
      : findHeads(own.filter(({ manifest }) => isQuorumConfirmed(manifest)));
  const ours = [head, ...confirmed.map(({ manifest }) => manifest)];
  return copies.filter(({ manifest }) => ours.every((each) => mayContinue(manifest, each, cluster)));
}

/**
 * Whether a backup outside the known history may be a later one of this cluster after all. Its node may be down, while
 * the others have missed the backup. Or the machines were reverted to an earlier state. A clone looks the same.
 * @param head the last backup in the known history, if there is one.
 */
function mayContinue(other: SnapshotManifest, head: SnapshotManifest | undefined, cluster: ClusterSelector): boolean {
  if (other.lineage === undefined || other.cluster.name !== (head?.cluster ?? cluster)?.name) return false;
  if (head?.lineage !== undefined && descendsFrom(other.lineage, head.lineage)) return true;
  if (cluster?.silent?.includes(other.node) !== true) return false;
  return head === undefined || (other.revision > head.revision && (other.time > head.time || !isQuorumConfirmed(head)));
}

export function whichLatestRefusal(head: NamedBackup, { why, other }: Doubt): Failure {
  return refusalFailure({
    reason: 'which-latest',
    what: `the latest backup may not be the one that you want: ${why}`,
    why: [head, ...(other === undefined ? [] : [other])].map(describe).join('\n'),
    next: advise`${nothingTouched}; instead of latest, give the name of the backup that you mean; to see all: $ kubectl etcd snapshot list STORE`,
  });
}

function describe({ name, manifest: { cluster, node, time, revision, keys } }: NamedBackup): string {
  return `${name} (${cluster.name}, taken on ${node} at ${time}, revision ${revision}${keys === undefined ? '' : `, ${keys} keys`})`;
}
