import { iterateSnapshots } from '../../core/snapshot/catalog.ts';
import { filesOfSnapshot } from '../../core/snapshot/store-names.ts';
import type { Store } from '../../core/store/store.ts';
import type { CatalogEntry, StoreConnection } from './reached-store.ts';

/** A store opened directly from this machine. */
export class DirectStore implements StoreConnection {
  readonly url: string;
  readonly node = undefined;
  readonly via = undefined;
  readonly files: Store;

  constructor(store: Store) {
    this.url = store.url;
    this.files = store;
  }

  async *list(signal: AbortSignal): AsyncGenerator<CatalogEntry, void, undefined> {
    for await (const entry of iterateSnapshots(this.files, { signal }))
      yield { ...entry, modifiedAt: entry.modifiedAt?.toISOString() } as CatalogEntry;
  }

  async *subfolders(signal: AbortSignal): AsyncGenerator<StoreConnection, void, undefined> {
    for await (const folder of this.files.subfolders?.(signal) ?? []) yield new DirectStore(folder);
  }

  async isThere(signal: AbortSignal): Promise<boolean> {
    return (await this.files.isThere?.(signal)) ?? true;
  }

  read(name: string, signal: AbortSignal): AsyncIterable<Buffer> {
    return this.files.read(name, undefined, signal);
  }

  async delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]> {
    const gone: string[] = [];
    for (const name of names) {
      for (const file of filesOfSnapshot(name)) await this.files.delete(file, signal);
      gone.push(name);
    }
    return gone;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.files.close();
  }
}
