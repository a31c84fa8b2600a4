import { constants } from 'node:fs';
import { lstat, mkdir, open, opendir, rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { Failure, systemCode } from '../../failure.ts';
import { pathOnHost } from '../../files/host-path.ts';
import { isTaken } from '../../files/name-once.ts';
import { PartFile } from '../../files/part-file.ts';
import { requireRoom, roomAt } from '../../files/room.ts';
import { syncDirectory } from '../../files/sync-directory.ts';
import { isStoreName, nameOfPart, partNameFor, requireStoreName } from '../names.ts';
import { fileExists, fileMissing, storeFull, storeInterrupted } from '../store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, Written } from '../store.ts';
import { untilAborted } from '../until-aborted.ts';
import { directoryFailure, directoryMissing } from './directory-failure.ts';
import { FileCalls } from './file-calls.ts';

/** Below 128 KiB, which the C library takes anew from the system each time: of a gigabyte that costs two seconds. */
const readBytes = 120 * 1024;

/**
 * Asked before a file is written into a directory of the node: whoever lives there knows what must not be done to it.
 * @param directory as this process sees it; its last folder may have yet to be made.
 * @returns how many bytes have to stay free beside the file. @throws {Failure} why nothing may be written there now; what the system says.
 */
export type AdmitWrite = (url: string, directory: string) => Promise<number>;

export interface DirectoryOptions {
  /** As people wrote it. */
  readonly url: string;
  /** Absolute; the host's own where there is a hostRoot. */
  readonly directory: string;
  readonly locality: 'shared' | 'node';
  /** Where the host's root is seen from here: `/host` in a pod. */
  readonly hostRoot?: string | undefined;
  readonly admit?: AdmitWrite | undefined;
  /** Ends the opening. */
  readonly signal?: AbortSignal | undefined;
}

/** Files in a directory, 0600, each with its own name; the directory itself is made with its first file, those above it never are. */
export class DirectoryStore implements Store {
  readonly url: string;
  readonly locality: 'shared' | 'node';
  readonly #directory: string;
  readonly #admit: AdmitWrite;
  readonly #calls: FileCalls;

  private constructor(options: DirectoryOptions, directory: string, calls: FileCalls) {
    this.url = options.url;
    this.locality = options.locality;
    this.#directory = directory;
    this.#calls = calls;
    this.#admit = options.admit ?? (() => Promise.resolve(0));
  }

  /** Links are followed as the host means them. @throws {Failure} `host-path-loop`, `host-file-unreadable` */
  static async open(options: DirectoryOptions): Promise<DirectoryStore> {
    const { hostRoot = '/', directory, url, signal = new AbortController().signal } = options;
    const calls = new FileCalls(url, directory);
    const here = async () => (hostRoot === '/' ? directory : join(hostRoot, await pathOnHost(hostRoot, directory)));
    return new DirectoryStore(options, await calls.run(here, signal), calls);
  }

  list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    return this.#calls.each(this.#list(signal), signal);
  }

  async isThere(signal: AbortSignal): Promise<boolean> {
    return await this.#calls.run(() => isDirectory(this.#directory), signal);
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    requireStoreName(name);
    const file = await this.#calls.run(() => this.#statIfThere(name), signal);
    if (file === undefined) throw fileMissing(this.url, name);
    return file;
  }

  read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    return this.#calls.each(this.#read(name, range, signal), signal);
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<Written> {
    requireStoreName(name);
    return await this.#calls.run(() => this.#write(name, bytes, options, signal), signal);
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    requireStoreName(name);
    await this.#calls.run(() => this.#delete(name), signal);
  }

  async sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    return await this.#calls.run(() => this.#sweep(olderThanMs, signal, isOurs), signal);
  }

  async close(): Promise<void> {
    // Nothing is held between calls.
  }

  async *#list(signal: AbortSignal): AsyncGenerator<StoredFile, void, undefined> {
    for await (const name of this.#names()) {
      signal.throwIfAborted();
      const file = isStoreName(name) ? await this.#statIfThere(name) : undefined;
      if (file !== undefined) yield file;
    }
    signal.throwIfAborted();
  }

  async *#read(
    name: string,
    range: ReadRange | undefined,
    signal: AbortSignal,
  ): AsyncGenerator<Buffer, void, undefined> {
    requireStoreName(name);
    await using handle = await this.#openToRead(name);
    const { size } = await this.#told('read from', () => handle.stat());
    const endBytes = Math.min(size, range?.lengthBytes === undefined ? size : range.offsetBytes + range.lengthBytes);
    const readAt = async (at: number) => {
      const buffer = Buffer.allocUnsafeSlow(Math.max(0, Math.min(readBytes, endBytes - at)));
      const { bytesRead } = await handle.read(buffer, 0, buffer.length, at);
      return buffer.subarray(0, bytesRead);
    };
    let at = range?.offsetBytes ?? 0;
    let next = readAt(at);
    try {
      while (at < endBytes) {
        signal.throwIfAborted();
        const bytes = await this.#told('read from', () => next);
        if (bytes.length === 0)
          throw storeInterrupted(
            this.url,
            `reading ${name} from`,
            `it was truncated to ${at} bytes while it was being read`,
          );
        at += bytes.length;
        next = readAt(at);
        // Read ahead: a failure is reported in the next round, however long the reader takes.
        next.catch(() => undefined);
        yield bytes;
      }
    } finally {
      // The file may not be closed under it, and nobody waits for it when the reader has stopped.
      await next.catch(() => undefined);
    }
    signal.throwIfAborted();
  }

  async #write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<Written> {
    const replace = options.replace === true;
    // Before anything is made there.
    const leaveFreeBytes = await this.#told('write to', () => this.#admit(this.url, this.#directory));
    await this.#make();
    // Said at once, not after gigabytes; the name is taken by a link in the end, which replaces nothing.
    if (!replace && (await this.#isTaken(name))) throw fileExists(this.url, name);
    const { expectedBytes } = options;
    // A file of unknown size is small, such as the manifest of a snapshot that is already stored.
    if (expectedBytes !== undefined) {
      const room = await roomAt(this.#directory).catch((thrown: unknown) => {
        throw directoryFailure(this.url, 'write to', thrown);
      });
      requireRoom(room, { bytes: expectedBytes, leaveFreeBytes }, (why) => storeFull(this.url, why));
    }
    await using part = await this.#createPart(name);
    for await (const chunk of untilAborted(bytes, signal)) {
      await part.write(chunk);
    }
    const how = await part.commit({ replace, signal });
    return { sizeBytes: part.writtenBytes, exclusive: how === 'by-looking' ? how : 'by-store' };
  }

  async #createPart(name: string): Promise<PartFile> {
    return await PartFile.create({
      path: join(this.#directory, name),
      partPath: join(this.#directory, partNameFor(name)),
      taken: () => fileExists(this.url, name),
      explain: (thrown, during) =>
        during === 'commit' && systemCode(thrown) === 'ENOENT'
          ? storeInterrupted(this.url, `writing ${name} to`, 'the partial file was deleted in the meantime', thrown)
          : directoryFailure(this.url, 'write to', thrown),
    });
  }

  async #delete(name: string): Promise<void> {
    await this.#told('delete from', async () => {
      await rm(join(this.#directory, name), { force: true });
      await syncDirectory(this.#directory).catch((thrown: unknown) => {
        if (systemCode(thrown) !== 'ENOENT') throw thrown;
      });
    });
  }

  async #sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    let gone = 0;
    for await (const name of this.#names()) {
      signal.throwIfAborted();
      const file = nameOfPart(name);
      if (file === undefined || isOurs?.(file) === false) continue;
      const path = join(this.#directory, name);
      const status = await lstat(path).catch(() => undefined);
      if (status === undefined || !status.isFile() || Date.now() - status.mtimeMs < olderThanMs) continue;
      await this.#told('clean up', () => rm(path, { force: true }));
      gone += 1;
    }
    return gone;
  }

  async *#names(): AsyncGenerator<string> {
    try {
      // Bounded: names come by a few hundred at a time.
      for await (const entry of await opendir(this.#directory, { bufferSize: 256 })) yield entry.name;
    } catch (thrown) {
      // No file has been written to it yet; a path that leads nowhere is a mistake of whoever wrote it.
      if (systemCode(thrown) === 'ENOENT' && (await isDirectory(dirname(this.#directory)))) return;
      throw directoryFailure(this.url, 'list', thrown);
    }
  }

  async #statIfThere(name: string): Promise<StoredFile | undefined> {
    try {
      const status = await lstat(join(this.#directory, name));
      return status.isFile() ? { name, sizeBytes: status.size, modifiedAt: status.mtime } : undefined;
    } catch (thrown) {
      if (systemCode(thrown) === 'ENOENT') return undefined;
      throw directoryFailure(this.url, 'look into', thrown);
    }
  }

  async #isTaken(name: string): Promise<boolean> {
    return await this.#told('look into', () => isTaken(join(this.#directory, name)));
  }

  async #openToRead(name: string): Promise<FileHandle> {
    try {
      // Never waits for a pipe, never follows a link out of the store.
      const handle = await open(
        join(this.#directory, name),
        constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK,
      );
      if ((await handle.stat()).isFile()) return handle;
      await handle.close();
    } catch (thrown) {
      if (!['ENOENT', 'ELOOP'].includes(systemCode(thrown) ?? ''))
        throw directoryFailure(this.url, 'read from', thrown);
    }
    throw fileMissing(this.url, name);
  }

  /** Only the last component: a missing folder above it is a mistyped path, or a disk that is not mounted. */
  async #make(): Promise<void> {
    try {
      await mkdir(this.#directory, { mode: 0o700 });
      await syncDirectory(dirname(this.#directory));
    } catch (thrown) {
      const code = systemCode(thrown);
      if (code === 'ENOENT') throw directoryMissing(this.url, dirname(this.#directory));
      // A directory that is there is not made, also where its parent is read-only.
      if (code !== 'EEXIST' && !(await isDirectory(this.#directory))) throw directoryFailure(this.url, 'make', thrown);
    }
  }

  async #told<Result>(doing: string, act: () => Promise<Result>): Promise<Result> {
    try {
      return await act();
    } catch (thrown) {
      if (thrown instanceof Failure) throw thrown;
      throw directoryFailure(this.url, doing, thrown);
    }
  }
}

async function isDirectory(path: string): Promise<boolean> {
  return await lstat(path).then(
    (status) => status.isDirectory(),
    () => false,
  );
}
