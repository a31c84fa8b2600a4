/** Joins a snapshot and its increments into one snapshot. See DESIGN.md. */
import type { Bucket } from '../../bbolt/bucket.ts';
import type { Database } from '../../bbolt/database.ts';
import type { Page } from '../../bbolt/page.ts';
import { scanLeaves } from '../../bbolt/scan.ts';
import type { SnapshotHasher } from '../../database/checksum.ts';
import { KeyValueParser } from '../../database/key-value.ts';
import { openDatabase } from '../../database/open-database.ts';
import { mainRevision, revisionKeyBytes, revisionKey } from '../../database/revision.ts';
import { summarizeDatabase } from '../../database/summary.ts';
import { advise, Failure } from '../../../base/errors/failure.ts';
import { sliceOfSource, type RandomAccessSource } from '../../../base/files/source.ts';
import { bucketsAtCut } from './cut.ts';
import { effectiveCompactRevision, compareFingerprints, computeHistoryFingerprint } from './fingerprint.ts';
import {
  incrementalHeaderSizeBytes,
  writeDatabaseInTwoPasses,
  type BucketContents,
  type DatabaseStream,
} from './increment.ts';

export interface MergeOptions {
  /** See `writeDatabaseInTwoPasses`. */
  readonly hash?: SnapshotHasher | undefined;
  /** Leaves out the writes after this revision, which must be within the last increment. */
  readonly untilRevision?: number | undefined;
}

/**
 * Merges a snapshot and its increments into one snapshot stream. The sources must stay open until it has been read.
 * @param sources the snapshot, then its increments in order, all decrypted and decompressed.
 * @throws {Failure} `not-a-database`, `snapshot-damaged`, `increment-of-another-history`.
 */
export async function mergeSnapshotAndIncrementals(
  sources: readonly RandomAccessSource[],
  options: MergeOptions = {},
): Promise<DatabaseStream> {
  const [snapshot, ...increments] = sources;
  if (snapshot === undefined) throw new Error('a chain has at least one file');
  const databases: [Database, ...Database[]] = [await openDatabase(snapshot)];
  for (const increment of increments) databases.push(await openDatabase(skipIncrementalHeader(increment)));
  return await mergeDatabases(databases, options);
}

/** The database that follows an increment's header. */
export function skipIncrementalHeader(source: RandomAccessSource): RandomAccessSource {
  const sizeBytes = source.sizeBytes - incrementalHeaderSizeBytes;
  return sliceOfSource(source, { name: source.name, offsetBytes: incrementalHeaderSizeBytes, sizeBytes });
}

/**
 * Merges the databases of a chain, omitting the revisions that etcd had compacted by the time of the last backup. The
 * result is therefore the same size as the member's database was. Keeps in memory the keys that changed since the full
 * snapshot's compacted revision.
 */
async function mergeDatabases(
  databases: readonly [Database, ...Database[]],
  { hash, untilRevision }: MergeOptions,
): Promise<DatabaseStream> {
  const lastDatabase = databases.at(-1) ?? databases[0];
  const { compactedRevision: to = 0 } = await summarizeDatabase(lastDatabase);
  const { compactedRevision: from = 0 } = await summarizeDatabase(databases[0]);
  if (databases[1] !== undefined) await assertSameOverlap(databases[0], databases[1]);
  const revisions = new ChainRevisions(databases);
  const newestRevisions = await newestRevisionByKey(revisions, { from, to });
  const isWanted = (page: Page, index: number) => {
    const revision = revisions.newRevisionAt(page, index);
    if (revision === undefined || revision > (untilRevision ?? Infinity)) return false;
    // Keep everything from the compacted revision on, including a deletion at exactly that revision. Newer etcd
    // versions keep such a deletion, and older versions ignore it.
    if (revision >= to) return true;
    const isDeletion = page.keyEnd(index) - page.keyStart(index) > revisionKeyBytes;
    return !isDeletion && (newestRevisions.get(revisions.keyAt(page, index)) ?? revision) === revision;
  };
  const smallBuckets = untilRevision === undefined ? [] : await cutBuckets(databases, revisions, untilRevision);
  const keyBucket = (): BucketContents => ({ leaves: revisions.leaves(), isWanted });
  return await writeDatabaseInTwoPasses(lastDatabase, new Map([...smallBuckets, ['key', keyBucket]]), { hash });
}

async function cutBuckets(databases: readonly Database[], revisions: ChainRevisions, untilRevision: number) {
  const [before, after] = databases.slice(-2);
  if (before === undefined || after === undefined) throw new Error('only a chain with an increment can be cut');
  // The manifests rule this out, unless they are wrong about the files.
  const firstRevision = Math.max(
    (await summarizeDatabase(before)).revision,
    (await summarizeDatabase(after)).compactedRevision ?? 0,
  );
  if (untilRevision < firstRevision) throw otherHistoryFailure();
  return await bucketsAtCut({ before, after }, async (listener) => {
    for await (const pages of revisions.leaves()) {
      for (const page of pages) {
        for (let index = 0; index < page.count; index += 1) {
          const revision = revisions.newRevisionAt(page, index);
          if (revision === undefined) continue;
          if (revision > untilRevision) return;
          listener(revision, revisions.leaseAt(page, index), () => revisions.keyAt(page, index));
        }
      }
    }
  });
}

