/**
 * Copies a snapshot without its history and free pages. The copy is only for a restore that bumps the revision: its
 * compacted revision is still the original's, so etcd would otherwise answer reads of old revisions wrongly.
 */
import { open, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { crc32 } from 'node:zlib';
import type { Database } from '../data/bbolt/database.ts';
import { scanLeaves } from '../data/bbolt/scan.ts';
import { writeDatabase } from '../data/bbolt/write-database.ts';
import { SnapshotHasher } from '../data/database/checksum.ts';
import { openDatabase } from '../data/database/open-database.ts';
import { revisionKeyBytes } from '../data/database/revision.ts';
import { asFailure } from '../base/errors/failure.ts';
import { hasFreeSpace } from '../base/files/free-space.ts';
import { SequentialFileWriter } from '../base/files/sequential-file-writer.ts';
import { openFile, type RandomAccessSource } from '../base/files/source.ts';
import type { ScannedRevision } from '../data/keyspace/newest-first.ts';
import { readFileWithReusedBuffer } from '../base/protocol/block-buffers.ts';
import { examineSnapshot, type SnapshotFacts } from './examine.ts';

/** The facts in which a compact copy differs from its original. */
export type CompactCopyFacts = Required<Pick<SnapshotFacts, 'sizeBytes' | 'sha256' | 'withoutChecksum'>>;

export interface CompactionOptions {
  /** The snapshot that was examined. */
  readonly source: RandomAccessSource;
  readonly original: Pick<SnapshotFacts, 'revision' | 'liveKeys'>;
  /** The copy. It must not exist yet. */
  readonly file: string;
  readonly signal: AbortSignal;
}

/** Below this size, compacting would save about a second at most. */
const minSnapshotBytes = 64 * 1024 ** 2;
/** Above this share, writing and checking the copy would take about as long as it saves. */
const maxKeptShare = 0.6;
/** Enough for about 100,000 keys. */
const defaultMaxKeyBytes = 12 * 1024 ** 2;
/** The memory that a string in a Set needs besides its characters. */
const keyOverheadBytes = 48;

/** Chooses the revisions to keep while a snapshot is examined, and can then write a copy with only those. */
export class SnapshotCompactor {
  /**
   * Keys whose older revisions can go. `isLive` can't decide that: it compares hashes, and a collision would lose a key.
   * Keys that don't fit in here keep their history, which etcd then compacts.
   */
  readonly #supersededKeys = new Set<string>();
  #freeKeyBytes: number;
  /** One bit for each revision, newest first. */
  #keptBits = Buffer.alloc(1);
  #revisionCount = 0;
  #keptBytes = 0;
  #liveChecksum = 0;

  constructor(maxKeyBytes = defaultMaxKeyBytes) {
    this.#freeKeyBytes = maxKeyBytes;
  }

  /** Whether a copy would save more time than it takes. Call this once all revisions have been added. */
  isWorthwhile({ sizeBytes }: Pick<SnapshotFacts, 'sizeBytes'>): boolean {
    return sizeBytes >= minSnapshotBytes && this.#keptBytes <= maxKeptShare * sizeBytes;
  }

  /** Call this with every revision, newest first. */
  add(revision: ScannedRevision): void {
    const position = this.#revisionCount++;
    this.#liveChecksum = updateLiveChecksum(this.#liveChecksum, revision);
    // Keep the last revision even if it is a deletion, because the bump is added to it.
    if (this.#canDrop(revision) && position > 0) return;
    const offset = position >>> 3;
    if (offset >= this.#keptBits.length) this.#keptBits = Buffer.concat([this.#keptBits], 2 * offset);
    this.#keptBits[offset] = (this.#keptBits[offset] ?? 0) | (1 << (position & 7));
    this.#keptBytes += revision.page.valueEnd(revision.index) - revision.page.keyStart(revision.index);
  }

  #canDrop({ page, index, record }: ScannedRevision): boolean {
    const key = page.bytes.toString('latin1', record.keyStart, record.keyEnd);
    if (this.#supersededKeys.has(key)) return true;
    const isDeletion = page.keyEnd(index) - page.keyStart(index) !== revisionKeyBytes;
    const mayHaveHistory = isDeletion || record.modRevision !== record.createRevision;
    if (!mayHaveHistory || this.#freeKeyBytes <= 0) return false;
    this.#supersededKeys.add(key);
    this.#freeKeyBytes -= key.length + keyOverheadBytes;
    return isDeletion;
  }

  /**
   * Like `writeCopy`, but leaves the disk's reserve alone, because an etcd may need the same disk.
   * @throws {Failure} `restore-failed`, after deleting the copy; the errors of reading the snapshot.
   */
  async compact(options: CompactionOptions): Promise<CompactCopyFacts> {
    const folder = dirname(options.file);
    try {
      if (!(await hasFreeSpace(folder, 2 * this.#keptBytes))) throw new Error(`${folder} is low on space`);
      return await this.writeCopy(options);
    } catch (error) {
      await rm(options.file, { force: true });
      options.signal.throwIfAborted();
      throw asFailure(error, {
        reason: 'restore-failed',
        what: 'cannot compact the snapshot',
        next: 'run the command again',
      });
    }
  }

  /**
   * Writes and syncs the copy, reads it back, checks every page, and compares its live records with the original's.
   * The same snapshot always gives the same bytes.
   * @throws if the original has changed, the file can't be written, or the copy differs.
   */
  async writeCopy({ source, original, file, signal }: CompactionOptions): Promise<CompactCopyFacts> {
    const hashes = await this.#writeFile(await openDatabase(source), file, signal);
    await source.assertUnchanged();
    await using copy = await openFile(file);
    let checksum = 0;
    const { revision, liveKeys, sizeBytes, sha256, withoutChecksum } = await examineSnapshot({
      source: copy,
      title: 'the copy',
      hashes,
      onRevision: (scanned) => (checksum = updateLiveChecksum(checksum, scanned)),
      signal,
    });
    if (revision !== original.revision || liveKeys !== original.liveKeys || checksum !== this.#liveChecksum) {
      throw new Error("the copy's data differs from the snapshot's");
    }
    return { sizeBytes, sha256, withoutChecksum };
  }

  async #writeFile(database: Database, file: string, signal: AbortSignal) {
    let position = this.#revisionCount;
    const isNextKept = () => {
      signal.throwIfAborted();
      position -= 1;
      return ((this.#keptBits[position >>> 3] ?? 0) & (1 << (position & 7))) !== 0;
    };
    const buckets = await Array.fromAsync(database.buckets(), (bucket) => ({
      name: bucket.name,
      leaves: scanLeaves(database.pages, bucket),
      isWanted: bucket.name === 'key' ? isNextKept : undefined,
    }));
    const { pageBytes } = database.meta;
    await using handle = await open(file, 'wx', 0o600);
    const writer = new SequentialFileWriter(handle);
    // Leave room for the two meta pages, which are known only at the end.
    await writer.write(Buffer.alloc(2 * pageBytes));
    const blocks = writeDatabase(buckets, pageBytes);
    let block = await blocks.next();
    // Fill the next block while another thread writes this one.
    while (block.done !== true) [block] = await Promise.all([blocks.next(), writer.write(block.value)]);
    await handle.write(block.value, 0, block.value.length, 0);
    const { trailer, hashes } = await computeChecksums(file, signal);
    await writer.write(trailer);
    await writer.sync();
    return hashes;
  }
}

/** Covers each live record's key, value, revisions, version and lease. */
function updateLiveChecksum(checksum: number, { page, index, isLive }: ScannedRevision): number {
  return isLive ? crc32(page.bytes.subarray(page.keyStart(index), page.valueEnd(index)), checksum) : checksum;
}

/** @returns etcd's checksum of a database, and the hashes that the file has once it ends in that checksum. */
async function computeChecksums(file: string, signal: AbortSignal) {
  const hasher = new SnapshotHasher();
  for await (const chunk of readFileWithReusedBuffer(file)) {
    signal.throwIfAborted();
    hasher.update(chunk);
  }
  const trailer = Buffer.from(hasher.finish().sha256, 'hex');
  hasher.update(trailer);
  return { trailer, hashes: hasher.finish() };
}
