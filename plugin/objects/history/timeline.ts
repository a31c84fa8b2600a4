/** The changes from all sources, merged by revision. Holds references to values, not the values themselves. */
import type { KeyHistoryChange, RevisionSpan, RevisionTime } from '../../../core/data/snapshot/history/changes.ts';
import { isInRange } from '../../../core/data/wal/request.ts';

export interface HistorySource {
  readonly kind: 'etcd' | 'log' | 'increment' | 'backup';
  /** The name of the node or file. */
  readonly name: string;
  readonly span: RevisionSpan;
}

export interface KeyVersion extends KeyHistoryChange {
  /** Absent for a deletion. */
  readonly value?: (() => Buffer) | undefined;
  /** The sources that have this version, in the order in which they were searched. */
  readonly sources: readonly HistorySource[];
}

/** What is known about a key at one revision. */
export interface KeyStateAtRevision {
  readonly key: string;
  /** Undefined if the key existed, but no source has its value. */
  readonly version: KeyVersion | undefined;
  /** False if the key may have changed after this version. */
  readonly isExact: boolean;
  /** If `version` is undefined, the next known version of the same object. */
  readonly laterVersion?: KeyVersion;
}

export class KeyHistoryTimeline {
  readonly sources: HistorySource[] = [];
  readonly ticks: RevisionTime[] = [];
  /** Deletions of key ranges. A write-ahead log records only the range, not the keys that were in it. */
  readonly ranges: KeyVersion[] = [];
  readonly #versionsByKey = new Map<string, Map<string, KeyVersion>>();
  /** The ranges of revisions that the sources cover. */
  readonly #coveredRanges: Record<'all' | 'without logs', readonly RevisionRange[]> = { all: [], 'without logs': [] };
  #sortedTickCount = 0;
  /** Caches `#matchRangesToKeys` until the next source is added. */
  #rangesByKey: ReadonlyMap<string, readonly KeyVersion[]> | undefined;

  add(source: HistorySource, changes: readonly Omit<KeyVersion, 'sources'>[]): void {
    this.sources.push(source);
    this.#rangesByKey = undefined;
    this.#coveredRanges.all = mergeRange(this.#coveredRanges.all, source.span);
    if (source.kind !== 'log') {
      this.#coveredRanges['without logs'] = mergeRange(this.#coveredRanges['without logs'], source.span);
    }
    for (const change of changes) {
      if (change.end !== undefined) {
        this.ranges.push({ ...change, sources: [source] });
        continue;
      }
      const versions = this.#versionsByKey.get(change.key) ?? new Map<string, KeyVersion>();
      const id = `${change.revision} ${change.value === undefined}`;
      const existingVersion = versions.get(id);
      const previous = existingVersion?.previous ?? change.previous;
      const isEstimate = change.isEstimate === true && existingVersion?.isEstimate !== false;
      versions.set(id, {
        ...(existingVersion ?? change),
        previous,
        isEstimate,
        sources: [...(existingVersion?.sources ?? []), source],
      });
      this.#versionsByKey.set(change.key, versions);
    }
  }

