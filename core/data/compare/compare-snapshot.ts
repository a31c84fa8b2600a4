/** Works out what a restore would change. Runs wherever the snapshot is: in the plugin or on a node. */
import type { SnapshotSummary } from '../database/summary.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { Failure } from '../../base/errors/failure.ts';
import { failureToRecord } from '../../base/protocol/failure-record.ts';
import type { LiveKey } from '../../base/protocol/key-records.ts';
import type { FailureRecord, KeyListingSource } from '../../base/protocol/messages.ts';
import type { SnapshotManifest } from '../snapshot/manifest.ts';
import { type KeyDiffSummary, KeyDiffCounter } from './difference.ts';

/** For `-o json`. Counts are complete, but the lists are capped. */
export type DataLossDocument = LiveComparison | SkippedComparison;

export interface LiveComparison {
  readonly snapshot: { readonly file: string; readonly revision: number; readonly keys: number };
  readonly live: KeyListingSource & { readonly keys: number };
  /** In etcd, but not in the snapshot. */
  readonly lost: KeyDiffSummary;
  /** In the snapshot, but not in etcd. */
  readonly broughtBack: KeyDiffSummary;
  /** In both, but changed since the snapshot. */
  readonly setBack: KeyDiffSummary | null;
  /** Why `setBack` is null. */
  readonly setBackUnknown?: string;
}

export interface SkippedComparison {
  readonly snapshot: { readonly file: string; readonly revision: number };
  readonly live: null;
  /** Why the running etcd couldn't be read. */
  readonly unreadable: FailureRecord;
}

export interface LiveKeyListing {
  readonly source: KeyListingSource;
  readonly keys: AsyncIterable<LiveKey>;
}

interface CompareOptions {
  /** The snapshot's name, as shown to the user. */
  readonly file: string;
  /** See `lastSnapshotRevision`. */
  readonly revision: number;
  readonly manifest: SnapshotManifest | undefined;
  /** The snapshot's keys, ascending. Called once per attempt. */
  readonly keys: () => AsyncIterable<LiveKey>;
  /** The node whose member `openLive` reads. */
  readonly node: string;
  readonly openLive: () => Promise<LiveKeyListing>;
  readonly clusterUid?: string | undefined;
  readonly etcdPrefix?: string | undefined;
  /** Selects the differences to report. It is called for every key. */
  readonly includes?: ((key: string) => boolean) | undefined;
  readonly signal: AbortSignal;
}

/**
 * The last revision in a snapshot's history. This may be the compacted revision, because compaction removes all other
 * trace of trailing deletions.
 */
export function lastSnapshotRevision({ revision, compactedRevision = 0 }: SnapshotSummary): number {
  return Math.max(revision, compactedRevision);
}

/** A compaction aborts a key listing, so allow retries. API servers compact every five minutes. */
const maxAttempts = 3;

/** @returns a document with `live: null` and the reason if etcd is unreadable. @throws the errors of `keys`. */
export async function compareSnapshot(options: CompareOptions): Promise<DataLossDocument> {
  const { file, revision, manifest, node, clusterUid, etcdPrefix, includes, signal } = options;
  for (let attempt = 1; ; attempt += 1) {
    const liveKeys = new LiveKeys(options);
    try {
      const comparison = await compareKeys({
        live: liveKeys,
        snapshot: options.keys(),
        snapshotRevision: revision,
        etcdPrefix,
        includes,
      });
      return buildLiveComparison({ file, revision, comparison, live: liveKeys.source, manifest, clusterUid });
    } catch (error) {
      signal.throwIfAborted();
      if (liveKeys.failure === undefined) throw error;
      if (liveKeys.failure.reason === 'keys-compacted' && attempt < maxAttempts) continue;
      return { snapshot: { file, revision }, live: null, unreadable: failureToRecord(liveKeys.failure, node) };
    }
  }
}

/** The keys of the running etcd. The request is sent when iteration starts. */
class LiveKeys implements AsyncIterable<LiveKey> {
  readonly #options: CompareOptions;
  #source: KeyListingSource | undefined;
  /** The failure that cut the listing short. */
  failure: Failure | undefined;

  constructor(options: CompareOptions) {
    this.#options = options;
  }

