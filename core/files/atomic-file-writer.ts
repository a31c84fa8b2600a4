import { constants } from 'node:fs';
import { open, rename, stat, unlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { Failure } from '../errors/failure.ts';
import { SequentialFileWriter } from './sequential-file-writer.ts';
import { renameWithoutOverwrite } from './rename-without-overwrite.ts';
import { syncDirectory } from './sync-directory.ts';

export interface AtomicFileWriterOptions {
  readonly path: string;
  /** The temporary name, in the same directory. */
  readonly partPath: string;
  /** Builds the failure to throw if someone else creates `path` in the meantime. */
  readonly nameTakenFailure: () => Failure;
  /** Converts a system error to a Failure. */
  readonly explain: (error: unknown, stage: 'create' | 'write' | 'commit', writtenBytes: number) => Failure;
}

/**
 * A file that is written under a temporary name (mode 0600, by this writer alone), and gets its real name only when it is complete and on disk.
 * Disposing of it before `commit` deletes it.
 */
export class AtomicFileWriter implements AsyncDisposable {
  writtenBytes = 0;
  readonly partPath: string;
  readonly #options: AtomicFileWriterOptions;
  readonly #file: SequentialFileWriter;
  #committed = false;

  private constructor(options: AtomicFileWriterOptions, file: SequentialFileWriter) {
    this.partPath = options.partPath;
    this.#options = options;
    this.#file = file;
  }

  static async create(options: AtomicFileWriterOptions): Promise<AtomicFileWriter> {
    try {
      const handle = await open(options.partPath, constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL, 0o600);
      return new AtomicFileWriter(options, new SequentialFileWriter(handle));
    } catch (error) {
      throw options.explain(error, 'create', 0);
    }
  }

  /** Resolves once the kernel has accepted the bytes, which provides back-pressure. */
  async write(bytes: Buffer): Promise<void> {
    try {
      await this.#file.write(bytes);
    } catch (error) {
      throw this.#options.explain(error, 'write', this.writtenBytes);
    }
    this.writtenBytes += bytes.length;
  }

  /**
   * Syncs the data, gives the file its final name, and syncs the directory. Without `replace`, an existing file is left
   * alone.
   * @returns `by-looking` if the file system has no hard links, in which case a concurrent writer could not be ruled
   * out.
   */
  async commit({
    replace,
    signal,
  }: {
    readonly replace: boolean;
    readonly signal?: AbortSignal;
  }): Promise<'by-link' | 'by-looking'> {
    const { path, partPath, nameTakenFailure, explain } = this.#options;
    try {
      await this.#file.sync();
      await this.#file.close();
      // If this process was suspended for long, another writer may have taken the temporary name.
      if ((await stat(partPath)).size !== this.writtenBytes) {
        throw new Error(`another program has replaced ${partPath}`);
      }
      // The caller may have aborted during a long sync. In that case, the file must not get its final name.
      signal?.throwIfAborted();
      if (replace) await rename(partPath, path);
      const outcome = replace ? 'by-link' : await renameWithoutOverwrite(partPath, path);
      if (outcome !== 'taken') {
        this.#committed = true;
        await syncDirectory(dirname(path));
        return outcome;
      }
    } catch (error) {
      signal?.throwIfAborted();
      throw explain(error, 'commit', this.writtenBytes);
    }
    signal?.throwIfAborted();
    throw nameTakenFailure();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#committed) return;
    await this.#file.close().catch(() => undefined);
    await unlink(this.partPath).catch(() => undefined);
  }
}
