/** What has changed in an etcd database since an earlier backup: DESIGN.md says why that is complete. */
import { createHash } from 'node:crypto';
import type { Bucket } from '../../bbolt/bucket.ts';
import type { Database } from '../../bbolt/database.ts';
import type { Page } from '../../bbolt/page.ts';
import { scanLeaves } from '../../bbolt/scan.ts';
import { writeDatabase, type NewBucket } from '../../bbolt/write-database.ts';
import { trailerBytes } from '../file/checksum.ts';
import { RecordCheck } from '../file/record-check.ts';
import { mainRevision, plainBytes, revisionKey } from '../revision.ts';

/** What an increment begins with: neither etcd nor an earlier version may take it for a whole database. */
const heading = Buffer.alloc(512, ' ');
heading.write(
  'kubectl-etcd increment: what changed in etcd since the backup that its manifest names. It cannot be restored alone.\n',
);
export const incrementHeadBytes = heading.length;

export interface WrittenDatabase {
  readonly sizeBytes: number;
  /** With the sha256 of all before it at the end, as etcd's snapshots. To be read once, while what it is made of stays as it is. */
  readonly bytes: AsyncIterable<Buffer>;
}

/**
 * What is new in a database, as it is stored: its last revisions, and the small buckets whole.
 * @param since the last revision that is already saved.
 * @throws {Damage} if one of these pages or records is damaged: it would spoil every later restore of the chain.
 */
export async function readIncrement(database: Database, since: number): Promise<WrittenDatabase> {
  const from = revisionKey(since + 1);
  const records = new RecordCheck();
  for await (const bucket of database.buckets())
    for await (const leaves of scanLeaves(database.pages, bucket, bucket.name === 'key' ? { from } : {}))
      for (const page of leaves) records.page(bucket, page);
  const isWanted = (page: Page, index: number) =>
    mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index)) > since;
  const newIn = (bucket: Bucket) => ({ leaves: scanLeaves(database.pages, bucket, { from }), isWanted });
  return await writeTwice(database, newIn, heading);
}

/**
 * Writes a database twice, the first time to nowhere: what stands at its beginning is known only at its end.
 * @param newest has every bucket as it is to be, but for the revisions. @param revisions what is to be there instead of its own. @param head comes before all.
 */
export async function writeTwice(
  newest: Database,
  revisions: (bucket: Bucket) => Omit<NewBucket, 'name'>,
  head = Buffer.alloc(0),
): Promise<WrittenDatabase> {
  async function* buckets(): AsyncGenerator<NewBucket, void, undefined> {
    for await (const bucket of newest.buckets()) {
      const { name } = bucket;
      yield { name, ...(name === 'key' ? revisions(bucket) : { leaves: scanLeaves(newest.pages, bucket) }) };
    }
  }
  const write = () => writeDatabase(buckets(), newest.meta.pageBytes);
  const measuring = write();
  let step = await measuring.next();
  let sizeBytes = head.length + trailerBytes;
  for (; step.done !== true; step = await measuring.next()) sizeBytes += step.value.length;
  const beginning = Buffer.concat([head, step.value]);
  async function* bytes(): AsyncGenerator<Buffer, void, undefined> {
    const hash = createHash('sha256').update(beginning);
    yield beginning;
    for await (const piece of write()) {
      hash.update(piece);
      yield piece;
    }
    yield hash.digest();
  }
  return { sizeBytes: sizeBytes + step.value.length, bytes: bytes() };
}

/**
 * What tells that a database still has the history of a backup: some bits of the hash of the last value that was written at its revision. A deletion may have been
 * compacted away by then; where there was nothing else, undefined.
 */
export async function lastRecordAt(database: Database, revision: number): Promise<string | undefined> {
  let last: Buffer | undefined;
  const bucket = await database.bucket('key');
  search: for await (const { page, first } of bucket?.leaves(revisionKey(revision)) ?? [])
    for (let index = first; index < page.count; index += 1) {
      if (mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index)) !== revision) break search;
      if (page.keyEnd(index) - page.keyStart(index) === plainBytes) last = page.value(index);
    }
  return last && createHash('sha256').update(last).digest('hex').slice(0, 4);
}
