import type { Tree } from './read-database.ts';
import { flag, type Change, type Records } from './records.ts';

/** etcd's state as far as it is known, and how far that knowledge can be trusted. */
export class Keyspace {
  readonly records: Records;
  /** The numbers of the changes, by revision. */
  readonly history: number[] = [];
  revision = 1;
  compacted = 0;
  /** Every change after this revision is in the history. */
  completeFrom = 0;
  /** Lease IDs and their TTLs in seconds. */
  leases = new Map<bigint, bigint>();
  /** Each alarm as `TYPE/MEMBER`. */
  alarms = new Set<string>();
  readonly #trees: readonly Tree[];
  /** For each key, the number of its last change, or -1. */
  readonly #latest: number[] = [];
  /** For each position in the history, what `#latest` was before. */
  readonly #replaced: number[] = [];
  /** Every key that was ever attached to each lease. */
  readonly #attached = new Map<bigint, number[]>();

  constructor(records: Records, trees: readonly Tree[]) {
    this.records = records;
    this.#trees = trees;
  }

  push(id: number): void {
    const { key, lease, main } = this.records.get(id);
    while (this.#latest.length <= key) this.#latest.push(-1);
    this.history.push(id);
    this.#replaced.push(this.#latest[key] ?? -1);
    this.#latest[key] = id;
    this.revision = main;
    if (lease !== 0n && this.#attached.get(lease)?.push(key) === undefined) this.#attached.set(lease, [key]);
  }

  /** Undoes the changes after the first `length`. */
  truncate(length: number, revision: number): void {
    while (this.history.length > length)
      this.#latest[this.records.get(this.history.pop() ?? 0).key] = this.#replaced.pop() ?? -1;
    this.revision = revision;
  }

  /** The key's last known change. A change that is certainly not its last one is returned too: see `isOutdated`. */
  last(key: number): Change | undefined {
    const id = this.#latest[key] ?? -1;
    return id < 0 ? undefined : this.records.get(id);
  }

  live(key: number): Change | undefined {
    const change = this.last(key);
    return change === undefined || change.version === 0 || this.isOutdated(change) ? undefined : change;
  }

  keysOf(lease: bigint): number[] {
    return [...new Set(this.#attached.get(lease))].filter((key) => this.live(key)?.lease === lease);
  }

  /** Whether no unknown change can have replaced this one. */
  isCurrent({ main, trees }: Change): boolean {
    const { completeFrom } = this;
    return main >= completeFrom || this.#trees.some(({ bit, vouchedTo }) => trees & bit && vouchedTo >= completeFrom);
  }

  /** Whether a compaction removed this change from a readable page, which proves that its key changed again. */
  isOutdated(change: Change): boolean {
    const { main, trees } = change;
    if (this.isCurrent(change)) return false;
    return this.#trees.some(
      ({ bit, compacted, gaps }) =>
        (trees & bit) === 0 &&
        main <= compacted &&
        compacted <= this.revision &&
        !gaps.some(({ from, below }) => (from?.main ?? 0) <= main && main <= (below?.main ?? Infinity)),
    );
  }

  /** Whether every key that exists is known. */
  get isWhole(): boolean {
    return (
      this.completeFrom <= 1 ||
      this.#trees.some(
        ({ compacted, gaps }) =>
          this.completeFrom <= compacted &&
          compacted <= this.revision &&
          gaps.every(({ from }) => (from?.main ?? 0) > compacted),
      )
    );
  }

  /** Whether the key's state, be it a value or its absence, is certain. */
  isKnown(key: number): boolean {
    const change = this.last(key);
    return change !== undefined && this.isCurrent(change) ? true : this.isWhole;
  }

  /** Adds a change from a database file, and notes whether changes are missing before it. */
  adopt(id: number): void {
    const { main, sub } = this.records.get(id);
    const previous = this.#lastChange();
    const follows =
      sub === 0
        ? main === this.revision + 1 && this.#hasEnded(previous)
        : main === previous?.main && sub === previous.sub + 1;
    if (!follows) this.completeFrom = sub === 0 ? main - 1 : main;
    this.push(id);
  }

  /** Declares that no more changes up to this revision will be found. */
  skipTo(revision: number): void {
    if (revision > this.revision || !this.#hasEnded(this.#lastChange()))
      this.completeFrom = Math.max(revision, this.revision);
    this.revision = Math.max(revision, this.revision);
  }

  #lastChange(): Change | undefined {
    const id = this.history.at(-1);
    return id === undefined ? undefined : this.records.get(id);
  }

  #hasEnded(last: Change | undefined): boolean {
    return last?.main !== this.revision || (last.flags & flag.endsRevision) !== 0;
  }
}
