import { readSnapshots, type CatalogEntry } from '../../../core/backups/catalog.ts';
import { listPeriod, type ListedFiles } from '../../../core/backups/list-files.ts';
import { manifestPath } from '../../../core/data/snapshot/manifest.ts';
import { bundleSuffix, parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import { nameTimeMarginMs } from '../../../core/data/snapshot/taken-at.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { snapshotNameOf } from '../retain.ts';

const minuteMs = 60_000;
/**
 * Backups younger than this are always read with their whole chains, because merging increments builds on them and
 * deletes them.
 */
const recentWindowMs = 30 * minuteMs;
/** How far back to list. These periods are tried in order, until a listing includes a usable full backup. */
const lookbackPeriodsMs = [3, 26, 8 * 24, 64 * 24].map((hours) => hours * 60 * minuteMs);

export interface RecentBackups {
  /** The listed backups whose names are dated `fromMs` or later, or that were stored since. Newest first. */
  readonly entries: readonly CatalogEntry[];
  /** The start of the period. 0 if the period covers all of the schedule's backups. */
  readonly fromMs: number;
  /**
   * The start of the period by the store's clock. Names alone aren't enough, because a node whose clock is behind puts
   * earlier times in its backups' names.
   */
  readonly storedFromMs: number;
  /** The sizes of the recovery bundles that were listed. */
  readonly bundleBytes: ReadonlyMap<string, number>;
  /** The size of the earlier backups that were listed but not read. */
  readonly unreadBytes: number;
}

/**
 * Yields a schedule's backups over increasingly long periods, each beginning just before a full backup. The caller
 * stops once it has found a usable chain, so the number of store requests depends on that chain's length and not on the
 * size of the store. The last period covers all of the schedule's backups.
 * @param options.listFromMs where to begin listing: usually the `fromMs` that was enough last time.
 * @throws {Failure} store errors.
 */
export async function* readRecentBackups(options: {
  readonly store: Store;
  /** All of the store's files, if the caller has just listed them. */
  readonly files: ListedFiles | undefined;
  /** The name prefixes that the schedule has used since a given time. */
  readonly prefixesSince: (timeMs: number) => Iterable<string>;
  readonly listFromMs: number | undefined;
  readonly signal: AbortSignal;
}): AsyncGenerator<RecentBackups, void, undefined> {
  const { store, prefixesSince, listFromMs, signal } = options;
  const allFiles = options.files;
  const fileLister = allFiles === undefined ? store : { list: () => allFiles.values() };
  const nowMs = Date.now();
  const earlierStartsMs = [...lookbackPeriodsMs.map((lookbackMs) => nowMs - lookbackMs), 0].filter(
    (timeMs) => timeMs >= 0 && timeMs < (listFromMs ?? Infinity),
  );
  // Each period begins before a full backup, so that it can be compared with the preceding increment.
  let readFromMs = nowMs - recentWindowMs - nameTimeMarginMs;
  let periodCount = 0;
  for (const listedFromMs of listFromMs === undefined ? earlierStartsMs : [listFromMs, ...earlierStartsMs]) {
    const files = await listPeriod(fileLister, { prefixes: prefixesSince(listedFromMs), fromMs: listedFromMs }, signal);
    const backupFiles = [...files.values()].flatMap((file) => {
      const parsedName = parseBackupFileName(snapshotNameOf(file.name));
      return parsedName === undefined ? [] : [{ file, kind: parsedName.kind, timeMs: parsedName.time.getTime() }];
    });
    const bundles = [...files.values()].filter(({ name }) => name.endsWith(bundleSuffix));
    const bundleBytes = new Map(bundles.map(({ name, sizeBytes }) => [name, sizeBytes]));
    const periodStartsMs = new Set(
      backupFiles.filter(({ kind }) => kind === 'db').map(({ timeMs }) => timeMs - nameTimeMarginMs),
    );
    const untriedStartsMs = [...periodStartsMs].filter((timeMs) => timeMs >= listedFromMs && timeMs < readFromMs);
    untriedStartsMs.sort((a, b) => b - a);
    const readPeriod = async (fromMs: number): Promise<RecentBackups> => {
      const firstFullFiles = backupFiles.filter(
        ({ kind, timeMs }) => kind === 'db' && timeMs === fromMs + nameTimeMarginMs,
      );
      const storedFromMs =
        firstFullFiles.length === 0 ? fromMs : Math.max(...firstFullFiles.map(({ file }) => file.modifiedAt.getTime()));
      const recentlyStoredNames = new Set(
        backupFiles
          .filter(({ file }) => file.modifiedAt.getTime() > storedFromMs)
          .map(({ file }) => snapshotNameOf(file.name)),
      );
      const { earlier = [], later = [] } = Object.groupBy(backupFiles, ({ file, timeMs }) =>
        timeMs < fromMs && !recentlyStoredNames.has(snapshotNameOf(file.name)) ? 'earlier' : 'later',
      );
      const filesToRead: ListedFiles = new Map(later.map(({ file }) => [file.name, file]));
      const unreadBytes = earlier
        .filter(({ file }) => files.has(manifestPath(file.name)))
        .reduce((sum, { file }) => sum + file.sizeBytes, 0);
      const entries = await readSnapshots(store, filesToRead, signal);
      return { entries, fromMs, storedFromMs, bundleBytes, unreadBytes };
    };
    // Go back in exponentially growing steps. Otherwise a store full of unusable backups would be assessed once per
    // backup.
    for (let index = 0; index < untriedStartsMs.length; index += 2 ** Math.max(0, periodCount - 2)) {
      readFromMs = untriedStartsMs[index] ?? 0;
      periodCount += 1;
      yield await readPeriod(readFromMs);
    }
    if (listedFromMs === 0) yield await readPeriod(0);
  }
}
