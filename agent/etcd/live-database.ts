import { inMemory, type RandomAccess } from '../../core/files/source.ts';
import { trailerBytes, type SnapshotHash } from '../../core/snapshot/file/checksum.ts';
import { HeldDatabase } from './held-database.ts';
import type { MemberEndpoint } from './member-client.ts';
import { streamSnapshot } from './snapshot-stream.ts';

/** What is hardly larger than what etcd sends before it is held back is read whole. */
const smallBytes = 16 * 1024 * 1024;

/** A member's database at one moment, to be read anywhere in it. */
export interface LiveDatabase extends AsyncDisposable {
  /** What was read is only the database's where `assertUnchanged` says so afterwards. */
  source(): RandomAccess;
  /** The whole, and its sha256; @param hashed as HeldDatabase takes it. */
  bytes(signal: AbortSignal, hashed?: SnapshotHash): AsyncIterable<Buffer>;
}

/** @returns undefined where its file cannot be had, and it is large: then use `streamSnapshot`. @throws {Failure} `snapshot-interrupted`. */
export async function openLive(
  own: MemberEndpoint,
  sizeBytes: number,
  signal: AbortSignal,
): Promise<LiveDatabase | undefined> {
  const held = await HeldDatabase.of(own, signal);
  if (held !== undefined || sizeBytes > smallBytes) return held;
  const pieces: Buffer[] = [];
  for await (const piece of streamSnapshot(own, signal)) pieces.push(Buffer.from(piece));
  const all = Buffer.concat(pieces);
  return {
    source: () => inMemory("the member's database", all.subarray(0, -trailerBytes)),
    async *bytes() {
      yield await Promise.resolve(all);
    },
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}
