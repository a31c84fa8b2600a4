import type { Database } from '../../core/data/bbolt/database.ts';
import { openDatabase } from '../../core/data/database/open-database.ts';
import { summarizeDatabase, type SnapshotSummary } from '../../core/data/database/summary.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import {
  effectiveCompactRevision,
  compareFingerprints,
  computeHistoryFingerprint,
  wasRaftLogReset,
} from '../../core/data/snapshot/increment/fingerprint.ts';
import { createIncrementalBackupStream } from '../../core/data/snapshot/increment/increment.ts';
import type { SnapshotManifest, NamedBackup } from '../../core/data/snapshot/manifest.ts';
import { ByteCounter } from '../../core/cluster/etcd/byte-counter.ts';
import { describeSnapshotSource } from '../../core/cluster/etcd/describe-source.ts';
import { openLiveDatabase, type LiveDatabase } from '../../core/cluster/etcd/live-database.ts';
import type { MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import type { SnapshotStream } from '../../core/cluster/etcd/snapshot.ts';

/**
 * Opens a stream of the changes that this node's member has written since a backup. Reads only the pages with those
 * changes, however large the database is. If an increment can't build on that backup, starts a new chain with an empty
 * increment. Later increments build on the empty one, and the next full snapshot makes them restorable.
 * @param previous the backup to build on, or a string that explains why there is none.
 * @param options.earlier backups to build on instead of `previous`, in order of preference, provided that etcd still
 * has all changes since.
 * @throws {Failure} `etcd-silent`; `snapshot-behind` if the member can't confirm that it has every write;
 * `database-out-of-reach` if its file can't be read.
 */
export async function openIncrementalBackupStream(
  endpoint: MemberEndpoint,
  node: string,
  previous: NamedBackup | string,
  signal: AbortSignal,
  { earlier = [], isMerged = false }: { readonly earlier?: readonly NamedBackup[]; readonly isMerged?: boolean } = {},
): Promise<SnapshotStream> {
  const source = await describeSnapshotSource(endpoint, node);
  if (source.confirmedRevision === undefined) throw memberBehindFailure(node, source.unconfirmed);
  const liveDatabase = await openLiveDatabase(endpoint, source.dbSizeBytes, signal);
  if (liveDatabase === undefined) throw unreadableDatabaseFailure(node);
  const readAt = new Date();
  await using cleanup = new AsyncDisposableStack();
  cleanup.use(liveDatabase);
  const database = await openDatabase(liveDatabase.source());
  const summary = await summarizeDatabase(database);
  const whyCannotBuildOn = async ({ manifest }: NamedBackup) =>
    source.etcdClusterId === manifest.cluster.etcdClusterId
      ? await whyInvalidBase(database, summary, manifest)
      : 'etcd was restored, and is now another cluster';
  const newChainReason = typeof previous === 'string' ? previous : await whyCannotBuildOn(previous);
  let baseBackup = newChainReason === undefined && typeof previous !== 'string' ? previous : undefined;
  // Reach further back only if etcd still has the history since both backups. Otherwise writes would be missed.
  for (const backup of baseBackup === undefined ? [] : earlier) {
    if ((await whyCannotBuildOn(backup)) !== undefined) continue;
    baseBackup = backup;
    break;
  }
  const baseRevision = baseBackup?.manifest.revision ?? summary.revision;
  const { sizeBytes, bytes, keyIndex } = await createIncrementalBackupStream(database, baseRevision);
  const fingerprint = await computeHistoryFingerprint(database, {
    revision: summary.revision,
    compacted: effectiveCompactRevision(summary),
  });
  const byteCounter = new ByteCounter(streamThenValidate(liveDatabase, bytes));
  cleanup.move();
  return {
    source,
    bytes: byteCounter,
    end: () => byteCounter.end(),
    increment: {
      facts: {
        increment: {
          from: baseRevision,
          ...(baseBackup === undefined ? { anew: newChainReason } : { after: toBackupReference(baseBackup) }),
          ...(isMerged && { merged: true }),
        },
        ...fingerprint,
      },
      readAt,
      summary,
      sizeBytes,
      keyIndex,
    },
  };
}

/**
 * Whether the member's data descends from the given backup. Returns false once etcd has compacted past the backup's
 * revision, because we can no longer tell.
 * @throws {Failure} `etcd-silent`.
 */
export async function continuesBackup(
  endpoint: MemberEndpoint,
  node: string,
  manifest: SnapshotManifest,
  signal: AbortSignal,
): Promise<boolean> {
  const source = await describeSnapshotSource(endpoint, node);
  if (source.etcdClusterId !== manifest.cluster.etcdClusterId) return false;
  await using liveDatabase = await openLiveDatabase(endpoint, source.dbSizeBytes, signal);
  if (liveDatabase === undefined) return false;
  const database = await openDatabase(liveDatabase.source());
  return (await whyInvalidBase(database, await summarizeDatabase(database), manifest)) === undefined;
}

function toBackupReference({ name, manifest: { sha256, time, lineage } }: NamedBackup) {
  return { name, sha256, time, ...(lineage && { number: lineage.number }) };
}

/**
 * Explains why an increment can't build on `previous`, or returns undefined if it can. The database must share the
 * backup's history, and compaction must not have removed any later change, especially a deletion.
 */
async function whyInvalidBase(
  database: Database,
  summary: SnapshotSummary,
  previous: SnapshotManifest,
): Promise<string | undefined> {
  const { revision, consistentIndex: raftIndex = Infinity } = summary;
  const compactedRevision = effectiveCompactRevision(summary);
  if (compactedRevision > previous.revision) {
    return `etcd had already compacted part of what was written since ${previous.time}`;
  }
  if (revision < previous.revision) return 'etcd is behind the last backup: it was restored since';
  // A backup of an empty database is a valid base for any history.
  if (previous.revision === 0) return undefined;
  const fingerprint = await computeHistoryFingerprint(database, {
    revision: previous.revision,
    compacted: compactedRevision,
  });
  const historyComparison = compareFingerprints(fingerprint, previous);
  if (historyComparison === 'different') return 'etcd was restored since the last backup, and has a different history';
  if (wasRaftLogReset(previous, { revision, raftIndex })) return 'etcd was restored since the last backup';
  // If nothing was written since the backup, allow an increment even if the fingerprints are inconclusive. Otherwise an
  // idle etcd would get a full backup every time.
  const isIdle =
    revision === previous.revision &&
    (previous.recentWrites === undefined ? raftIndex === previous.raftIndex : raftIndex >= previous.raftIndex);
  return historyComparison === 'same' || isIdle
    ? undefined
    : 'cannot tell whether etcd was restored since the last backup';
}

async function* streamThenValidate(
  liveDatabase: LiveDatabase,
  bytes: AsyncIterable<Buffer>,
): AsyncGenerator<Buffer, void, undefined> {
  await using database = liveDatabase;
  yield* bytes;
  // Check before the stream ends, because ending it marks the increment as complete.
  await database.source().assertUnchanged();
}

function memberBehindFailure(node: string, why: string | undefined): Failure {
  return new Failure({
    reason: 'snapshot-behind',
    what: 'the member may be missing writes, so it cannot provide an incremental backup',
    node,
    why,
    next: advise`$ kubectl etcd status`,
  });
}

function unreadableDatabaseFailure(node: string): Failure {
  return new Failure({
    reason: 'database-out-of-reach',
    what: "cannot read the member's database file, so this node cannot take incremental backups",
    node,
    why: 'the agent cannot find the file that etcd has open',
    next: advise`to take full backups only: $ kubectl etcd schedule set NAME --no-increments`,
  });
}
