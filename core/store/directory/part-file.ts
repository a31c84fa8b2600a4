import { constants } from 'node:fs';
import { open, rename, unlink } from 'node:fs/promises';
import { join } from 'node:path';
import { systemCode } from '../../failure.ts';
import { GrowingFile } from '../../files/growing-file.ts';
import { nameOnce } from '../../files/name-once.ts';
import { requireRoom, roomAt } from '../../files/room.ts';
import { syncDirectory } from '../../files/sync-directory.ts';
import { partNameFor } from '../names.ts';
import { fileExists, storeFull, storeInterrupted } from '../store-failure.ts';
import type { Written } from '../store.ts';
import { directoryFailure } from './directory-failure.ts';

interface Place {
  readonly url: string;
  readonly directory: string;
  readonly name: string;
}

/**
 * A file on its way into a directory: hidden, 0600 and of this writer alone; under its name when it is complete and on the disk. Disposing of
 * it before `commit` takes it away.
 */
export class PartFile implements AsyncDisposable {
  writtenBytes = 0;
  readonly #place: Place;
  readonly #partPath: string;
  readonly #file: GrowingFile;
  #named = false;

  private constructor(place: Place, partPath: string, file: GrowingFile) {
    this.#place = place;
    this.#partPath = partPath;
    this.#file = file;
  }

  /** @throws {Failure} `store-full` where the disk has no room for what is expected; what the kernel says of the directory. */
  static async create({
    expectedBytes,
    leaveFreeBytes,
    ...place
  }: Place & { readonly expectedBytes: number | undefined; readonly leaveFreeBytes: number }): Promise<PartFile> {
    const { url, directory, name } = place;
    try {
      // What nobody has announced is small, as a manifest is: the file that it is for is there already.
      if (expectedBytes !== undefined)
        requireRoom(await roomAt(place.directory), { bytes: expectedBytes, leaveFreeBytes }, (why) =>
          storeFull(place.url, why),
        );
      const partPath = join(directory, partNameFor(name));
      const handle = await open(partPath, constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL, 0o600);
      return new PartFile(place, partPath, new GrowingFile(handle));
    } catch (thrown) {
      throw directoryFailure(url, 'write to', thrown);
    }
  }

  async write(bytes: Buffer): Promise<void> {
    try {
      await this.#file.write(bytes);
    } catch (thrown) {
      throw directoryFailure(this.#place.url, 'write to', thrown);
    }
    this.writtenBytes += bytes.length;
  }

  /** Makes the file appear: data on the disk, then the name, then the directory on the disk. */
  async commit(options: { readonly replace: boolean; readonly signal: AbortSignal }): Promise<Written['exclusive']> {
    const { url, directory, name } = this.#place;
    const path = join(directory, name);
    try {
      await this.#file.sync();
      await this.#file.close();
      // The disk may have taken so long that nobody waits for it any more: what was given up must not appear.
      options.signal.throwIfAborted();
      let how: Awaited<ReturnType<typeof nameOnce>> = 'by-link';
      if (options.replace) await rename(this.#partPath, path);
      else how = await nameOnce(this.#partPath, path);
      if (how === 'taken') throw fileExists(url, name);
      this.#named = true;
      await syncDirectory(directory);
      return how === 'by-looking' ? 'by-looking' : 'by-store';
    } catch (thrown) {
      options.signal.throwIfAborted();
      if (systemCode(thrown) === 'ENOENT')
        throw storeInterrupted(url, `writing ${name} to`, 'the partial file was deleted in the meantime', thrown);
      throw directoryFailure(url, 'write to', thrown);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#named) return;
    await this.#file.close().catch(() => undefined);
    await unlink(this.#partPath).catch(() => undefined);
  }
}
