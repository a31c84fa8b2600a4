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
 * A file being written: hidden, 0600 and private to this writer. It gets its final name once it is complete and synced.
 * Disposing before `commit` deletes it.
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

  /** @throws {Failure} `store-full` if the expected size doesn't fit; other directory failures. */
  static async create({
    expectedBytes,
    leaveFreeBytes,
    ...place
  }: Place & { readonly expectedBytes: number | undefined; readonly leaveFreeBytes: number }): Promise<PartFile> {
    const { url, directory, name } = place;
    try {
      // Files without an expected size are small, such as the manifest of a snapshot that is already stored.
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

  /** Publishes the file: syncs the data, names it, then syncs the directory. */
  async commit(options: { readonly replace: boolean; readonly signal: AbortSignal }): Promise<Written['exclusive']> {
    const { url, directory, name } = this.#place;
    const path = join(directory, name);
    try {
      await this.#file.sync();
      await this.#file.close();
      // The caller may have aborted during a slow sync. An aborted write must not appear.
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
