/** The page check, which a database must pass before its backup counts as good. */
import { checkDatabase } from '../bbolt/check.ts';
import type { Page } from '../bbolt/page.ts';
import { Failure, isOneOf } from '../failure.ts';
import type { RandomAccessSource } from '../files/source.ts';
import type { NonExpiringKeyTotals } from '../protocol/messages.ts';
import { openDatabase } from './open-database.ts';
import { BucketRecordValidator } from './record-check.ts';
import { summarizeDatabase, type SnapshotSummary } from './summary.ts';
import { NonExpiringKeyCounter } from './unleased-keys.ts';

export interface IntactDatabase {
  readonly summary: SnapshotSummary;
  readonly unleased: NonExpiringKeyTotals;
}

export type PageCheckResult = IntactDatabase | { /** The first problem, with its page. */ readonly damage: string };

/** Gathers something during the check, which saves a scan. */
export interface PageCheckListener {
  /** Called with each checked leaf of the `key` bucket, oldest first. */
  addLeaf(page: Page): void;
  /** Called only if the whole database is sound. */
  finish(summary: SnapshotSummary): void;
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
  const keys = new NonExpiringKeyCounter();
  const records = new BucketRecordValidator({
    onRevision: (bytes, record, isDeletion) => keys.see(bytes, record, isDeletion),
  });
  try {
    const database = await openDatabase(source);
    await checkDatabase(database, {
      onBranch: (bucket, page) => records.page(bucket, page),
      onLeaf: (bucket, page) => {
        records.page(bucket, page);
        if (bucket.name === 'key') listener?.addLeaf(page);
      },
      signal,
    });
    const summary = await summarizeDatabase(database);
    listener?.finish(summary);
    return { summary, unleased: keys.total() };
  } catch (thrown) {
    const damage = damageFromError(thrown);
    if (damage === undefined) throw thrown;
    return { damage };
  }
}

/** Describes the damage if the error means a damaged database; otherwise undefined. */
export function damageFromError(thrown: unknown): string | undefined {
  const isDamage = thrown instanceof Failure && isOneOf(thrown.reason, 'snapshot-damaged', 'not-a-database');
  return isDamage ? (thrown.why ?? thrown.what) : undefined;
}
