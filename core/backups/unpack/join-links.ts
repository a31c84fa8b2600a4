import { open, rm, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import type { Database } from '../../data/bbolt/database.ts';
import { snapshotModifiedFailure } from '../../data/database/member-damaged.ts';
import { SnapshotHasher } from '../../data/database/checksum.ts';
import { openDatabase } from '../../data/database/open-database.ts';
import { inMemorySource, openFile, sliceOfSource, sourceOfHandle } from '../../base/files/source.ts';
import { freeAfterLastSlice } from '../../base/protocol/block-buffers.ts';
import { decryptAndDecompress, type DecryptionKeys, type FileKey } from '../seal/unseal.ts';
import {
  skipIncrementalHeader,
  mergeSnapshotAndIncrementals,
  type MergeOptions,
} from '../../data/snapshot/increment/join.ts';
import type { SnapshotManifest, NamedBackup } from '../../data/snapshot/manifest.ts';
import { chainReadFailure } from './unreadable-link.ts';

/** One file of a backup chain, with just the fields needed to fetch and verify it. */
interface ChainLink {
  readonly name: string;
  readonly manifest: Pick<SnapshotManifest, 'sha256' | 'sizeBytes' | 'stored'>;
  /** If set, the file is decrypted with this key instead of the identities. */
  readonly key?: FileKey | undefined;
}

/**
 * How many files to fetch in parallel. Increments are small, so the latency of a remote store (tenths of a second each)
 * dominates.
 */
export const maxParallelFetches = 8;

/**
 * Merges a full snapshot and its increments into the snapshot that etcd would have produced at the last increment.
 * First downloads every file of the chain to `folder`, which needs enough disk space for a whole database.
 * @param links the chain, as returned by `BackupChains`.
 * @throws {Failure} an `UnreadableChainFileFailure`, or an error from the store or the merge.
 */
export async function* mergeBackupChain<Link extends ChainLink>(
  links: readonly Link[],
  options: DecodeOptions &
    MergeOptions & {
      readonly read: (link: Link) => AsyncIterable<Buffer>;
      readonly folder: string;
      /** Called with the number of bytes fetched so far, counted after decryption and decompression. */
      readonly onFetched: (doneBytes: number) => void;
    },
): AsyncGenerator<Buffer, void, undefined> {
  // All links share one file, because creating, opening and deleting hundreds of files costs more than filling them.
  const file = join(options.folder, 'chain');
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => rm(file, { force: true }));
  const handle = cleanup.use(await open(file, 'wx+', 0o600));
  // The full snapshot goes last, so that no write leaves a gap of its size. Some file systems would fill that with zeros.
  let endBytes = links.reduce((sum, { manifest }) => sum + manifest.sizeBytes, 0);
  const slices = links.map((link) => ({ link, offsetBytes: (endBytes -= link.manifest.sizeBytes), sizeBytes: 0 }));
  let doneBytes = 0;
  const stopController = new AbortController();
  const decodeOptions = {
    identities: options.identities,
    signal: AbortSignal.any([options.signal, stopController.signal]),
  };
  const queue = slices.values();
  const fetchQueuedFiles = async () => {
    for (const slice of queue) {
      const { link, offsetBytes } = slice;
      const onBytes = (bytes: number) => options.onFetched((doneBytes += bytes));
      const plaintext = decodeAndVerifyBackup(link, options.read(link), decodeOptions);
      slice.sizeBytes = await writeAt(handle, plaintext, { offsetBytes, onBytes }).catch((error: unknown) => {
        throw chainReadFailure(link.name, error);
      });
    }
  };
  const workers = Array.from({ length: maxParallelFetches }, async () => {
    await fetchQueuedFiles().catch((error: unknown) => {
      stopController.abort(error);
      throw error;
    });
  });
  // Wait for all writers before the file is deleted.
  await Promise.allSettled(workers);
  await Promise.all(workers);
  const source = await sourceOfHandle(file, handle);
  const sources = slices.map(({ link, ...slice }) => sliceOfSource(source, { name: link.name, ...slice }));
  const mergedStream = await mergeSnapshotAndIncrementals(sources, options);
  for await (const chunk of mergedStream.bytes) {
    options.signal.throwIfAborted();
    yield chunk;
  }
}

