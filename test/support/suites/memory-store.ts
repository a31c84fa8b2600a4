import { assertValidStoredFileName } from '../../../core/backups/store/names.ts';
import { fileExistsRefusal, fileMissingFailure } from '../../../core/backups/store/store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../../../core/backups/store/store.ts';
import { streamUntilAborted } from '../../../core/base/async/abort.ts';

/** The simplest implementation of the Store interface, in memory. */
export class MemoryStore implements Store {
  readonly url: string;
  readonly locality: 'shared' | 'node';
  readonly #files = new Map<string, { readonly bytes: Buffer; readonly modifiedAt: Date }>();

  constructor(options: { readonly url?: string; readonly locality?: 'shared' | 'node' } = {}) {
    this.url = options.url ?? 'memory:';
    this.locality = options.locality ?? 'shared';
  }

  // oxlint-disable-next-line typescript/require-await
  async *list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    signal.throwIfAborted();
    for (const [name, { bytes, modifiedAt }] of this.#files) {
      yield { name, sizeBytes: bytes.length, modifiedAt };
      signal.throwIfAborted();
    }
  }

  // oxlint-disable-next-line typescript/require-await
  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    signal.throwIfAborted();
    const { bytes, modifiedAt } = this.#fileOf(name);
    return { name, sizeBytes: bytes.length, modifiedAt };
  }

  // oxlint-disable-next-line typescript/require-await
  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    signal.throwIfAborted();
    const { bytes } = this.#fileOf(name);
    const from = range?.offsetBytes ?? 0;
    const wanted = bytes.subarray(from, range?.lengthBytes === undefined ? bytes.length : from + range.lengthBytes);
    for (let at = 0; at < wanted.length; at += 64 * 1024) {
      signal.throwIfAborted();
      yield Buffer.from(wanted.subarray(at, at + 64 * 1024));
    }
    signal.throwIfAborted();
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    signal.throwIfAborted();
    const mayNot = () => options.replace !== true && this.#files.has(name);
    if (mayNot()) throw fileExistsRefusal(this.url, name);
    const gathered: Buffer[] = [];
    for await (const chunk of streamUntilAborted(bytes, signal)) {
      gathered.push(Buffer.from(chunk));
    }
    signal.throwIfAborted();
    if (mayNot()) throw fileExistsRefusal(this.url, name);
    const whole = Buffer.concat(gathered);
    this.#files.set(name, { bytes: whole, modifiedAt: new Date() });
    return { sizeBytes: whole.length, exclusive: 'by-store' };
  }

  // oxlint-disable-next-line typescript/require-await
  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    signal.throwIfAborted();
    this.#files.delete(name);
  }

  // oxlint-disable-next-line typescript/require-await
  async sweep(_olderThanMs: number, signal: AbortSignal): Promise<number> {
    signal.throwIfAborted();
    return 0;
  }

  async close(): Promise<void> {
    // Keep the files: tests have no way to reopen this store.
  }

  #fileOf(name: string) {
    assertValidStoredFileName(name);
    const file = this.#files.get(name);
    if (file === undefined) throw fileMissingFailure(this.url, name);
    return file;
  }
}
