/** Checks that a snapshot fresh from etcd is complete and recent enough, and builds its manifest. */
import type { FileHashes } from '../database/checksum.ts';
import type { SnapshotSummary } from '../database/summary.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { advise, exitCode, Failure } from '../../base/errors/failure.ts';
import type { SnapshotSource, BlockStreamTrailer, NonExpiringKeyTotals } from '../../base/protocol/messages.ts';
import { programVersion } from '../../base/versions/version.ts';
import { manifestFormat, type SnapshotManifest } from './manifest.ts';

/** Checks that the data matches what etcd sent. @throws {Failure} `snapshot-damaged`. */
export function assertCompleteSnapshot(hashes: FileHashes, trailer: BlockStreamTrailer): void {
  if (hashes.trailer === 'matches' && hashes.contentSha256 === trailer.sha256) return;
  throw new Failure({
    reason: 'snapshot-damaged',
    what: 'the received data differs from what etcd sent',
    why:
      hashes.trailer === 'absent'
        ? `${hashes.sizeBytes} bytes is not a valid size for a database followed by its sha256`
        : 'the sha256 that etcd appended does not match',
    next: advise`run the command again; the partial data was deleted`,
  });
}

/** The part of a summary that a manifest needs. */
export type ManifestSummary = Pick<SnapshotSummary, 'revision' | 'compactedRevision' | 'consistentIndex' | 'term'> & {
  readonly keys?: number | undefined;
};

/**
 * Checks that the snapshot contains the revision that was confirmed just before it was taken.
 * @throws {Failure} `snapshot-behind`.
 */
export function assertHasConfirmedRevision(
  { confirmedRevision, node }: SnapshotSource,
  { revision, compactedRevision }: ManifestSummary,
): void {
  // Consider the compacted revision too: if the newest revisions were deletions that have been compacted, nothing else
  // records them. The minimum is 1, the revision of an empty etcd.
  if (confirmedRevision === undefined || Math.max(revision, compactedRevision ?? 0, 1) >= confirmedRevision) return;
  throw new Failure({
    reason: 'snapshot-behind',
    what: 'the snapshot lacks writes that were acknowledged before it was taken',
    node,
    why: `it ends at revision ${revision}, but ${confirmedRevision} was already committed when the snapshot started`,
    next: advise`save from another member with --node NODE, and check this one: $ kubectl etcd status -o wide`,
    exit: exitCode.failed,
  });
}

export function buildSnapshotManifest(options: {
  readonly source: SnapshotSource;
  readonly hashes: FileHashes;
  readonly summary: ManifestSummary;
  readonly cluster: { readonly name: string; readonly uid?: string | undefined };
  /** When the first data arrived. An earlier time would make `latest@TIME` return writes from after that time. */
  readonly time: Date;
  readonly outside?: string | undefined;
  /** The totals for keys without a lease. They come from the page check, which a full snapshot must have passed. */
  readonly unleased?: NonExpiringKeyTotals | undefined;
}): SnapshotManifest {
  const { source, hashes, summary, cluster, time, outside, unleased } = options;
  const { name, uid } = cluster;
  return {
    format: manifestFormat,
    sha256: hashes.sha256,
    sizeBytes: hashes.sizeBytes,
    revision: summary.revision,
    raftIndex: summary.consistentIndex ?? source.raftIndex,
    raftTerm: summary.term ?? source.raftTerm,
    etcdVersion: source.etcdVersion,
    cluster: { name, ...omitUndefined({ uid }), etcdClusterId: source.etcdClusterId },
    members: source.members,
    time: time.toISOString(),
    node: source.node,
    memberId: source.memberId,
    pluginVersion: programVersion,
    confirmed:
      source.confirmedRevision === undefined
        ? { unconfirmed: source.unconfirmed ?? 'the member could not confirm reads' }
        : { revision: source.confirmedRevision },
    ...omitUndefined({
      outside,
      without: source.without,
      fromEndpoint: source.fromEndpoint,
      keys: summary.keys,
      inUseBytes: source.dbInUseBytes,
    }),
    ...(unleased === undefined ? {} : { unleased, pagesChecked: true }),
  };
}
