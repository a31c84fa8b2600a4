import type { FileHandle } from 'node:fs/promises';
import { openUnlinkedFile } from '../../files/unlinked-file.ts';
import type { KeyRun } from './key-run.ts';
import { readRun, writeRun, type SortedRun, type StoredRun } from './run-file.ts';

/** Holds runs that don't fit in memory, in a temporary file. */
export class SpilledRuns implements AsyncDisposable {
  readonly #runs: StoredRun[] = [];
  #handle: FileHandle | undefined;

  async write(run: KeyRun): Promise<void> {
    this.#handle ??= await openUnlinkedFile();
    this.#runs.push(await writeRun(this.#handle, run));
  }

  /** Returns one reader per run, in the order written, limited to keys with `prefix`. */
  read(prefix = ''): SortedRun[] {
    const read = async (offset: number, lengthBytes: number) => await this.#readAt(offset, lengthBytes);
    return this.#runs.map((run) => readRun(read, run, prefix));
  }

  async #readAt(offset: number, lengthBytes: number): Promise<Buffer> {
    const bytes = Buffer.allocUnsafe(lengthBytes);
    const read = await this.#handle?.read(bytes, 0, lengthBytes, offset);
    return bytes.subarray(0, read?.bytesRead ?? 0);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#handle?.close();
  }
}
