/** The page check, which a database must pass before its backup counts as good. */
import { checkDatabase } from '../bbolt/check.ts';
import type { Database } from '../bbolt/database.ts';
import type { Page } from '../bbolt/page.ts';
import { Failure, isOneOf } from '../../base/errors/failure.ts';
import type { RandomAccessSource } from '../../base/files/source.ts';
import type { NonExpiringKeyTotals } from '../../base/protocol/messages.ts';
import type { KeyValueParser } from './key-value.ts';
import { openDatabase } from './open-database.ts';
import { BucketRecordValidator } from './record-check.ts';
import { summarizeDatabase, type SnapshotSummary } from './summary.ts';

export interface IntactDatabase {
  readonly summary: SnapshotSummary;
  readonly unleased: NonExpiringKeyTotals;
}

export type PageCheckResult = IntactDatabase | { /** The first problem, with its page. */ readonly damage: string };

/** Collects data during the page check, which saves a second scan. */
export interface PageCheckListener {
  /** Called with each checked leaf of the `key` bucket, oldest first. */
  addLeaf(page: Page): void;
  /** Called only if the whole database is intact. */
  finish(summary: SnapshotSummary): void;
  /** Called after `finish`, for a listener that may need more than one scan. */
  rescan?(database: Database, signal?: AbortSignal): Promise<void>;
}

/**
 * Applies the page and record rules of `verifySnapshot`, and stops at the first problem. Doesn't hash, because callers
 * have just hashed the same bytes. Needs one bit per page and a few MiB.
 * @throws the source's error, or the signal's reason.
 */
export async function checkPages(
  source: RandomAccessSource,
  signal?: AbortSignal,
  listener?: PageCheckListener,
): Promise<PageCheckResult> {
  const keyCounter = new NonExpiringKeyCounter();
  const validator = new BucketRecordValidator({
    onRevision: (bytes, record, isDeletion) => keyCounter.add(bytes, record, isDeletion),
  });
  try {
    const database = await openDatabase(source);
    await checkDatabase(database, {
      onBranch: (bucket, page) => validator.checkPage(bucket, page),
      onLeaf: (bucket, page) => {
        validator.checkPage(bucket, page);
        if (bucket.name === 'key') listener?.addLeaf(page);
      },
      signal,
    });
    const summary = await summarizeDatabase(database);
    listener?.finish(summary);
    await listener?.rescan?.(database, signal);
    return { summary, unleased: keyCounter.total() };
  } catch (error) {
    const damage = damageFromError(error);
    if (damage === undefined) throw error;
    return { damage };
  }
}

/** Describes the damage if the error means a damaged database; otherwise undefined. */
export function damageFromError(error: unknown): string | undefined {
  const isDamage = error instanceof Failure && isOneOf(error.reason, 'snapshot-damaged', 'not-a-database');
  return isDamage ? (error.why ?? error.what) : undefined;
}

/** The most keys to track. A Map with this many small integers takes a few MiB. */
const maxTrackedKeys = 65_536;

/**
 * Measures long-lived data: live keys without a lease. Old revisions, free pages and Events are excluded, because they
 * fluctuate and a drop in them doesn't indicate data loss. To bound memory, only a hash-based sample is tracked beyond
 * 65,536 keys, and the totals are then estimates.
 */
export class NonExpiringKeyCounter {
  /** Bytes of key and value, by the key's hash. */
  readonly #sizes = new Map<number, number>();
  /** A key is in the sample if none of these bits is set in its hash. */
  #sampleMask = 0;

  /** Call with each record of the `key` bucket, oldest first. */
  add(bytes: Uint8Array, record: KeyValueParser, isDeletion: boolean): void {
    const { keyStart, keyEnd } = record;
    // `snapshot restore --bump-revision` leaves an empty key, which no client can read.
    if (keyEnd === keyStart) return;
    const hash = hashKey(bytes, keyStart, keyEnd);
    if ((hash & this.#sampleMask) !== 0) return;
    if (isDeletion || record.leaseOffset >= 0) this.#sizes.delete(hash);
    else this.#sizes.set(hash, keyEnd - keyStart + record.valueEnd - record.valueStart);
    if (this.#sizes.size > maxTrackedKeys) this.#halveSample();
  }

  total(): NonExpiringKeyTotals {
    const scale = this.#sampleMask + 1;
    return {
      keys: this.#sizes.size * scale,
      bytes: [...this.#sizes.values()].reduce((sum, size) => sum + size, 0) * scale,
    };
  }

  #halveSample(): void {
    this.#sampleMask = this.#sampleMask * 2 + 1;
    for (const hash of this.#sizes.keys()) if ((hash & this.#sampleMask) !== 0) this.#sizes.delete(hash);
  }
}

/** FNV-1a, folded so that the low bits depend on every bit of the key. */
function hashKey(bytes: Uint8Array, start: number, end: number): number {
  let hash = 0x811c9dc5 | 0;
  for (let offset = start; offset < end; offset++) hash = Math.imul(hash ^ (bytes[offset] ?? 0), 0x01000193);
  return hash ^ (hash >>> 16);
}
