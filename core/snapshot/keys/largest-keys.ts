/** Names that are kept: a map cannot show more, nor anybody read them. */
const mostKept = 1_000;

export interface KeySize {
  /** latin1, a character for each byte. */
  readonly key: string;
  /** Of its last revision; 0 where that is a deletion. */
  readonly liveBytes: number;
  /** Revisions that were overwritten or deleted since, deletions included. */
  readonly oldRevisions: number;
  readonly oldBytes: number;
}

/** Finds the keys that take most, with their history. Holds 24 bytes a key, and the names of the largest alone. */
export class LargestKeys {
  /** By the number of the key. */
  #live = new Float64Array(1024);
  #old = new Float64Array(1024);
  #revisions = new Float64Array(1024);
  readonly #names = new Map<number, string>();
  /** Who takes less is not among the largest, as far as is known. Sizes only grow, so nobody is missed: his last revision counts him in. */
  #leastBytes = 0;

  /** Adds a revision. @param number counts the keys: 0 for the first that was met. */
  add(number: number, revision: { readonly sizeBytes: number; readonly isLive: boolean }, name: () => string): void {
    if (number >= this.#live.length) this.#grow();
    if (revision.isLive) this.#live[number] = revision.sizeBytes;
    else {
      this.#old[number] = (this.#old[number] ?? 0) + revision.sizeBytes;
      this.#revisions[number] = (this.#revisions[number] ?? 0) + 1;
    }
    if (this.#sizeOf(number) <= this.#leastBytes || this.#names.has(number)) return;
    this.#names.set(number, name());
    if (this.#names.size >= 2 * mostKept) this.#forgetSmallest();
  }

  /** The largest first. */
  largest(): KeySize[] {
    this.#forgetSmallest();
    return [...this.#names].map(([number, key]) => ({
      key,
      liveBytes: this.#live[number] ?? 0,
      oldRevisions: this.#revisions[number] ?? 0,
      oldBytes: this.#old[number] ?? 0,
    }));
  }

  #sizeOf(number: number): number {
    return (this.#live[number] ?? 0) + (this.#old[number] ?? 0);
  }

  #forgetSmallest(): void {
    const bySize = [...this.#names].sort(([one], [other]) => this.#sizeOf(other) - this.#sizeOf(one));
    this.#names.clear();
    for (const [number, name] of bySize.slice(0, mostKept)) this.#names.set(number, name);
    const smallest = bySize[mostKept - 1];
    if (smallest !== undefined) this.#leastBytes = this.#sizeOf(smallest[0]);
  }

  #grow(): void {
    const larger = (numbers: Float64Array) => {
      const grown = new Float64Array(2 * numbers.length);
      grown.set(numbers);
      return grown;
    };
    [this.#live, this.#old, this.#revisions] = [larger(this.#live), larger(this.#old), larger(this.#revisions)];
  }
}
