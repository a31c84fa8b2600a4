/** Clocks that differ by more than this are treated as wrong. */
export const clockSkewToleranceMs = 5 * 60_000;

/** Whether `time` is ahead of `nowMs` by more than the allowed clock skew. */
export function isInFuture(time: string | number, nowMs: number): boolean {
  return new Date(time).getTime() > nowMs + clockSkewToleranceMs;
}

/** The tolerance for a store's timestamps, since S3 reports only whole seconds. */
const storeTimeToleranceMs = 1_000;

/**
 * When a snapshot was taken, in ms since 1970: the manifest's time, capped at the time it was stored. Without the cap,
 * a snapshot from a node whose clock is ahead would make retention delete the other snapshots.
 * @param storedAt the file's time according to the store.
 */
export function snapshotTimestampMs({ time }: { readonly time: string }, storedAt: Date | string): number {
  const manifestTimeMs = Date.parse(time);
  return Math.min(manifestTimeMs, maxSnapshotTimestampMs(storedAt));
}

/** The latest time at which a file stored at `storedAt` can have been taken. */
export function maxSnapshotTimestampMs(storedAt: Date | string): number {
  const storedMs = new Date(storedAt).getTime();
  // If the store reports no time, `storedAt` is the 1970 epoch, and there is no upper bound.
  return storedMs > 0 ? storedMs + storeTimeToleranceMs : Infinity;
}

/** How far before a backup the search by name begins. A name has the time at which its backup began, by its node's clock. */
export const nameTimeMarginMs = 10 * 60_000;
