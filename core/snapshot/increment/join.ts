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
import { advise, Failure } from '../../failure.ts';
import { openFile, type RandomAccessSource } from '../../files/source.ts';
import { effectiveCompactRevision, compareFingerprints, computeHistoryFingerprint } from './fingerprint.ts';
import { incrementalHeaderSizeBytes, writeDatabaseInTwoPasses, type DatabaseStream } from './increment.ts';

/**
 * Opens unsealed files as one snapshot; dispose of it after reading.
 * @param files the snapshot, then its increments in order.
 * @param hash see `writeDatabaseInTwoPasses`.
 * @throws {Failure} `not-a-database`, `snapshot-damaged`, `increment-of-another-history`.
 */
export async function mergeSnapshotAndIncrementals(
  files: readonly [string, ...string[]],
  hash?: SnapshotHasher,
): Promise<DatabaseStream & AsyncDisposable> {
  await using opened = new AsyncDisposableStack();
  const [first, ...more] = files;
  const links: [Database, ...Database[]] = [await openDatabase(opened.use(await openFile(first)))];
  for (const file of more) links.push(await openDatabase(skipIncrementalHeader(opened.use(await openFile(file)))));
  const joined = await joinLinks(links, hash);
  const kept = opened.move();
  return { ...joined, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}

/** The database that follows an increment's header. */
export function skipIncrementalHeader(source: RandomAccessSource): RandomAccessSource {
  return {
    name: source.name,
    sizeBytes: source.sizeBytes - incrementalHeaderSizeBytes,
    read: (offset, lengthBytes, into) => source.read(offset + incrementalHeaderSizeBytes, lengthBytes, into),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => source[Symbol.asyncDispose](),
  };
}

/**
 * Joins the links, omitting the revisions that etcd had compacted by the time of the last link. The result is therefore
 * the same size as the member's database was. Keeps in memory the keys that changed since the full snapshot's compacted
 * revision.
 */
async function joinLinks(
  links: readonly [Database, ...Database[]],
  hash: SnapshotHasher | undefined,
): Promise<DatabaseStream> {
  const last = links.at(-1) ?? links[0];
  const { compactedRevision: to = 0 } = await summarizeDatabase(last);
  const { compactedRevision: from = 0 } = await summarizeDatabase(links[0]);
  if (links[1] !== undefined) await assertSameOverlap(links[0], links[1]);
  const revisions = new Revisions(links);
  const newest = await newestOfEach(revisions, { from, to });
  const isWanted = (page: Page, index: number) => {
    const revision = revisions.newAt(page, index);
    if (revision === undefined) return false;
    // Newer etcd versions keep a deletion at exactly the compacted revision, and older ones ignore it.
    if (revision >= to) return true;
    const isDeletion = page.keyEnd(index) - page.keyStart(index) > revisionKeyBytes;
    return !isDeletion && (newest.get(revisions.keyAt(page, index)) ?? revision) === revision;
  };
  return await writeDatabaseInTwoPasses(last, () => ({ leaves: revisions.leaves(), isWanted }), { hash });
}

/** For each key written after `from`, its last revision up to `to`, which is what etcd's compaction keeps. */
async function newestOfEach(
  revisions: Revisions,
  { from, to }: { readonly from: number; readonly to: number },
): Promise<ReadonlyMap<string, number>> {
  const newest = new Map<string, number>();
  for await (const pages of revisions.leaves(from + 1))
    for (const page of pages)
      for (let index = 0; index < page.count; index += 1) {
        const revision = revisions.newAt(page, index) ?? 0;
        if (revision > to) return newest;
        if (revision > 0) newest.set(revisions.keyAt(page, index), revision);
      }
  return newest;
}

/** The revisions of all links in order. Each link contributes only those that the earlier links lack. */
class Revisions {
  readonly #links: readonly Database[];
  readonly #record = new KeyValueParser();
  /** The last revision of the links before the current one. */
  #reached = 0;

  constructor(links: readonly Database[]) {
    this.#links = links;
  }

  /**
   * @param from the first revision needed; pages may also hold earlier ones.
   * @throws {Failure} `increment-of-another-history`.
   */
  async *leaves(from = 0): AsyncGenerator<readonly Page[], void, undefined> {
    this.#reached = from - 1;
    let before: { readonly key: Buffer; readonly value: Buffer } | undefined;
    for (const { pages, bucket } of await this.#buckets()) {
      if (before !== undefined) await assertContinues(bucket, before);
      yield* scanLeaves(pages, bucket, { from: revisionKey(this.#reached + 1) });
      const last = await bucket.last();
      if (last !== undefined) before = { key: last.page.key(last.first), value: last.page.value(last.first) };
      this.#reached = Math.max(
        this.#reached,
        before === undefined ? 0 : mainRevision(before.key, 0, before.key.length),
      );
    }
  }

  /** The revision of an element on the last yielded page; undefined if an earlier link already had it. */
  newAt(page: Page, index: number): number | undefined {
    const revision = mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index));
    if (revision < 0) throw page.damageAt(index, 'its key is not a revision');
    return revision > this.#reached ? revision : undefined;
  }

  keyAt(page: Page, index: number): string {
    const record = this.#record;
    if (!record.parse(page.bytes, page.keyEnd(index), page.valueEnd(index)))
      throw page.damageAt(index, 'its value is not a KeyValue');
    return page.bytes.toString('latin1', record.keyStart, record.keyEnd);
  }

  async #buckets() {
    const found = await Promise.all(this.#links.map(async (link) => ({ link, bucket: await link.bucket('key') })));
    return found.flatMap(({ link: { pages }, bucket }) => (bucket === undefined ? [] : [{ pages, bucket }]));
  }
}

/**
 * An increment that overlaps the previous link must contain that link's last record. Otherwise etcd was restored in
 * between and reused those revisions.
 */
async function assertContinues(
  bucket: Bucket,
  before: { readonly key: Buffer; readonly value: Buffer },
): Promise<void> {
  for await (const { page, first } of bucket.leaves()) {
    if (Buffer.compare(page.key(first), before.key) > 0 || (await bucket.get(before.key))?.equals(before.value)) return;
    throw ofAnotherHistory();
  }
}

/** Two histories can end in the same record, so also compare the earlier revisions that both links have. */
async function assertSameOverlap(whole: Database, increment: Database): Promise<void> {
  const summary = await summarizeDatabase(whole);
  for await (const { page, first } of (await increment.bucket('key'))?.leaves() ?? []) {
    const from = mainRevision(page.bytes, page.keyStart(first), page.keyEnd(first));
    const overlap = { from, revision: summary.revision, compacted: effectiveCompactRevision(summary) };
    const [own, theirs] = [
      await computeHistoryFingerprint(whole, overlap),
      await computeHistoryFingerprint(increment, overlap),
    ];
    if (compareFingerprints(own, theirs) === 'different') throw ofAnotherHistory();
    return;
  }
}

function ofAnotherHistory(): Failure {
  return new Failure({
    reason: 'increment-of-another-history',
    what: 'an incremental backup does not match the snapshot before it',
    why: 'they have different writes at the same revision: etcd was restored between them',
    next: advise`use an earlier snapshot, or a later full one: $ kubectl etcd snapshot list STORE`,
  });
}
