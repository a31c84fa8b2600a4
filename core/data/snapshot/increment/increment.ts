/**
 * An increment holds the changes to an etcd database since an earlier backup. DESIGN.md explains why none are missed.
 */
import type { Bucket } from '../../bbolt/bucket.ts';
import type { Database } from '../../bbolt/database.ts';
import type { Page } from '../../bbolt/page.ts';
import { scanLeaves } from '../../bbolt/scan.ts';
import { writeDatabase, type BucketToWrite } from '../../bbolt/write-database.ts';
import { SnapshotHasher, checksumTrailerBytes } from '../../database/checksum.ts';
import { BucketRecordValidator } from '../../database/record-check.ts';
import { mainRevision, revisionKey } from '../../database/revision.ts';
import { KeyIndex } from './key-index.ts';

/**
 * An increment's header. It keeps etcd and older versions of this program from mistaking the file for a full database.
 */
const incrementHeader = Buffer.alloc(512, ' ');
incrementHeader.write(
  'kubectl-etcd increment: what changed in etcd since the backup that its manifest names. It cannot be restored alone.\n',
);
export const incrementalHeaderSizeBytes = incrementHeader.length;

export type BucketContents = Omit<BucketToWrite, 'name'>;

export interface DatabaseStream {
  readonly sizeBytes: number;
  /**
   * The file's content, which ends with a sha256 trailer like etcd's snapshots. It can be read only once, and the
   * sources must not change meanwhile. Each chunk stays valid until two more have been requested.
   */
  readonly bytes: AsyncIterable<Buffer>;
}

/**
 * Builds an increment from a database. It contains the revisions after `lastSavedRevision` exactly as stored, plus
 * complete copies of the small buckets.
 * @param lastSavedRevision the last revision that an earlier backup holds.
 * @throws {CorruptionError} if any included page or record is damaged, since that would break every later restore of
 * the chain.
 */
export async function createIncrementalBackupStream(
  database: Database,
  lastSavedRevision: number,
): Promise<DatabaseStream & { readonly keyIndex: Uint8Array }> {
  const from = revisionKey(lastSavedRevision + 1);
  const keyIndex = new KeyIndex();
  const validator = new BucketRecordValidator({
    onRevision: (bytes, { keyStart, keyEnd }, isDeletion) =>
      keyIndex.add(bytes.toString('latin1', keyStart, keyEnd), isDeletion),
  });
  for await (const bucket of database.buckets()) {
    for await (const leaves of scanLeaves(database.pages, bucket, bucket.name === 'key' ? { from } : {})) {
      for (const page of leaves) validator.checkPage(bucket, page);
    }
  }
  const isWanted = (page: Page, index: number) =>
    mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index)) > lastSavedRevision;
  const newRevisionsIn = (bucket: Bucket) => ({ leaves: scanLeaves(database.pages, bucket, { from }), isWanted });
  return {
    ...(await writeDatabaseInTwoPasses(database, new Map([['key', newRevisionsIn]]), { head: incrementHeader })),
    keyIndex: keyIndex.toBytes(),
  };
}

/**
 * Writes a database in two passes and discards the first pass's output, because the meta pages come first but are known
 * only at the end.
 * @param newestDatabase provides the list of buckets, and those that aren't replaced.
 * @param replacements provide the contents of some buckets, by name. Each is called once for each pass.
 * @param options.head is written before the database.
 * @param options.hash is updated with every byte, so that the reader needn't hash the output again.
 */
export async function writeDatabaseInTwoPasses(
  newestDatabase: Database,
  replacements: ReadonlyMap<string, (bucket: Bucket) => BucketContents>,
  {
    head = Buffer.alloc(0),
    hash = new SnapshotHasher(),
  }: { readonly head?: Buffer; readonly hash?: SnapshotHasher | undefined },
): Promise<DatabaseStream> {
  async function* buckets(): AsyncGenerator<BucketToWrite, void, undefined> {
    for await (const bucket of newestDatabase.buckets()) {
      const { name } = bucket;
      yield { name, ...(replacements.get(name)?.(bucket) ?? { leaves: scanLeaves(newestDatabase.pages, bucket) }) };
    }
  }
  const startPass = () => writeDatabase(buckets(), newestDatabase.meta.pageBytes);
  const sizingPass = startPass();
  let step = await sizingPass.next();
  let sizeBytes = head.length + checksumTrailerBytes;
  for (; step.done !== true; step = await sizingPass.next()) sizeBytes += step.value.length;
  const firstBytes = Buffer.concat([head, step.value]);
  async function* bytes(): AsyncGenerator<Buffer, void, undefined> {
    hash.update(firstBytes);
    yield firstBytes;
    for await (const chunk of startPass()) {
      hash.update(chunk);
      yield chunk;
    }
    const trailer = Buffer.from(hash.finish().sha256, 'hex');
    hash.update(trailer);
    yield trailer;
  }
  return { sizeBytes: sizeBytes + step.value.length, bytes: bytes() };
}
