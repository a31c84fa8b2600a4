import { readFile } from 'node:fs/promises';
import * as v from 'valibot';
import { SerialQueue } from '../../../core/serial-queue.ts';
import { writeDurably } from './durable.ts';

const strings = v.record(v.string(), v.string());

/** Values that the agent remembers across restarts, if possible: a damaged file counts as empty, and a full disk is ignored. */
export class PersistentCache {
  readonly #path: string;
  #known: Promise<Map<string, string>> | undefined;
  readonly #writes = new SerialQueue();

  constructor(path: string) {
    this.#path = path;
  }

  async get(name: string): Promise<string | undefined> {
    return (await this.#all()).get(name);
  }

  async names(): Promise<readonly string[]> {
    return [...(await this.#all()).keys()];
  }

  /** The value is on disk when this returns, unless the write failed. */
  async set(name: string, value: string): Promise<void> {
    const known = await this.#all();
    if (known.get(name) === value) return;
    known.set(name, value);
    await this.#write(known);
  }

  async forget(name: string): Promise<void> {
    const known = await this.#all();
    if (known.delete(name)) await this.#write(known);
  }

  #all(): Promise<Map<string, string>> {
    return (this.#known ??= readFile(this.#path, 'utf8').then(
      (text) => new Map(Object.entries(decoded(text))),
      () => new Map<string, string>(),
    ));
  }

  async #write(known: ReadonlyMap<string, string>): Promise<void> {
    const write = () => writeDurably(this.#path, JSON.stringify(Object.fromEntries(known)));
    await this.#writes.run(write).catch(() => undefined);
  }
}

function decoded(text: string): Record<string, string> {
  try {
    return v.parse(strings, JSON.parse(text));
  } catch {
    return {};
  }
}