  /** Available once iteration has started. */
  get source(): KeyListingSource {
    if (this.#source === undefined) throw new Error('no key has been asked for');
    return this.#source;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<LiveKey, void, undefined> {
    try {
      const { source, keys } = await this.#options.openLive();
      this.#source = source;
      yield* keys;
    } catch (error) {
      if (error instanceof Failure) this.failure = error;
      throw error;
    }
  }
}

function buildLiveComparison(options: {
  readonly file: string;
  readonly revision: number;
  readonly comparison: KeyComparison;
  readonly live: KeyListingSource;
  readonly manifest: SnapshotManifest | undefined;
  readonly clusterUid: string | undefined;
}): LiveComparison {
  const { file, revision, comparison, live, manifest, clusterUid } = options;
  const { uid, name } = manifest?.cluster ?? {};
  const isFromOtherCluster = uid !== undefined && clusterUid !== undefined && uid !== clusterUid;
  const unknownReason = isFromOtherCluster
    ? `the snapshot is from another cluster, ${name ?? uid}`
    : comparison.whyUnknown(live.revision);
  return {
    snapshot: { file, revision, keys: comparison.snapshotKeys },
    live: { ...live, keys: comparison.liveKeys },
    lost: comparison.onlyLive,
    broughtBack: comparison.onlySnapshot,
    setBack: unknownReason === undefined ? comparison.changed : null,
    ...(unknownReason === undefined ? {} : { setBackUnknown: unknownReason }),
  };
}

/** A key's state in etcd or in a snapshot. `key` has one character per byte. */
export interface KeyState extends KeyWriteRevisions {
  readonly key: string;
}

export interface KeyComparison {
  readonly liveKeys: number;
  readonly snapshotKeys: number;
  readonly inBoth: number;
  /** Keys that exist now but not in the snapshot. A restore would lose them. */
  readonly onlyLive: KeyDiffSummary;
  /** Keys that are in the snapshot but don't exist now. A restore would bring them back. */
  readonly onlySnapshot: KeyDiffSummary;
  /**
   * Keys in both, with different mod revisions. A restore would revert them. Valid only if `whyUnknown` returns
   * undefined.
   */
  readonly changed: KeyDiffSummary;
  /** Why `changed` is meaningless, given the running etcd's revision; undefined if it is valid. */
  readonly whyUnknown: (liveRevision: number) => string | undefined;
}

/**
 * Compares the sorted keys of a running etcd and a snapshot by their revisions.
 * @throws either source's error.
 */
export async function compareKeys(options: {
  readonly live: AsyncIterable<KeyState>;
  readonly snapshot: AsyncIterable<KeyState>;
  /** The last revision of the snapshot's history, compacted or not. */
  readonly snapshotRevision: number;
  readonly etcdPrefix?: string | undefined;
  readonly includes?: CompareOptions['includes'];
}): Promise<KeyComparison> {
  const { etcdPrefix, includes } = options;
  const createCounter = () => new KeyDiffCounter(omitUndefined({ etcdPrefix }));
  const [onlyLive, onlySnapshot, changed] = [createCounter(), createCounter(), createCounter()];
  const historyCheck = new SharedHistoryCheck(options.snapshotRevision);
  const counts = { live: 0, snapshot: 0, both: 0 };
  for await (const { key, first: snapshotKey, second: liveKey } of joinKeys(options.snapshot, options.live)) {
    const isIncluded = includes?.(key) ?? true;
    if (liveKey === undefined) {
      counts.snapshot += 1;
      if (isIncluded) onlySnapshot.add(key);
    } else if (snapshotKey === undefined) {
      counts.live += 1;
      if (isIncluded) onlyLive.add(key);
      historyCheck.recordLiveOnly(liveKey);
    } else {
      counts.both += 1;
      historyCheck.recordShared(liveKey, snapshotKey);
      if (isIncluded && liveKey.modRevision !== snapshotKey.modRevision) changed.add(key);
    }
  }
  return {
    liveKeys: counts.live + counts.both,
    snapshotKeys: counts.snapshot + counts.both,
    inBoth: counts.both,
    onlyLive: onlyLive.finish(),
    onlySnapshot: onlySnapshot.finish(),
    changed: changed.finish(),
    whyUnknown: (liveRevision) => historyCheck.whyIncomparable(liveRevision),
  };
}

/** A key, and its state in each of two listings that has it. */
export interface KeyPair<First, Second> {
  readonly key: string;
  readonly first: First | undefined;
  readonly second: Second | undefined;
}

/**
 * Merge-joins two ascending listings, holding one key from each in memory. Starts the second listing only when the
 * first has yielded a key, since a snapshot may begin with a long scan.
 */
export async function* joinKeys<First extends KeyState, Second extends KeyState>(
  firstKeys: AsyncIterable<First>,
  secondKeys: AsyncIterable<Second>,
): AsyncGenerator<KeyPair<First, Second>, void, undefined> {
  await using firstIterator = withoutEmptyKey(firstKeys);
  await using secondIterator = withoutEmptyKey(secondKeys);
  let first = (await firstIterator.next()).value;
  let second = (await secondIterator.next()).value;
  for (;;) {
    const key = first !== undefined && (second === undefined || first.key < second.key) ? first.key : second?.key;
    if (key === undefined) return;
    const pair = {
      key,
      first: first?.key === key ? first : undefined,
      second: second?.key === key ? second : undefined,
    };
    yield pair;
    if (pair.first !== undefined) first = (await firstIterator.next()).value;
    if (pair.second !== undefined) second = (await secondIterator.next()).value;
  }
}

/** Skips the empty key. etcdutl writes that key when it restores with a bumped revision, but no client can read it. */
async function* withoutEmptyKey<Key extends KeyState>(
  keys: AsyncIterable<Key>,
): AsyncGenerator<Key, undefined, undefined> {
  for await (const state of keys) if (state.key !== '') yield state;
}

/**
 * Decides whether a revision number means the same write in a snapshot and in a running etcd. Only then does an equal
 * revision mean "unchanged" and a different one "changed". Cluster ids can't tell: the id changes with a restore, and
 * two restores with the same token give the same id. So we compare the keys that both sides have.
 *
 * **When it holds.** The running etcd continued from the snapshot. Or both share a common past, and the running etcd
 * was restored with a revision bump, so that its later writes use revisions that the snapshot's history never reached.
 *
 * **The test.** Let S be the snapshot's last revision. In both cases, every create or mod revision up to S in the
 * running etcd belongs to the common past; call the newest P. The snapshot either agrees on such a revision, or rewrote
 * the key after the fork, at a revision above P. So we require that etcd is at S or later, that some key agrees on an
 * old revision, and that no disagreeing key has a revision up to P in the snapshot.
 *
 * **What it rejects.** A cluster restored without a bump reuses revisions of the snapshot's history: P is one of them,
 * and the snapshot disagrees there. An unrelated cluster disagrees on its early objects. A false positive needs
 * agreement wherever both sides show the same revision, so "unchanged" can be wrong only for keys that two histories
 * happened to write at the same revision.
 */
type KeyWriteRevisions = Pick<LiveKey, 'createRevision' | 'modRevision'>;

class SharedHistoryCheck {
  readonly #snapshotRevision: number;
  #sharedKeyCount = 0;
  #matchCount = 0;
  /**
   * The newest create or mod revision in the running etcd that doesn't exceed the snapshot's revision (P in the
   * explanation above).
   */
  #newestSharedRevision = 0;
  #earliestMismatch = Infinity;

