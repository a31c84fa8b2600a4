import { readFile } from 'node:fs/promises';
import * as v from 'valibot';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { writeDurably } from '../../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../../core/base/protocol/decode.ts';

const entriesSchema = v.record(v.string(), v.string());

/**
 * A best-effort cache that survives agent restarts. A damaged file counts as empty, and write errors such as a full
 * disk are ignored.
 */
export class PersistentCache {
  readonly #path: string;
  #entries: Promise<Map<string, string>> | undefined;
  readonly #writeQueue = new SerialQueue();

  constructor(path: string) {
    this.#path = path;
  }

  async get(name: string): Promise<string | undefined> {
    return (await this.#load()).get(name);
  }

  async names(): Promise<readonly string[]> {
    return [...(await this.#load()).keys()];
  }

  /** The value is on disk when this returns, unless the write failed. */
  async set(name: string, value: string): Promise<void> {
    const entries = await this.#load();
    if (entries.get(name) === value) return;
    entries.set(name, value);
    await this.#write(entries);
  }

  async forget(name: string): Promise<void> {
    const entries = await this.#load();
    if (entries.delete(name)) await this.#write(entries);
  }

  #load(): Promise<Map<string, string>> {
    return (this.#entries ??= readFile(this.#path, 'utf8').then(
      (text) => new Map(Object.entries(tryDecodeJson(entriesSchema, text) ?? {})),
      () => new Map<string, string>(),
    ));
  }

  async #write(entries: ReadonlyMap<string, string>): Promise<void> {
    const write = () => writeDurably(this.#path, JSON.stringify(Object.fromEntries(entries)));
    await this.#writeQueue.run(write).catch(() => undefined);
  }
}