/**
 * Fetches one snapshot or increment, checks it against its manifest, and opens it.
 * @param options.file the path to download to. If undefined, the data is kept in memory.
 */
export async function openDecodedChainFile(
  link: NamedBackup,
  storedBytes: AsyncIterable<Buffer>,
  { file, ...options }: DecodeOptions & { readonly file: string | undefined },
): Promise<AsyncDisposable & { readonly database: Database }> {
  await using cleanup = new AsyncDisposableStack();
  if (file !== undefined) {
    await using handle = await open(file, 'wx', 0o600);
    await writeAt(handle, decodeAndVerifyBackup(link, storedBytes, options), { offsetBytes: 0 });
  }
  const source = cleanup.use(
    file === undefined
      ? inMemorySource(link.name, await decodeToBuffer(link, storedBytes, options))
      : await openFile(file),
  );
  const database = await openDatabase(link.manifest.increment === undefined ? source : skipIncrementalHeader(source));
  const resources = cleanup.move();
  return { database, [Symbol.asyncDispose]: () => resources.disposeAsync() };
}

export interface DecodeOptions {
  readonly identities: DecryptionKeys;
  readonly signal: AbortSignal;
}

/**
 * Decodes a backup into memory. Verifies the hash of the stored bytes rather than the decoded ones: both hashes are
 * signed, and the stored data is several times smaller.
 */
async function decodeToBuffer(
  { name, manifest }: NamedBackup,
  storedBytes: AsyncIterable<Buffer>,
  options: DecodeOptions,
): Promise<Buffer> {
  const [buffer, decodedStream] = [Buffer.allocUnsafe(manifest.sizeBytes), decryptAndDecompress(storedBytes, options)];
  let filledBytes = 0;
  for await (const chunk of decodedStream.bytes) {
    options.signal.throwIfAborted();
    filledBytes += chunk.copy(buffer, filledBytes);
  }
  if (decodedStream.stored().sha256 !== (manifest.stored ?? manifest).sha256) {
    throw snapshotModifiedFailure(name, 'its content does not match its manifest');
  }
  return buffer.subarray(0, filledBytes);
}

/**
 * Doesn't sync: the file is temporary, and is often deleted before the kernel has written it to disk.
 * @returns the number of bytes written.
 */
async function writeAt(
  handle: FileHandle,
  bytes: AsyncIterable<Buffer>,
  { offsetBytes, onBytes }: { readonly offsetBytes: number; readonly onBytes?: (bytes: number) => void },
): Promise<number> {
  let position = offsetBytes;
  for await (const chunk of bytes) {
    for (let done = 0; done < chunk.length;) {
      done += (await handle.write(chunk, done, chunk.length - done, position + done)).bytesWritten;
    }
    position += chunk.length;
    onBytes?.(chunk.length);
  }
  return position - offsetBytes;
}

/**
 * Decrypts and decompresses a file, and checks its hash at the end. Don't trust the bytes until the stream ends without
 * an error. Each chunk is valid until the next is requested.
 */
export async function* decodeAndVerifyBackup(
  { name, manifest, key }: ChainLink,
  storedBytes: AsyncIterable<Buffer>,
  options: DecodeOptions,
  hasher = new SnapshotHasher(),
): AsyncGenerator<Buffer, void, undefined> {
  const decodedStream = decryptAndDecompress(storedBytes, { identities: key ?? options.identities });
  for await (const chunk of decodedStream.bytes) {
    options.signal.throwIfAborted();
    hasher.update(chunk);
    // Stop at the expected size. A tampered file could otherwise expand until it fills the disk.
    if (hasher.sizeBytes > manifest.sizeBytes) break;
    yield chunk;
    // Free decoded chunks, or V8 runs a full garbage collection every 16 MB. The store may reuse undecoded ones.
    if (decodedStream.layers().length > 0) freeAfterLastSlice(chunk);
  }
  if (hasher.finish().sha256 !== manifest.sha256) {
    throw snapshotModifiedFailure(name, 'its unpacked content does not match its manifest');
  }
  if (manifest.stored !== undefined && decodedStream.stored().sha256 !== manifest.stored.sha256) {
    throw snapshotModifiedFailure(name, 'its content differs from what was stored');
  }
}