/** For each key written after `from`, its last revision up to `to`, which is what etcd's compaction keeps. */
async function newestRevisionByKey(
  revisions: ChainRevisions,
  { from, to }: { readonly from: number; readonly to: number },
): Promise<ReadonlyMap<string, number>> {
  const newestRevisions = new Map<string, number>();
  for await (const pages of revisions.leaves(from + 1)) {
    for (const page of pages) {
      for (let index = 0; index < page.count; index += 1) {
        const revision = revisions.newRevisionAt(page, index) ?? 0;
        if (revision > to) return newestRevisions;
        if (revision > 0) newestRevisions.set(revisions.keyAt(page, index), revision);
      }
    }
  }
  return newestRevisions;
}

/**
 * Reads the revisions of a chain's databases in order. Each database contributes only the revisions that the earlier
 * databases lack.
 */
class ChainRevisions {
  readonly #databases: readonly Database[];
  readonly #parser = new KeyValueParser();
  /** The last revision of the databases that have already been read. */
  #lastRevision = 0;

  constructor(databases: readonly Database[]) {
    this.#databases = databases;
  }

  /**
   * @param from the first revision needed; pages may also hold earlier ones.
   * @throws {Failure} `increment-of-another-history`.
   */
  async *leaves(from = 0): AsyncGenerator<readonly Page[], void, undefined> {
    this.#lastRevision = from - 1;
    let previousRecord: { readonly key: Buffer; readonly value: Buffer } | undefined;
    for (const { pages, bucket } of await this.#buckets()) {
      if (previousRecord !== undefined) await assertContinues(bucket, previousRecord);
      yield* scanLeaves(pages, bucket, { from: revisionKey(this.#lastRevision + 1) });
      const lastLeaf = await bucket.last();
      if (lastLeaf !== undefined) {
        previousRecord = { key: lastLeaf.page.key(lastLeaf.first), value: lastLeaf.page.value(lastLeaf.first) };
      }
      this.#lastRevision = Math.max(
        this.#lastRevision,
        previousRecord === undefined ? 0 : mainRevision(previousRecord.key, 0, previousRecord.key.length),
      );
    }
  }

  /**
   * The revision of an element on the last yielded page. Undefined if an earlier database already supplied that
   * revision.
   */
  newRevisionAt(page: Page, index: number): number | undefined {
    const revision = mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index));
    if (revision < 0) throw page.damageAt(index, 'its key is not a revision');
    return revision > this.#lastRevision ? revision : undefined;
  }

  keyAt(page: Page, index: number): string {
    const record = this.#recordAt(page, index);
    return page.bytes.toString('latin1', record.keyStart, record.keyEnd);
  }

  leaseAt(page: Page, index: number): string | undefined {
    return this.#recordAt(page, index).lease(page.bytes);
  }

  #recordAt(page: Page, index: number): KeyValueParser {
    if (this.#parser.parse(page.bytes, page.keyEnd(index), page.valueEnd(index))) return this.#parser;
    throw page.damageAt(index, 'its value is not a KeyValue');
  }

  async #buckets() {
    const keyBuckets = await Promise.all(
      this.#databases.map(async (link) => ({ link, bucket: await link.bucket('key') })),
    );
    return keyBuckets.flatMap(({ link: { pages }, bucket }) => (bucket === undefined ? [] : [{ pages, bucket }]));
  }
}

/**
 * Checks that an increment that overlaps the previous backup contains that backup's last record. If it doesn't, etcd
 * was restored in between and reused those revisions.
 */
async function assertContinues(
  bucket: Bucket,
  previousRecord: { readonly key: Buffer; readonly value: Buffer },
): Promise<void> {
  for await (const { page, first: firstIndex } of bucket.leaves()) {
    if (
      Buffer.compare(page.key(firstIndex), previousRecord.key) > 0 ||
      (await bucket.get(previousRecord.key))?.equals(previousRecord.value)
    ) {
      return;
    }
    throw otherHistoryFailure();
  }
}

/**
 * Checks that a snapshot and an increment agree on the revisions that both contain. Comparing only the last record
 * isn't enough, because two histories can end in the same record.
 */
async function assertSameOverlap(fullSnapshot: Database, increment: Database): Promise<void> {
  const summary = await summarizeDatabase(fullSnapshot);
  for await (const { page, first: firstIndex } of (await increment.bucket('key'))?.leaves() ?? []) {
    const from = mainRevision(page.bytes, page.keyStart(firstIndex), page.keyEnd(firstIndex));
    const overlap = { from, revision: summary.revision, compacted: effectiveCompactRevision(summary) };
    const [snapshotFingerprint, incrementFingerprint] = [
      await computeHistoryFingerprint(fullSnapshot, overlap),
      await computeHistoryFingerprint(increment, overlap),
    ];
    if (compareFingerprints(snapshotFingerprint, incrementFingerprint) === 'different') throw otherHistoryFailure();
    return;
  }
}

function otherHistoryFailure(): Failure {
  return new Failure({
    reason: 'increment-of-another-history',
    what: 'an incremental backup does not match the snapshot before it',
    why: 'they have different writes at the same revision: etcd was restored between them',
    next: advise`use an earlier snapshot, or a later full one: $ kubectl etcd snapshot list STORE`,
  });
}
