import { checksumTrailerBytes, type SnapshotHasher } from '../../core/database/checksum.ts';
import { inMemorySource, type RandomAccessSource } from '../../core/files/source.ts';
import { PinnedDatabaseReader, smallestPinnedBytes } from './held-database.ts';
import type { MemberEndpoint } from './member-client.ts';
import { streamSnapshot } from './snapshot-stream.ts';

/**
 * A database up to this size is read into memory if we can't hold a transaction on its file. The limit is only a little
 * more than etcd sends before its Snapshot stream stalls (see HeldDatabase).
 */
const smallBytes = 16 * 1024 * 1024;

/** Random access to a member's database at one point in time. */
export interface LiveDatabase extends AsyncDisposable {
  /** The data read is valid only if `assertUnchanged` succeeds afterwards. */
  source(): RandomAccessSource;
  /** Yields the whole database and its sha256. @param hashed see HeldDatabase.bytes. */
  bytes(signal: AbortSignal, hashed?: SnapshotHasher): AsyncIterable<Buffer>;
}

/**
 * @returns undefined if the database is large and its file can't be used: then use `streamSnapshot`.
 * @throws {Failure} `snapshot-interrupted`.
 */
export async function openLiveDatabase(
  own: MemberEndpoint,
  sizeBytes: number,
  signal: AbortSignal,
): Promise<LiveDatabase | undefined> {
  const held = sizeBytes < smallestPinnedBytes ? undefined : await PinnedDatabaseReader.of(own, signal);
  if (held !== undefined || sizeBytes > smallBytes) return held;
  const pieces: Buffer[] = [];
  for await (const piece of streamSnapshot(own, signal)) pieces.push(Buffer.from(piece));
  const all = Buffer.concat(pieces);
  return {
    source: () => inMemorySource("the member's database", all.subarray(0, -checksumTrailerBytes)),
    async *bytes() {
      yield await Promise.resolve(all);
    },
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}
