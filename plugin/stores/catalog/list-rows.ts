/** Judges each entry of a store's catalog for listings: complete, unfinished, broken or foreign. */
import type { DatabaseContents } from '../../../core/base/protocol/found-backups.ts';
import { isSameCluster, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { clockSkewToleranceMs } from '../../../core/data/snapshot/taken-at.ts';
import type { Catalog, ClusterSelector } from './catalog.ts';
import { belongsToCluster, isFromCopy, withAncestorsIn } from './latest.ts';
import { createBackupChainLookup, type BackupChainLookup } from './links.ts';
import type { SignatureChecker, SignatureVerdict } from './trust.ts';

/** A contract with scripts, like all `-o json` output: fields are only added, and unknown values are null. */
export interface ListedSnapshot {
  readonly name: string;
  /**
   * The node whose directory holds the snapshot, or all nodes that see it. Null if the store isn't a directory on the
   * nodes.
   */
  readonly node: string | null;
  /**
   * - `unfinished`: a file without a manifest, or an increment that still waits for its chain's first full snapshot.
   * - `superseded`: an increment that ends before that snapshot. Such increments keep a new chain going until the
   *   snapshot is taken, and are of no use afterwards.
   * - `broken`: a manifest whose file is missing or different, or an increment that needs such a file.
   * - `foreign`: written by another program.
   * - `archived`: its manifest is in an archive tier, so nothing more is known.
   */
  readonly state: 'complete' | 'unfinished' | 'superseded' | 'broken' | 'foreign' | 'archived';
  /** Present if the file is in an archive tier, but its manifest isn't. It may have to be retrieved first. */
  readonly archiveTier?: string;
  /** Why the snapshot isn't complete. */
  readonly problem: string | null;
  /** When the snapshot was taken; for an unfinished one, when it was written. */
  readonly time: string | null;
  /** The stored size. */
  readonly sizeBytes: number | null;
  readonly plainBytes: number | null;
  readonly revision: number | null;
  readonly keys: number | null;
  readonly etcdVersion: string | null;
  readonly cluster: { readonly name: string; readonly uid: string | null } | null;
  readonly takenFrom: string | null;
  readonly compress: string | null;
  /** The age recipients that it is encrypted to. */
  readonly encryptTo: readonly string[];
  readonly schedule: string | null;
  /** The backup that an increment continues, and the full snapshot that a restore begins with. Null for a full snapshot. */
  readonly increment: { readonly after: string | null; readonly base: string | null } | null;
  /** When and how the snapshot was verified. Null if it wasn't, or if it is an increment that cannot be restored. */
  readonly verified: { readonly at: string; readonly how: string } | null;
  /**
   * Why the member could not confirm that it had every acknowledged write (it may have been cut off). Null if it could.
   */
  readonly unconfirmed: string | null;
  /** Starts at 1, and increases with each restore, recovery or rebuild. Absent without a manifest. */
  readonly timeline?: number | null;
  /** Whether another copy of this cluster, such as a clone, wrote the snapshot. Absent without a manifest. */
  readonly fromCopy?: boolean;
  /** The contents of another tool's backup. Absent for other files. */
  readonly contents?: {
    readonly holds: DatabaseContents | 'damaged' | 'unknown';
    readonly clusterUid: string | null;
    /** When the backup was taken, judging by its leases. Null if it has no leases; `time` is then the file's date. */
    readonly takenAt: string | null;
  };
  readonly signature: SignatureVerdict;
}

/**
 * Builds the rows, newest first. Omits other clusters' snapshots, but keeps entries without a manifest, whose cluster
 * is unknown.
 * @param selection if given, builds rows for exactly these entries. Their state is still computed from the whole
 * catalog.
 */
export function buildSnapshotListRows(
  { entries }: Catalog,
  { cluster, trust: signatureChecker }: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker },
  selection?: Catalog['entries'],
): ListedSnapshot[] {
  const shownEntries =
    selection ??
    entries.filter(
      ({ entry }) => entry.kind !== 'snapshot' || cluster === undefined || belongsToCluster(entry.manifest, cluster),
    );
  const linksOf = createBackupChainLookup(entries);
  const clusterWithAncestors = withAncestorsIn(entries, { cluster, trust: signatureChecker });
  const fullSnapshots = entries.flatMap(({ entry }) =>
    entry.kind === 'snapshot' && entry.manifest.increment === undefined ? entry.manifest : [],
  );
  const snapshots = shownEntries.map((entry) =>
    toListedSnapshot(entry, { cluster: clusterWithAncestors, trust: signatureChecker, linksOf, fullSnapshots }),
  );
  return snapshots.sort(newestFirst);
}