  constructor(snapshotRevision: number) {
    this.#snapshotRevision = snapshotRevision;
  }

  /** Records a key that exists in etcd but not in the snapshot. */
  recordLiveOnly(live: KeyWriteRevisions): void {
    this.#recordLiveRevision(live.createRevision);
    this.#recordLiveRevision(live.modRevision);
  }

  recordShared(live: KeyWriteRevisions, snapshot: KeyWriteRevisions): void {
    this.#sharedKeyCount += 1;
    this.#compare(live.createRevision, snapshot.createRevision);
    this.#compare(live.modRevision, snapshot.modRevision);
  }

  #compare(liveRevision: number, revisionInSnapshot: number): void {
    this.#recordLiveRevision(liveRevision);
    if (liveRevision > this.#snapshotRevision) return;
    if (liveRevision === revisionInSnapshot) this.#matchCount += 1;
    else this.#earliestMismatch = Math.min(this.#earliestMismatch, revisionInSnapshot);
  }

  #recordLiveRevision(liveRevision: number): void {
    if (liveRevision <= this.#snapshotRevision) {
      this.#newestSharedRevision = Math.max(this.#newestSharedRevision, liveRevision);
    }
  }

  /** Call after all keys. Returns why revisions can't be compared, or undefined if they can. */
  whyIncomparable(liveRevision: number): string | undefined {
    if (liveRevision < this.#snapshotRevision) {
      return `the snapshot (revision ${this.#snapshotRevision}) is ahead of etcd (revision ${liveRevision}), so their revisions cannot be compared`;
    }
    if (this.#earliestMismatch <= this.#newestSharedRevision) {
      return 'snapshot and etcd have different writes at the same revisions: they are from different clusters, or one was restored without a revision bump';
    }
    if (this.#sharedKeyCount > 0 && this.#matchCount === 0) {
      return 'no key in both was last written before the snapshot: nothing shows that they are from the same cluster';
    }
    return undefined;
  }
}