  keys(): string[] {
    return [...this.#versionsByKey.keys()].sort();
  }

  /** Oldest first. */
  versionsOf(key: string): KeyVersion[] {
    const keyVersions = [...(this.#versionsByKey.get(key)?.values() ?? [])];
    const rangeDeletions = (this.#rangesByKey ??= this.#matchRangesToKeys()).get(key) ?? [];
    const candidates = [...keyVersions, ...rangeDeletions.map((range) => ({ ...range, key }))]
      // Drop an estimated revision if a database or an increment covers it, since those have the exact revision.
      .filter(({ isEstimate, revision }) => isEstimate !== true || !this.covers(revision - 1, revision, 'without logs'))
      .filter((version) => version.isEstimate !== true || !this.#isInLongerLog(version))
      .sort((a, b) => a.revision - b.revision || Number(!a.value) - Number(!b.value));
    const versions: KeyVersion[] = [];
    for (const candidate of candidates) {
      const previousVersion = versions.at(-1);
      const isRedundantDeletion =
        candidate.value === undefined &&
        previousVersion?.value === undefined &&
        (previousVersion ?? candidate.end) !== undefined;
      if (!isRedundantDeletion) versions.push(candidate);
    }
    return versions;
  }

  /** The range deletions that include each key. One `del --older-than` can leave a range for every few keys. */
  #matchRangesToKeys(): Map<string, KeyVersion[]> {
    const rangesByKey = new Map<string, KeyVersion[]>();
    const keys = this.ranges.length === 0 ? [] : this.keys();
    for (const range of this.ranges) {
      const bounds = { key: range.key, end: range.end ?? '' };
      const first = countLeading(keys, (key) => key < range.key);
      const end = countLeading(keys, (key) => key < range.key || isInRange(key, bounds));
      for (const key of keys.slice(first, end)) {
        const ranges = rangesByKey.get(key) ?? [];
        ranges.push(range);
        rangesByKey.set(key, ranges);
      }
    }
    return rangesByKey;
  }

  /**
   * Whether a log that starts earlier also covers this revision. The members' logs begin at different entries, so they
   * may estimate different revisions for the same change.
   */
  #isInLongerLog({ revision, sources }: KeyVersion): boolean {
    const from = Math.min(...sources.map(({ span }) => span.from));
    return this.sources.some(({ kind, span }) => kind === 'log' && span.from < from && revision <= span.to);
  }

  /** The end of the unbroken range of known revisions that starts at `from`. */
  coverageEnd(from: number, scope?: 'without logs'): number {
    return this.#coveredRanges[scope ?? 'all'].find((range) => range.from <= from && from <= range.to)?.to ?? from;
  }

  /** The start of the unbroken range of known revisions that ends at `to`, leaving out the logs. */
  coverageStart(to: number): number {
    return this.#coveredRanges['without logs'].find((range) => range.from <= to && to <= range.to)?.from ?? to;
  }

  covers(from: number, to: number, scope?: 'without logs'): boolean {
    return this.coverageEnd(from, scope) >= to;
  }

  /** The newest source that has a full state at or before this revision. */
  baseAt(revision: number): HistorySource | undefined {
    const bases = this.sources.filter(({ span }) => span.isWhole && span.from <= revision);
    return bases.sort((a, b) => b.span.to - a.span.to)[0];
  }

  /** The last revision at which this version is known to have been current. */
  knownUntil(version: KeyVersion, next: KeyVersion | undefined): number {
    if (next?.previous === version.revision) return next.revision - 1;
    const lastSeenRevision = Math.max(
      version.revision,
      ...version.sources.map(({ span }) => (span.isWhole ? span.from : 0)),
    );
    // The next change may refer to an intermediate version that no source has. In that case, `version` was current only
    // until that intermediate revision.
    const missingRevision =
      version.isEstimate !== true && (next?.previous ?? 0) > version.revision ? next?.previous : undefined;
    return Math.min(this.coverageEnd(lastSeenRevision), (missingRevision ?? next?.revision ?? Infinity) - 1);
  }

  /** The keys that existed at a revision, as far as the sources tell. */
  stateAt(revision: number): KeyStateAtRevision[] {
    const baseSource = this.baseAt(revision);
    return this.keys().flatMap((key): KeyStateAtRevision[] => {
      const versions = this.versionsOf(key);
      const next = versions.find((version) => version.revision > revision);
      // For revisions that the base covers, trust only the base. Other sources may be from a history that a restore has
      // discarded.
      const isTrusted = (version: KeyVersion) =>
        baseSource === undefined ||
        version.revision > baseSource.span.to ||
        version.sources.includes(baseSource) ||
        version.end !== undefined;
      const version = versions.findLast((version) => version.revision <= revision && isTrusted(version));
      if (version?.value !== undefined) return [{ key, version, isExact: this.knownUntil(version, next) >= revision }];
      const existed = next !== undefined && next.previous !== 0 && this.covers(revision, next.revision);
      return existed ? [{ key, version: undefined, isExact: false, laterVersion: next }] : [];
    });
  }

  /** The times between which a revision was written. */
  timeOf(revision: number): { readonly afterMs: number; readonly beforeMs: number } {
    // Ticks are only ever appended, so an unchanged length means that they are still sorted.
    if (this.#sortedTickCount !== this.ticks.length) this.ticks.sort((a, b) => a.revision - b.revision);
    this.#sortedTickCount = this.ticks.length;
    const index = countLeading(this.ticks, (tick) => tick.revision < revision);
    const beforeMs = this.ticks[index]?.timeMs ?? Infinity;
    return { afterMs: Math.min(this.ticks[index - 1]?.timeMs ?? -Infinity, beforeMs), beforeMs };
  }
}

/** Counts the items that pass the test, by binary search. They must all come before those that fail it. */
function countLeading<Item>(items: readonly Item[], passes: (item: Item) => boolean): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (passes(items[middle] as Item)) low = middle + 1;
    else high = middle;
  }
  return low;
}

type RevisionRange = Pick<RevisionSpan, 'from' | 'to'>;

/** Adds a span to a list of revision ranges, merging it with any range that it touches. */
function mergeRange(ranges: readonly RevisionRange[], span: RevisionRange): RevisionRange[] {
  const touchingRanges = [span, ...ranges.filter(({ from, to }) => from <= span.to && span.from <= to)];
  const mergedRange = {
    from: Math.min(...touchingRanges.map(({ from }) => from)),
    to: Math.max(...touchingRanges.map(({ to }) => to)),
  };
  return [...ranges.filter((range) => !touchingRanges.includes(range)), mergedRange];
}