export function newestFirst(first: ListedSnapshot, second: ListedSnapshot): number {
  return compareStrings(second.time ?? '', first.time ?? '') || compareStrings(first.name, second.name);
}

function compareStrings(first: string, second: string): number {
  if (first === second) return 0;
  return first < second ? -1 : 1;
}

function toListedSnapshot(
  { store, entry, nodes = [] }: Catalog['entries'][number],
  {
    cluster,
    trust: signatureChecker,
    linksOf,
    fullSnapshots,
  }: {
    readonly cluster: ClusterSelector;
    readonly trust: SignatureChecker;
    readonly linksOf: BackupChainLookup;
    readonly fullSnapshots: readonly SnapshotManifest[];
  },
): ListedSnapshot {
  const { name } = entry;
  const nodeNames = nodes.length === 0 ? null : nodes.join(',');
  if (entry.kind !== 'snapshot') return rowWithoutManifest(entry, nodeNames);
  const { manifest, sizeBytes } = entry;
  const { increment } = manifest;
  const links = increment === undefined ? [] : linksOf({ store, name, manifest });
  const { state, problem } = chainStateOf(manifest, links, fullSnapshots);
  return {
    name,
    node: nodeNames,
    time: manifest.time,
    sizeBytes,
    state,
    ...(entry.archiveTier !== undefined && { archiveTier: entry.archiveTier }),
    problem,
    increment:
      increment === undefined
        ? null
        : { after: increment.after?.name ?? null, base: 'why' in links ? null : (links[0]?.name ?? null) },
    plainBytes: manifest.sizeBytes,
    revision: manifest.revision,
    keys: manifest.keys ?? null,
    etcdVersion: manifest.etcdVersion,
    cluster: { name: manifest.cluster.name, uid: manifest.cluster.uid ?? null },
    takenFrom: manifest.node,
    compress: manifest.stored?.compress ?? null,
    encryptTo: manifest.stored?.encryptTo ?? [],
    schedule: manifest.schedule?.name ?? null,
    verified: problem === null ? (manifest.verified ?? null) : null,
    unconfirmed: 'unconfirmed' in manifest.confirmed ? manifest.confirmed.unconfirmed : null,
    signature: signatureChecker.check(manifest),
    timeline: manifest.lineage?.timeline ?? null,
    fromCopy: isFromCopy(manifest, cluster, signatureChecker),
  };
}

function chainStateOf(
  manifest: SnapshotManifest,
  links: ReturnType<BackupChainLookup>,
  fullSnapshots: readonly SnapshotManifest[],
): Pick<ListedSnapshot, 'state' | 'problem'> {
  if (!('why' in links)) return { state: 'complete', problem: null };
  if (links.file !== undefined) return { state: 'broken', problem: links.why };
  // A full snapshot that began just before the increment may still have the later data.
  const isLater = ({ time, revision, cluster }: SnapshotManifest) =>
    time > manifest.time ||
    (revision > manifest.revision &&
      cluster.etcdClusterId === manifest.cluster.etcdClusterId &&
      Date.parse(manifest.time) - Date.parse(time) < clockSkewToleranceMs);
  const isSuperseded = fullSnapshots.some(
    (full) =>
      full.schedule?.name === manifest.schedule?.name && isSameCluster(full.cluster, manifest.cluster) && isLater(full),
  );
  return isSuperseded
    ? { state: 'superseded', problem: 'it has no full snapshot to begin with, but there is a later one' }
    : { state: 'unfinished', problem: links.why };
}

type NonSnapshotEntry = Exclude<Catalog['entries'][number]['entry'], { kind: 'snapshot' }>;

function entryStateOf(entry: NonSnapshotEntry): ListedSnapshot['state'] {
  if (entry.kind === 'foreign') return 'foreign';
  if (entry.isArchived === true) return 'archived';
  // A file without a manifest may still be uploading. The manifest is written last, so any other mismatch is damage.
  return entry.lacksManifest === true ? 'unfinished' : 'broken';
}

export function rowWithoutManifest(entry: NonSnapshotEntry, node: string | null): ListedSnapshot {
  return {
    name: entry.name,
    node,
    problem: entry.why,
    time: entry.modifiedAt ?? null,
    sizeBytes: entry.sizeBytes ?? null,
    state: entryStateOf(entry),
    plainBytes: null,
    revision: null,
    keys: null,
    etcdVersion: null,
    cluster: null,
    takenFrom: null,
    compress: null,
    encryptTo: [],
    schedule: null,
    increment: null,
    verified: null,
    unconfirmed: null,
    signature: { verdict: 'unsigned', by: null, why: null },
  };
}
