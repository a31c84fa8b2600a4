/** Random access to a snapshot's bytes. Readers request byte ranges and never open a path themselves. */
import { readSync, type BigIntStats } from 'node:fs';
import { open, stat, type FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { advise, asFailure, Failure, systemErrorCode } from '../errors/failure.ts';

/** How to follow and cancel a pass over a whole file. */
export interface ProgressOptions {
  readonly onProgress?: ((doneBytes: number, totalBytes: number) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RandomAccessSource {
  /** A path or address, for messages. */
  readonly name: string;
  /** The size when it was opened. */
  readonly sizeBytes: number;
  /**
   * A cache key that changes whenever the content may have changed. Absent if changes can't be detected, or if nothing
   * may be cached in plaintext.
   */
  readonly identity?: string;
  /**
   * For a plain file: the descriptor through which other threads can read it while it is open. The snapshot starts at
   * offset 0.
   */
  readonly descriptor?: number;
  /**
   * Reads exactly `lengthBytes` bytes from `offset`, into the start of `target` if given.
   * @throws {Failure} `snapshot-changed`, `snapshot-unreadable`; {RangeError} beyond `sizeBytes`.
   */
  read(offset: number, lengthBytes: number, target?: Buffer): Promise<Buffer>;
  /** @throws {Failure} `snapshot-changed` if it has grown, shrunk or been written to since it was opened. */
  assertUnchanged(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Wraps a buffer. Reads return copies. */
export function inMemorySource(name: string, content: Buffer): RandomAccessSource {
  return synchronousSource(name, content.length, (target, offset) => content.copy(target, 0, offset));
}

/** Wraps a synchronous source. @param copy fills `target` with the bytes from `offset`. */
function synchronousSource(
  name: string,
  sizeBytes: number,
  copy: (target: Buffer, offset: number) => void,
): RandomAccessSource {
  return {
    name,
    sizeBytes,
    read: (offset, lengthBytes, target) => {
      assertInBounds({ sizeBytes }, offset, lengthBytes);
      const bytes = target?.subarray(0, lengthBytes) ?? Buffer.alloc(lengthBytes);
      copy(bytes, offset);
      return Promise.resolve(bytes);
    },
    assertUnchanged: () => Promise.resolve(),
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}

function assertInBounds({ sizeBytes }: { readonly sizeBytes: number }, offset: number, lengthBytes: number): void {
  if (offset < 0 || lengthBytes < 0 || offset + lengthBytes > sizeBytes) {
    throw new RangeError(`${lengthBytes} bytes at offset ${offset} of ${sizeBytes} were requested`);
  }
}

/** The coarsest file system timestamps have a resolution of two seconds. */
const defaultSettledMs = 2_000;

/**
 * Opens a file.
 * @param options.settledMs a file that changed less than this long ago gets no `identity`. Timestamps are coarse, so
 * another change so soon could go undetected.
 * @throws {Failure} `snapshot-not-found`, `not-a-file`, `snapshot-unreadable`.
 */
export async function openFile(
  path: string,
  { settledMs = defaultSettledMs }: { readonly settledMs?: number } = {},
): Promise<RandomAccessSource> {
  let handle: FileHandle | undefined;
  try {
    // Check the file type before opening, because opening a pipe would block until it has a writer.
    const stats = await stat(path);
    if (!stats.isFile()) {
      throw notAFileFailure(
        path,
        stats.isDirectory() ? 'it is a directory without an etcd database' : 'it is a device, a pipe or a socket',
      );
    }
    handle = await open(path, 'r');
    return new FileSource(path, handle, await handle.stat({ bigint: true }), settledMs);
  } catch (error) {
    await handle?.close();
    if (systemErrorCode(error) === 'ENOENT') {
      throw new Failure({
        reason: 'snapshot-not-found',
        what: `cannot read ${path}`,
        why: 'no such file',
        next: advise`give the path of a snapshot; to list files: $ ls -l ${dirname(path)}`,
        cause: error,
      });
    }
    throw asFailure(error, { reason: 'snapshot-unreadable', what: `cannot read ${path}` });
  }
}

/** Wraps an open file. Disposing of the source closes the file. */
export async function sourceOfHandle(name: string, handle: FileHandle): Promise<RandomAccessSource> {
  return new FileSource(name, handle, await handle.stat({ bigint: true }), Infinity);
}

function notAFileFailure(path: string, why: string): Failure {
  return new Failure({ reason: 'not-a-file', what: `${path} is not a snapshot`, why });
}

/** How often a long scan yields to the event loop, for progress output and Ctrl-C. */
const yieldIntervalMs = 20;

class FileSource implements RandomAccessSource {
  readonly name: string;
  readonly sizeBytes: number;
  readonly #handle: FileHandle;
  readonly identity?: string;
  readonly #mtimeNs: bigint;
  #lastYieldMs = 0;

  constructor(name: string, handle: FileHandle, stats: BigIntStats, settledMs: number) {
    const { dev, ino, size, mtimeNs, ctimeNs } = stats;
    this.name = name;
    this.sizeBytes = Number(size);
    this.#handle = handle;
    this.#mtimeNs = mtimeNs;
    // Include ctime in the identity, because touch(1) and cp -p can set mtime back, but not ctime.
    if (Date.now() - Number(stats.ctimeMs) >= settledMs) this.identity = [dev, ino, size, mtimeNs, ctimeNs].join('-');
  }

  /**
   * Read from the handle each time, because the descriptor's number may be reused for another file once this one is
   * closed.
   */
  get descriptor(): number {
    return this.#handle.fd;
  }

  async read(offset: number, lengthBytes: number, target?: Buffer): Promise<Buffer> {
    assertInBounds(this, offset, lengthBytes);
    const bytes = target === undefined ? Buffer.allocUnsafe(lengthBytes) : target.subarray(0, lengthBytes);
    let filledBytes = 0;
    while (filledBytes < lengthBytes) {
      const bytesRead = this.#read(bytes, filledBytes, lengthBytes - filledBytes, offset + filledBytes);
      if (bytesRead === 0) {
        throw this.#changedFailure(
          `it ends at ${offset + filledBytes}, and had ${this.sizeBytes} bytes when it was opened`,
        );
      }
      filledBytes += bytesRead;
    }
    if (performance.now() - this.#lastYieldMs >= yieldIntervalMs) {
      await nextTurn();
      this.#lastYieldMs = performance.now();
    }
    return bytes;
  }

  /** Reads synchronously: passing each piece to another thread and back would cost more than reading it. */
  #read(target: Buffer, targetOffset: number, lengthBytes: number, offset: number): number {
    try {
      return readSync(this.#handle.fd, target, targetOffset, lengthBytes, offset);
    } catch (error) {
      throw asFailure(error, { reason: 'snapshot-unreadable', what: `cannot read ${this.name} at offset ${offset}` });
    }
  }

  async assertUnchanged(): Promise<void> {
    const { size, mtimeNs } = await this.#handle.stat({ bigint: true });
    if (Number(size) !== this.sizeBytes) {
      throw this.#changedFailure(`it had ${this.sizeBytes} bytes when it was opened, and has ${size} now`);
    }
    if (mtimeNs !== this.#mtimeNs) throw this.#changedFailure('it was written to');
  }

  #changedFailure(why: string): Failure {
    return new Failure({
      reason: 'snapshot-changed',
      what: `${this.name} changed while it was being read`,
      why,
      next: 'wait until it is no longer being written, then run the command again',
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#handle.close();
  }
}

/** Wraps a source so that disposing of the wrapper leaves the source open. */
export function nonClosingSource(source: RandomAccessSource): RandomAccessSource {
  return {
    name: source.name,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, target) => source.read(offset, lengthBytes, target),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}

/** A part of a source. Disposing of the part closes the whole source. */
export function sliceOfSource(
  source: RandomAccessSource,
  { name, offsetBytes, sizeBytes }: { readonly name: string; readonly offsetBytes: number; readonly sizeBytes: number },
): RandomAccessSource {
  return {
    name,
    sizeBytes,
    read: async (offset, lengthBytes, target) => {
      assertInBounds({ sizeBytes }, offset, lengthBytes);
      return await source.read(offsetBytes + offset, lengthBytes, target);
    },
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => source[Symbol.asyncDispose](),
  };
}
