import type { FileHandle } from 'node:fs/promises';
import type { Failure } from '../../core/failure.ts';
import { hasRoom } from '../host/fs/disk.ts';
import { readEndedFailure } from './admission.ts';
import type { MemberEndpoint } from './member-client.ts';

/** etcd usually shares the disk, and its own fsyncs would wait behind a large backlog of our writes. */
const syncEveryBytes = 4 * 1024 ** 2;
const checkEveryMs = 250;

/** A temporary copy of a member's database. It gives its space back as soon as the disk is down to its reserve. */
export class DatabaseCopy implements AsyncDisposable {
  readonly file: FileHandle;
  readonly path: string;
  sizeBytes = 0;
  #syncedBytes = 0;
  readonly #timer: NodeJS.Timeout;

  /**
   * @param onLost called just before the copy is closed for lack of space.
   * @returns undefined if there is no room.
   */
  static async open(
    endpoint: MemberEndpoint,
    sizeBytes: number,
    onLost: (failure: Failure) => void,
  ): Promise<DatabaseCopy | undefined> {
    const file = await endpoint.openScratch?.(sizeBytes);
    return file && new DatabaseCopy(file, onLost);
  }

  private constructor(file: FileHandle, onLost: (failure: Failure) => void) {
    this.file = file;
    this.path = `/proc/self/fd/${file.fd}`;
    const check = async () => {
      if ((await hasRoom(this.path, 0)) || file.fd < 0) return;
      onLost(readEndedFailure("the node's disk is nearly full, so the temporary copy of the database was deleted"));
      await this[Symbol.asyncDispose]();
    };
    // A check fails only if the file has just been closed.
    this.#timer = setInterval(() => void check().catch(() => undefined), checkEveryMs).unref();
  }

  async append(piece: Buffer): Promise<void> {
    await this.file.appendFile(piece);
    this.sizeBytes += piece.length;
    if (this.sizeBytes - this.#syncedBytes < syncEveryBytes) return;
    await this.file.datasync();
    this.#syncedBytes = this.sizeBytes;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer);
    await this.file.close();
  }
}
