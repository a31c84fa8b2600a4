/** A store in memory that is listed like S3, in sorted pages of 1,000, and that counts its requests. */
import { buffer } from 'node:stream/consumers';
import { fileExistsRefusal, fileMissingFailure } from '../../../../core/store/store-failure.ts';
import type { NameRange, Store, StoredFile } from '../../../../core/store/store.ts';

export type Requests = Record<'list' | 'read' | 'stat' | 'write' | 'delete', number>;

interface StoredObject extends StoredFile {
  /** A function, so that a year of manifests needn't be signed and held in advance. */
  readonly content: () => Buffer;
}

const pageSize = 1_000;

export class CountingBucket {
  #requests = noRequests();
  /** Sorted by name. */
  readonly #objects: StoredObject[] = [];

  get names(): readonly string[] {
    return this.#objects.map(({ name }) => name);
  }

  /** The requests since the last call. */
  takeRequests(): Requests {
    const requests = this.#requests;
    this.#requests = noRequests();
    return requests;
  }

  /** Writes or replaces an object behind the agents' back. */
  put(object: StoredObject): void {
    const index = this.#indexOf(object.name);
    this.#objects.splice(index, this.#objects[index]?.name === object.name ? 1 : 0, object);
  }

  /** Deletes an object behind the agents' back. */
  remove(name: string): void {
    const index = this.#indexOf(name);
    if (this.#objects[index]?.name === name) this.#objects.splice(index, 1);
  }

  /** @param url differs for each simulated process, because manifests are cached by URL. */
  open(url: string): Store {
    const count = (kind: keyof Requests) => Promise.resolve((this.#requests[kind] += 1));
    const find = (name: string) => [this.#objects[this.#indexOf(name)]].find((object) => object?.name === name);
    const get = async (kind: keyof Requests, name: string) => {
      await count(kind);
      const object = find(name);
      if (object === undefined) throw fileMissingFailure(url, name);
      return object;
    };
    return {
      url,
      locality: 'shared',
      list: () => this.#list({ from: '', before: '~' }),
      listRange: (range) => this.#list(range),
      stat: (name) => get('stat', name),
      async *read(name) {
        yield (await get('read', name)).content();
      },
      write: async (name, bytes) => {
        await count('write');
        const content = await buffer(bytes);
        if (find(name) !== undefined) throw fileExistsRefusal(url, name);
        this.put({ name, sizeBytes: content.length, modifiedAt: new Date(), content: () => content });
        return { sizeBytes: content.length, exclusive: 'by-store', checkedByStore: true };
      },
      delete: async (name) => {
        await count('delete');
        this.remove(name);
      },
      sweep: () => count('list').then(() => 0),
      close: () => Promise.resolve(),
    };
  }

  // oxlint-disable-next-line typescript/require-await
  async *#list({ from, before }: NameRange): AsyncGenerator<StoredFile> {
    for (let next: string | undefined = from; next !== undefined && next < before;) {
      this.#requests.list += 1;
      const index = this.#indexOf(next);
      const page = this.#objects.slice(index, index + pageSize);
      next = this.#objects[index + pageSize]?.name;
      for (const { name, sizeBytes, modifiedAt } of page) yield { name, sizeBytes, modifiedAt };
    }
  }

  /** The position of the first name that isn't smaller. */
  #indexOf(name: string): number {
    let [low, high] = [0, this.#objects.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#objects[middle]?.name ?? '') < name) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function noRequests(): Requests {
  return { list: 0, read: 0, stat: 0, write: 0, delete: 0 };
}
