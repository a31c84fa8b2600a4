import type { PageCheckResult, PageCheckListener } from '../../data/database/check-pages.ts';
import type { SnapshotHasher } from '../../data/database/checksum.ts';
import { memberDamagedFailure } from '../../data/database/member-damaged.ts';
import { openDatabase } from '../../data/database/open-database.ts';
import { summarizeDatabase } from '../../data/database/summary.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import type { RandomAccessSource } from '../../base/files/source.ts';
import type { SnapshotSource, BlockStreamTrailer } from '../../base/protocol/messages.ts';
import {
  effectiveCompactRevision,
  computeHistoryFingerprint,
  type HistoryFingerprint,
} from '../../data/snapshot/increment/fingerprint.ts';
import type { SnapshotManifest } from '../../data/snapshot/manifest.ts';
import type { ManifestSummary } from '../../data/snapshot/new-snapshot.ts';
import { checkAndReportDatabasePages, streamAndVerifySnapshot } from './check-member.ts';
import { ByteCounter } from './byte-counter.ts';
import { describeSnapshotSource } from './describe-source.ts';
import { openLiveDatabase, type LiveDatabase } from './live-database.ts';
import type { MemberEndpoint } from './member-client.ts';

export interface SnapshotStream {
  readonly source: SnapshotSource;
  /**
   * The snapshot's bytes.
   * @throws {Failure} `member-damaged` if the page check fails, unless `allowDamaged` is set; `snapshot-interrupted`.
   */
  readonly bytes: AsyncIterable<Buffer>;
  /**
   * The length, the sha256 that etcd appends, and the result of the page check. Call only after `bytes` is fully
   * consumed.
   */
  readonly end: () => BlockStreamTrailer;
  /**
   * The result of the page check. Call only after `bytes` is fully consumed. Undefined if this node could not check the
   * pages: the reader must then check the copy it received.
   */
  readonly verdict?: () => PageCheckResult | undefined;
  /**
   * The history fingerprint for a full snapshot's manifest, or an empty object if it couldn't be read. Call only after
   * `bytes` is fully consumed.
   */
  readonly fingerprint?: () => HistoryFingerprint;
  /** Set for an increment. */
  readonly increment?: {
    /** Additional fields of its manifest. */
    readonly facts: Required<Pick<SnapshotManifest, 'increment'>> & HistoryFingerprint;
    /** When the database had been opened. The increment has no later write. */
    readonly readAt: Date;
    /** Summary of the source database. */
    readonly summary: ManifestSummary;
    readonly sizeBytes: number;
    readonly keyIndex: Uint8Array;
  };
}

export interface SnapshotOptions {
  /**
   * A hash that the reader maintains, shared so that the data isn't hashed twice. The reader must hash each piece
   * before requesting the next.
   */
  readonly sharedHasher?: SnapshotHasher | undefined;
  /** Receives the pages, if this node can check them. */
  readonly listener?: PageCheckListener | undefined;
  /** If true, streams the database even if it is damaged. The verdict still reports the damage. */
  readonly allowDamaged?: boolean | undefined;
}

/**
 * Opens a snapshot of this node's member, whatever state the cluster is in, and checks its pages while it is read.
 *
 * The snapshot contains every write acknowledged before this call: a linearizable read first makes the member apply
 * those writes, and etcd commits them before it streams. If that read fails, because there is no quorum or the member
 * is a learner, the snapshot is still taken but marked as unconfirmed.
 */
export async function openSnapshot(
  endpoint: MemberEndpoint,
  node: string,
  signal: AbortSignal,
  { sharedHasher, listener, allowDamaged = false }: SnapshotOptions = {},
): Promise<SnapshotStream> {
  const source = await describeSnapshotSource(endpoint, node);
  let fingerprint: HistoryFingerprint = {};
  let verdict: PageCheckResult | undefined;

  function recordVerdict(result: PageCheckResult | undefined): void {
    if (result !== undefined && 'damage' in result && !allowDamaged) throw memberDamagedFailure(node, result.damage);
    verdict = result;
  }

  async function checkDatabase(database: RandomAccessSource, checkSignal: AbortSignal): Promise<void> {
    fingerprint = await readFingerprint(database).catch(() => ({}));
    recordVerdict(await checkAndReportDatabasePages(endpoint, database, checkSignal, listener));
  }

  /**
   * Reads the member's database file directly if possible, which puts no load on etcd and needs no copy for the page
   * check. Otherwise streams a snapshot from etcd.
   */
  async function* readDatabase(): AsyncGenerator<Buffer, void, undefined> {
    await using liveDatabase = await openLiveDatabase(endpoint, source.dbSizeBytes, signal);
    if (liveDatabase === undefined) {
      recordVerdict(yield* streamAndVerifySnapshot(endpoint, source.dbSizeBytes, signal, listener));
    } else yield* streamWhileChecking(liveDatabase, { sharedHasher, check: checkDatabase, signal });
  }

  const byteCounter = new ByteCounter(readDatabase());
  return {
    source,
    bytes: byteCounter,
    end: () => ({ ...byteCounter.end(), ...omitUndefined({ pages: verdict && toTrailerPages(verdict) }) }),
    verdict: () => verdict,
    fingerprint: () => fingerprint,
  };
}

interface CheckOptions extends Pick<SnapshotOptions, 'sharedHasher'> {
  readonly check: (database: RandomAccessSource, signal: AbortSignal) => Promise<void>;
  readonly signal: AbortSignal;
}

/**
 * Streams the database and checks its pages concurrently, using the time that the consumer spends waiting for
 * compression, the disk or the network. A failed check ends the stream immediately.
 */
async function* streamWhileChecking(
  liveDatabase: LiveDatabase,
  { sharedHasher, check, signal }: CheckOptions,
): AsyncGenerator<Buffer, void, undefined> {
  const [checkController, streamController] = [new AbortController(), new AbortController()];
  const checkTask = check(liveDatabase.source(), AbortSignal.any([signal, checkController.signal])).catch(
    (error: unknown) => streamController.abort(error),
  );
  try {
    yield* liveDatabase.bytes(AbortSignal.any([signal, streamController.signal]), sharedHasher);
    await checkTask;
    streamController.signal.throwIfAborted();
  } catch (error) {
    // If the file can't be read, the check fails too. Prefer the check's error, which marks the member as damaged.
    await checkTask;
    streamController.signal.throwIfAborted();
    throw error;
  } finally {
    checkController.abort();
    // The file must stay open until the check has stopped reading it.
    await checkTask;
  }
}

function toTrailerPages(verdict: PageCheckResult): BlockStreamTrailer['pages'] {
  return 'damage' in verdict ? verdict : { unleased: verdict.unleased };
}

async function readFingerprint(source: RandomAccessSource): Promise<HistoryFingerprint> {
  const database = await openDatabase(source);
  const summary = await summarizeDatabase(database);
  return await computeHistoryFingerprint(database, {
    revision: summary.revision,
    compacted: effectiveCompactRevision(summary),
  });
}
