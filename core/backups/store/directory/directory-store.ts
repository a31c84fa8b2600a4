import { constants } from 'node:fs';
import { lstat, mkdir, open, opendir, rm, type FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { Failure, systemErrorCode, advise, messageOf } from '../../../base/errors/failure.ts';
import { isNameTaken } from '../../../base/files/rename-without-overwrite.ts';
import { requireFreeSpace, getFreeDiskSpace } from '../../../base/files/free-space.ts';
import { BufferRing } from '../../../base/protocol/block-buffers.ts';
import { diskAdvice } from '../../../base/errors/system-advice.ts';
import { diskCauseOf, isOutOfSpace } from '../../../base/errors/system-errors.ts';
import { isValidStoredFileName, finalNameOfPartFile, uniquePartFileName, assertValidStoredFileName } from '../names.ts';
import { resolveUnderHostRoot } from '../host-root.ts';
import {
  fileExistsRefusal,
  fileMissingFailure,
  storeFullFailure,
  storeInterruptedFailure,
  unclassifiedStoreFailure,
} from '../store-failure.ts';
import type { NameRange, ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { streamUntilAborted } from '../../../base/async/abort.ts';
import { FileSystemHangGuard } from './hang-guard.ts';
import { AtomicFileWriter, removeDurably, syncDirectory } from '../../../base/files/durable.ts';

/**
 * The size of each read. It stays below 128 KiB, because the C library maps fresh memory for every buffer of that size
 * or more, which costs two seconds per gigabyte.
 */
const readChunkBytes = 120 * 1024;
const maxWriteBytes = 1024 * 1024;

/**
 * Lets the agent veto a write to a directory on its node.
 * @param directory as this process sees it; the last component may not exist yet.
 * @returns how many bytes must remain free after the write.
 * @throws {Failure} if writing there is not allowed now; system errors.
 */
export type DirectoryWriteCheck = (url: string, directory: string) => Promise<number>;

export interface DirectoryOptions {
  /** The store's URL, as the user wrote it. */
  readonly url: string;
  /** Absolute, and interpreted under `hostRoot` if that is set. */
  readonly directory: string;
  readonly locality: 'shared' | 'node';
  /** Where the host's root is mounted: `/host` in a pod. */
  readonly hostRoot?: string | undefined;
  readonly admit?: DirectoryWriteCheck | undefined;
  /** Aborts `open`. */
  readonly signal?: AbortSignal | undefined;
}

/** Stores files (0600) in a directory. The first write creates the directory, but never its parents. */
export class DirectoryStore implements Store {
  readonly url: string;
  readonly locality: 'shared' | 'node';
  readonly #directory: string;
  readonly #checkWrite: DirectoryWriteCheck;
  readonly #hangGuard: FileSystemHangGuard;

  private constructor(options: DirectoryOptions, directory: string, hangGuard: FileSystemHangGuard) {
    this.url = options.url;
    this.locality = options.locality;
    this.#directory = directory;
    this.#hangGuard = hangGuard;
    this.#checkWrite = options.admit ?? (() => Promise.resolve(0));
  }

  /** Resolves symlinks relative to the host's root. @throws {Failure} `host-path-loop`, `host-file-unreadable` */
  static async open(options: DirectoryOptions): Promise<DirectoryStore> {
    const { hostRoot = '/', directory, url, signal = new AbortController().signal } = options;
    const hangGuard = new FileSystemHangGuard(url, directory);
    const resolvePath = () => resolveUnderHostRoot(hostRoot, directory);
    return new DirectoryStore(options, await hangGuard.run(resolvePath, signal), hangGuard);
  }

  list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    return this.#hangGuard.iterate(this.#list(signal), signal);
  }

  listRange(range: NameRange, signal: AbortSignal): AsyncGenerator<StoredFile> {
    return this.#hangGuard.iterate(this.#list(signal, range), signal);
  }

  async exists(signal: AbortSignal): Promise<boolean> {
    return await this.#hangGuard.run(() => isDirectory(this.#directory), signal);
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    const file = await this.#hangGuard.run(() => this.#statIfExists(name), signal);
    if (file === undefined) throw fileMissingFailure(this.url, name);
    return file;
  }

  read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    return this.#hangGuard.iterate(this.#read(name, range, signal), signal);
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    return await this.#hangGuard.run(() => this.#write(name, bytes, options, signal), signal);
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    await this.#hangGuard.run(() => this.#delete(name), signal);
  }

  async sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    return await this.#hangGuard.run(() => this.#sweep(olderThanMs, signal, isOurs), signal);
  }

  async close(): Promise<void> {
    // Nothing to close: no files stay open between calls.
  }

  async *#list(signal: AbortSignal, range?: NameRange): AsyncGenerator<StoredFile, void, undefined> {
    for await (const name of this.#listNames()) {
      signal.throwIfAborted();
      if (range !== undefined && (name < range.from || name >= range.before)) continue;
      const file = isValidStoredFileName(name) ? await this.#statIfExists(name) : undefined;
      if (file !== undefined) yield file;
    }
    signal.throwIfAborted();
  }

  async *#read(
    name: string,
    range: ReadRange | undefined,
    signal: AbortSignal,
  ): AsyncGenerator<Buffer, void, undefined> {
    assertValidStoredFileName(name);
    const { openHandle, size } = await this.#openToRead(name);
    await using handle = openHandle;
    const endBytes = Math.min(size, range?.lengthBytes === undefined ? size : range.offsetBytes + range.lengthBytes);
    const readAt = async (offset: number) => {
      const buffer = Buffer.allocUnsafeSlow(Math.max(0, Math.min(readChunkBytes, endBytes - offset)));
      if (buffer.length === 0) return buffer;
      const { bytesRead } = await handle.read(buffer, 0, buffer.length, offset);
      return buffer.subarray(0, bytesRead);
    };
    let offset = range?.offsetBytes ?? 0;
    let pendingRead = readAt(offset);
    try {
      while (offset < endBytes) {
        signal.throwIfAborted();
        const bytes = await this.#withStoreErrors('read from', () => pendingRead);
        if (bytes.length === 0) {
          throw storeInterruptedFailure(
            this.url,
            `reading ${name} from`,
            `it was truncated to ${offset} bytes while it was being read`,
          );
        }
        offset += bytes.length;
        pendingRead = readAt(offset);
        // Prevent an unhandled rejection while the consumer is busy. If the read-ahead fails, the next iteration
        // reports the error.
        pendingRead.catch(() => undefined);
        yield bytes;
      }
    } finally {
      // Let the read-ahead finish before the file is closed, and ignore its error.
      await pendingRead.catch(() => undefined);
    }
    signal.throwIfAborted();
  }

  async #write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    const replace = options.replace === true;
    // Give the agent a chance to veto the write before we create anything.
    const leaveFreeBytes = await this.#withStoreErrors('write to', () => this.#checkWrite(this.url, this.#directory));
    await this.#createDirectory();
    // Check the name now, to avoid failing after gigabytes have been written. The real protection against overwriting
    // is the hard link at the end.
    if (!replace && (await this.#isTaken(name))) throw fileExistsRefusal(this.url, name);
    const { expectedBytes } = options;
    // Callers omit the size only for small files such as manifests, which need no space check.
    if (expectedBytes !== undefined) {
      const diskSpace = await getFreeDiskSpace(this.#directory).catch((error: unknown) => {
        throw directoryFailure(this.url, 'write to', error);
      });
      requireFreeSpace(diskSpace, { bytes: expectedBytes, leaveFreeBytes }, (why) => storeFullFailure(this.url, why));
    }
    await using partFile = await this.#createPart(name);
    await writeBehind(partFile, streamUntilAborted(bytes, signal));
    const commitMethod = await partFile.commit({ replace, signal });
    return { sizeBytes: partFile.writtenBytes, exclusive: commitMethod === 'by-looking' ? commitMethod : 'by-store' };
  }

  async #createPart(name: string): Promise<AtomicFileWriter> {
    return await AtomicFileWriter.create({
      path: join(this.#directory, name),
      partPath: join(this.#directory, uniquePartFileName(name)),
      exclusive: true,
      nameTakenFailure: () => fileExistsRefusal(this.url, name),
      explain: (error, phase) =>
        phase === 'commit' && systemErrorCode(error) === 'ENOENT'
          ? storeInterruptedFailure(
              this.url,
              `writing ${name} to`,
              'the partial file was deleted in the meantime',
              error,
            )
          : directoryFailure(this.url, 'write to', error),
    });
  }

  async #delete(name: string): Promise<void> {
    await this.#withStoreErrors('delete from', async () => {
      await removeDurably(join(this.#directory, name));
    });
  }

  async #sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    let deletedCount = 0;
    for await (const name of this.#listNames()) {
      signal.throwIfAborted();
      const finalName = finalNameOfPartFile(name);
      if (finalName === undefined || isOurs?.(finalName) === false) continue;
      const path = join(this.#directory, name);
      const stats = await lstat(path).catch(() => undefined);
      if (stats === undefined || !stats.isFile() || Date.now() - stats.mtimeMs < olderThanMs) continue;
      await this.#withStoreErrors('clean up', () => rm(path, { force: true }));
      deletedCount += 1;
    }
    return deletedCount;
  }

  async *#listNames(): AsyncGenerator<string> {
    try {
      // Reads names in batches to bound memory.
      for await (const entry of await opendir(this.#directory, { bufferSize: 256 })) yield entry.name;
    } catch (error) {
      // A missing directory just means nothing was written yet. A missing parent means the path is wrong.
      if (systemErrorCode(error) === 'ENOENT' && (await isDirectory(dirname(this.#directory)))) return;
      throw directoryFailure(this.url, 'list', error);
    }
  }

  async #statIfExists(name: string): Promise<StoredFile | undefined> {
    try {
      const stats = await lstat(join(this.#directory, name));
      return stats.isFile() ? { name, sizeBytes: stats.size, modifiedAt: stats.mtime } : undefined;
    } catch (error) {
      if (systemErrorCode(error) === 'ENOENT') return undefined;
      throw directoryFailure(this.url, 'look into', error);
    }
  }

  async #isTaken(name: string): Promise<boolean> {
    return await this.#withStoreErrors('look into', () => isNameTaken(join(this.#directory, name)));
  }

  async #openToRead(name: string): Promise<{ readonly openHandle: FileHandle; readonly size: number }> {
    try {
      // Don't block on a FIFO or follow a symlink out of the store.
      const handle = await open(
        join(this.#directory, name),
        constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK,
      );
      const stats = await handle.stat();
      if (stats.isFile()) return { openHandle: handle, size: stats.size };
      await handle.close();
    } catch (error) {
      if (!['ENOENT', 'ELOOP'].includes(systemErrorCode(error) ?? '')) {
        throw directoryFailure(this.url, 'read from', error);
      }
    }
    throw fileMissingFailure(this.url, name);
  }

  /** Creates only the last path component. A missing parent means a mistyped path or an unmounted disk. */
  async #createDirectory(): Promise<void> {
    try {
      await mkdir(this.#directory, { mode: 0o700 });
      await syncDirectory(dirname(this.#directory));
    } catch (error) {
      const code = systemErrorCode(error);
      if (code === 'ENOENT') throw directoryMissingFailure(this.url, dirname(this.#directory));
      // With a read-only parent, mkdir can fail with another code even though the directory exists.
      if (code !== 'EEXIST' && !(await isDirectory(this.#directory))) throw directoryFailure(this.url, 'make', error);
    }
  }

  async #withStoreErrors<Result>(action: string, operation: () => Promise<Result>): Promise<Result> {
    try {
      return await operation();
    } catch (error) {
      if (error instanceof Failure) throw error;
      throw directoryFailure(this.url, action, error);
    }
  }
}

/**
 * Writes each chunk while the source produces the next one. Otherwise hashing and writing would take turns on one core.
 * The source may reuse its buffers, so this writes copies.
 */
async function writeBehind(file: AtomicFileWriter, chunks: AsyncIterable<Buffer>): Promise<void> {
  const buffers = new BufferRing(2, maxWriteBytes);
  let pendingWrite = Promise.resolve();
  for await (const chunk of chunks) {
    for (let offset = 0; offset < chunk.length; offset += maxWriteBytes) {
      const copy = buffers.next(Math.min(maxWriteBytes, chunk.length - offset));
      chunk.copy(copy, 0, offset);
      await pendingWrite;
      pendingWrite = file.write(copy);
      // Prevent an unhandled rejection. The error is thrown when the write is awaited, unless the source fails first.
      pendingWrite.catch(() => undefined);
    }
  }
  await pendingWrite;
}

async function isDirectory(path: string): Promise<boolean> {
  return await lstat(path).then(
    (stats) => stats.isDirectory(),
    () => false,
  );
}

/** Converts a system error to a Failure that names the store. */
function directoryFailure(url: string, action: string, error: unknown): Failure {
  if (error instanceof Failure) return error;
  const why = messageOf(error);
  const cause = diskCauseOf(error);
  if (isOutOfSpace(cause)) return storeFullFailure(url, why, error);
  if (cause !== undefined && cause !== 'failing') {
    return new Failure({
      reason: 'store-forbidden',
      what: `no permission to ${action} ${url}`,
      why,
      next:
        cause === 'read-only'
          ? diskAdvice(cause, 'DIR')
          : advise`check its owner and mode: $ ls -ld DIR; check how it is mounted: $ findmnt -T DIR`,
      cause: error,
    });
  }
  switch (systemErrorCode(error)) {
    case 'ENOENT':
      return directoryMissingFailure(url, undefined, error);
    case 'ENOTDIR':
      return new Failure({
        reason: 'store-directory-missing',
        what: `${url} is not a directory`,
        why,
        next: 'name a directory',
        cause: error,
      });
    default:
      // Errors such as EIO, ESTALE and ENOTCONN (a failing disk or a lost network file system) need no further
      // explanation.
      return unclassifiedStoreFailure(url, action, error);
  }
}

function directoryMissingFailure(url: string, missingPath: string | undefined, cause?: unknown): Failure {
  return new Failure({
    reason: 'store-directory-missing',
    what: `there is no directory for ${url}`,
    why: missingPath === undefined ? undefined : `${missingPath} does not exist`,
    next: advise`check that its disk is mounted; then create the missing parent folders: $ mkdir -p DIR`,
    cause,
  });
}
