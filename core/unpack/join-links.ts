import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Database } from '../bbolt/database.ts';
import { snapshotModifiedFailure } from '../database/member-damaged.ts';
import { SnapshotHasher } from '../database/checksum.ts';
import { openDatabase } from '../database/open-database.ts';
import { inMemorySource, openFile } from '../files/source.ts';
import { decryptAndDecompress, type DecryptionKeys, type FileKey } from '../seal/unseal.ts';
import { skipIncrementalHeader, mergeSnapshotAndIncrementals } from '../snapshot/increment/join.ts';
import type { SnapshotManifest, NamedBackup } from '../snapshot/manifest.ts';
import { chainReadFailure } from './unreadable-link.ts';

/** The least that is needed to fetch and check a link. */
interface WantedLink {
  readonly name: string;
  readonly manifest: Pick<SnapshotManifest, 'sha256' | 'sizeBytes' | 'stored'>;
  /** Used instead of the identities. */
  readonly key?: FileKey | undefined;
}

/**
 * How many files to fetch in parallel. Increments are small, so the latency of a remote store (tenths of a second each)
 * dominates.
 */
export const maxParallelFetches = 8;

/**
 * Joins a full snapshot and its increments into the snapshot that etcd would have produced at the last increment. First
 * downloads every link to a temporary file in `folder`, which needs room for a whole database.
 * @param links the chain, as returned by `BackupChains`.
 * @throws {Failure} an `UnreadableChainFileFailure`, or an error from the store or the join.
 */
export async function* mergeBackupChain<Each extends WantedLink>(
  links: readonly Each[],
  how: Unsealing & {
    readonly read: (link: Each) => AsyncIterable<Buffer>;
    readonly folder: string;
    /** Receives every byte of the joined snapshot. */
    readonly hash?: SnapshotHasher;
    /** Called with the bytes fetched so far, unsealed. */
    readonly onFetched: (doneBytes: number) => void;
  },
): AsyncGenerator<Buffer, void, undefined> {
  const files = links.map((_, index) => join(how.folder, `link-${index}`));
  await using undo = new AsyncDisposableStack();
  undo.defer(async () => {
    for (const file of files) await rm(file, { force: true });
  });
  let doneBytes = 0;
  const stop = new AbortController();
  const signal = AbortSignal.any([how.signal, stop.signal]);
  const waiting = links.entries();
  const fetchNext = async () => {
    for (const [index, link] of waiting)
      await fetchPlain(link, how.read(link), {
        file: files[index] ?? '',
        identities: how.identities,
        signal,
        onBytes: (bytes) => how.onFetched((doneBytes += bytes)),
      }).catch((thrown: unknown) => {
        throw chainReadFailure(link.name, thrown);
      });
  };
  const fetching = Array.from({ length: maxParallelFetches }, async () => {
    await fetchNext().catch((thrown: unknown) => {
      stop.abort(thrown);
      throw thrown;
    });
  });
  // Wait for all writers before the files are deleted.
  await Promise.allSettled(fetching);
  await Promise.all(fetching);
  const [first = '', ...increments] = files;
  await using joined = await mergeSnapshotAndIncrementals([first, ...increments], how.hash);
  for await (const piece of joined.bytes) {
    how.signal.throwIfAborted();
    yield piece;
  }
}

/**
 * Fetches one snapshot or increment, checks it against its manifest, and opens it.
 * @param to.file where it is kept while it is open; without one it is kept in memory.
 */
export async function openDecodedChainFile(
  link: NamedBackup,
  stored: AsyncIterable<Buffer>,
  { file, ...how }: Unsealing & { readonly file: string | undefined },
): Promise<AsyncDisposable & { readonly database: Database }> {
  await using undo = new AsyncDisposableStack();
  if (file !== undefined) await fetchPlain(link, stored, { ...how, file, onBytes: () => undefined });
  const source = undo.use(
    file === undefined ? inMemorySource(link.name, await wholeOf(link, stored, how)) : await openFile(file),
  );
  const database = await openDatabase(link.manifest.increment === undefined ? source : skipIncrementalHeader(source));
  const kept = undo.move();
  return { database, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}

export interface Unsealing {
  readonly identities: DecryptionKeys;
  readonly signal: AbortSignal;
}

/** Checks only the hash of the stored bytes: it is signed too, and there are several times fewer of them. */
async function wholeOf(
  { name, manifest }: NamedBackup,
  stored: AsyncIterable<Buffer>,
  how: Unsealing,
): Promise<Buffer> {
  const [whole, unsealed] = [Buffer.allocUnsafe(manifest.sizeBytes), decryptAndDecompress(stored, how)];
  let filledBytes = 0;
  for await (const piece of unsealed.bytes) {
    how.signal.throwIfAborted();
    filledBytes += piece.copy(whole, filledBytes);
  }
  if (unsealed.stored().sha256 !== (manifest.stored ?? manifest).sha256)
    throw snapshotModifiedFailure(name, 'its content does not match its manifest');
  return whole.subarray(0, filledBytes);
}

async function fetchPlain(
  link: WantedLink,
  stored: AsyncIterable<Buffer>,
  to: Unsealing & { readonly file: string; readonly onBytes: (bytes: number) => void },
): Promise<void> {
  await using handle = await open(to.file, 'wx', 0o600);
  // Not synced: the file is temporary, and is often deleted before the kernel has written it to disk.
  for await (const piece of decodeAndVerifyBackup(link, stored, to)) {
    await handle.appendFile(piece);
    to.onBytes(piece.length);
  }
}

/** Unseals a file and checks its hash at the end. Don't trust the bytes until the stream ends without an error. */
export async function* decodeAndVerifyBackup(
  { name, manifest, key }: WantedLink,
  stored: AsyncIterable<Buffer>,
  how: Unsealing,
  hash = new SnapshotHasher(),
): AsyncGenerator<Buffer, void, undefined> {
  const unsealed = decryptAndDecompress(stored, { identities: key ?? how.identities });
  for await (const piece of unsealed.bytes) {
    how.signal.throwIfAborted();
    hash.update(piece);
    // A replaced file could unpack to any size, and fill the disk.
    if (hash.sizeBytes > manifest.sizeBytes) break;
    yield piece;
  }
  if (hash.finish().sha256 !== manifest.sha256)
    throw snapshotModifiedFailure(name, 'its unpacked content does not match its manifest');
  if (manifest.stored !== undefined && unsealed.stored().sha256 !== manifest.stored.sha256)
    throw snapshotModifiedFailure(name, 'its content differs from what was stored');
}
