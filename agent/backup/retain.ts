import { advise, Failure } from '../../core/base/errors/failure.ts';
import type { Reason } from '../../core/base/errors/reasons.ts';
import {
  planRetention,
  type CatalogCandidate,
  type RetentionOptions,
  type RetentionPlan,
} from '../../core/backups/retention/plan-retention.ts';
import type { RetentionDecision } from '../../core/backups/retention/keep.ts';
import { whyForeignSnapshot, type SnapshotOwner } from '../../core/backups/retention/ownership.ts';
import { readCatalogEntry, listSnapshots, type CatalogEntry } from '../../core/backups/catalog.ts';
import { isQuorumConfirmed } from '../../core/data/snapshot/confirmed.ts';
import type { BackupHead } from '../../core/data/snapshot/lineage.ts';
import { listPeriod, listSnapshotFiles } from '../../core/backups/list-files.ts';
import { manifestPath, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import {
  bundleSuffix,
  damageMarkerSuffix,
  sanitizeClusterName,
  filesOfSnapshot,
  parseBackupFileName,
  snapshotNamePrefix,
} from '../../core/data/snapshot/store-names.ts';
import { isInFuture } from '../../core/data/snapshot/taken-at.ts';
import type { Store } from '../../core/backups/store/store.ts';
import type { PersistentCache } from '../host/fs/persistent-cache.ts';
import { fileInUseKey } from './node-stores.ts';

/**
 * Leftovers are deleted only once they are this old, even if the backup timeout is shorter. Another writer may be using
 * the same names, and S3 dates an upload by when it started.
 */
const minLeftoverAgeMs = 24 * 3_600_000;

export interface ApplyRetentionOptions extends Omit<RetentionOptions, 'inUse' | 'nowMs'> {
  readonly store: Store;
  /** Files that any agent is reading, as `URL NAME`. */
  readonly filesInUse: ReadonlySet<string>;
  readonly dryRun: boolean;
  /** The backups to apply the retention rules to. Defaults to all backups in the store. */
  readonly catalog?: readonly CatalogEntry[];
}

export type StoredSnapshot = Extract<CatalogEntry, { kind: 'snapshot' }>;

type StoredCandidate = CatalogCandidate<StoredSnapshot>;

export interface PruneResult extends RetentionPlan<StoredSnapshot> {
  /** One failure that covers all snapshots that the store refused to delete. */
  readonly deleteFailure: Failure | undefined;
}

/** Store errors that concern a single file, such as an object lock. Other files may still be deletable. */
const singleFileReasons = new Set<Reason>(['store-forbidden', 'store-failed']);

/**
 * Deletes the snapshots that core/backups/retention selects. The manifest goes first, so an interruption never leaves a
 * listed snapshot without its file. If the store refuses one deletion, the others continue.
 */
export async function applyRetention({
  store,
  filesInUse,
  dryRun,
  catalog,
  signal,
  ...retentionOptions
}: ApplyRetentionOptions): Promise<PruneResult> {
  const entries = (catalog ?? (await listSnapshots(store, { signal }))).filter((entry) => entry.kind === 'snapshot');
  const inUse = (name: string) => filesInUse.has(fileInUseKey(store.url, name));
  const { keep, remove, ...plan } = await planRetention(entries, {
    ...retentionOptions,
    inUse,
    nowMs: Date.now(),
    signal,
  });
  const failuresByName = dryRun ? new Map<string, Failure>() : await deleteExpiredSnapshots(store, remove, signal);
  const undeleted = remove.flatMap(({ snapshot, because }): RetentionDecision<StoredCandidate>[] => {
    const failure = failuresByName.get(snapshot.name);
    return failure === undefined
      ? []
      : [{ snapshot, because: [...because, `but the store keeps it: ${failure.message}`] }];
  });
  return {
    ...plan,
    keep: [...keep, ...undeleted].sort((a, b) => b.snapshot.timeMs - a.snapshot.timeMs),
    remove: remove.filter(({ snapshot }) => !failuresByName.has(snapshot.name)),
    deleteFailure: notDeletedFailure(store.url, failuresByName),
  };
}

/** One backup isn't enough, because the next may be larger. */
const backupsDeletedForRoom = 2;

/**
 * Deletes the oldest few of the backups that the rules don't keep. The default two days must yield to a full store:
 * they count back from the newest backup, so nothing would expire, and backups would stop for good.
 */
export async function makeRoom(options: ApplyRetentionOptions): Promise<PruneResult> {
  const { remove } = await applyRetention({ ...options, dryRun: true });
  const spared = remove
    .filter(({ snapshot }) => snapshot.entry.manifest.increment === undefined)
    .slice(0, -backupsDeletedForRoom)
    .map(({ snapshot }) => fileInUseKey(options.store.url, snapshot.name));
  return await applyRetention({ ...options, filesInUse: new Set([...options.filesInUse, ...spared]) });
}

/**
 * Deletes snapshots oldest first, since the oldest object locks expire first.
 * @returns the store's refusals, by name.
 * @throws {Failure} errors that affect the whole store.
 */
async function deleteExpiredSnapshots(
  store: Store,
  expired: readonly RetentionDecision<StoredCandidate>[],
  signal: AbortSignal,
): Promise<ReadonlyMap<string, Failure>> {
  const failuresByName = new Map<string, Failure>();
  for (const { snapshot } of expired.toSorted((a, b) => a.snapshot.timeMs - b.snapshot.timeMs)) {
    try {
      await deleteSnapshot(store, snapshot.name, signal);
    } catch (error) {
      if (!(error instanceof Failure) || !singleFileReasons.has(error.reason)) throw error;
      failuresByName.set(snapshot.name, error);
    }
  }
  return failuresByName;
}

function notDeletedFailure(url: string, failuresByName: ReadonlyMap<string, Failure>): Failure | undefined {
  const [firstFailure] = failuresByName.values();
  if (firstFailure === undefined) return undefined;
  return new Failure({
    reason: 'snapshots-not-deleted',
    what: `${failuresByName.size} expired ${failuresByName.size === 1 ? 'snapshot' : 'snapshots'} could not be deleted from ${url}`,
    why: firstFailure.message,
    next: advise`if the bucket is locked, a later backup deletes them once the lock expires; otherwise give the credentials permission to delete`,
    cause: firstFailure,
  });
}

/** @throws {Failure} `store-file-missing`, unless the store has the snapshot's file or its manifest. */
export async function assertSnapshotInStore(store: Store, name: string, signal: AbortSignal): Promise<void> {
  const isMissing = (error: unknown) => error instanceof Failure && error.reason === 'store-file-missing';
  try {
    await store.stat(name, signal);
  } catch (fileError) {
    if (!isMissing(fileError)) throw fileError;
    await store.stat(manifestPath(name), signal).catch((error: unknown) => {
      throw isMissing(error) ? fileError : error;
    });
  }
}

export async function deleteSnapshot(store: Store, name: string, signal: AbortSignal): Promise<void> {
  for (const file of filesOfSnapshot(name)) await store.delete(file, signal);
}

/**
 * Deletes the leftovers of this cluster's killed backups: partial files, and files that this agent started for a
 * schedule and that never got a manifest. Other files without a manifest stay: one could be a user's only snapshot,
 * copied there by hand. Files young enough to belong to a running backup also stay.
 * @param options.unfinishedFiles the files that this agent started, by `fileInUseKey`. If undefined, only partial files
 * are deleted.
 * @returns the number of items deleted.
 */
export async function deleteBackupLeftovers(options: {
  readonly store: Store;
  readonly clusterName: string;
  readonly schedule: string | undefined;
  readonly unfinishedFiles: Pick<PersistentCache, 'names' | 'forget'> | undefined;
  readonly limitMs: number;
  readonly signal: AbortSignal;
}): Promise<number> {
  const { store, clusterName, schedule, unfinishedFiles, limitMs, signal } = options;
  const olderThanMs = Math.max(2 * limitMs + 600_000, minLeftoverAgeMs);
  const prefix = sanitizeClusterName(snapshotNamePrefix(clusterName, schedule));
  let deletedCount = await store.sweep(olderThanMs, signal, (name) => prefixInName(name) === prefix);
  if (unfinishedFiles === undefined) return deletedCount;
  const storeKeyPrefix = fileInUseKey(store.url, '');
  for (const key of await unfinishedFiles.names()) {
    const name = key.slice(storeKeyPrefix.length);
    if (!key.startsWith(storeKeyPrefix) || parseBackupFileName(name)?.cluster !== prefix) continue;
    const files = await listSnapshotFiles(store, name, signal);
    const file = files.get(name);
    if (file !== undefined && Date.now() - file.modifiedAt.getTime() < olderThanMs) continue;
    // Keep a file that has a manifest, even an unreadable one: the manifest may be from a newer version, or the file
    // may be intact although its manifest is damaged.
    if (file !== undefined && !files.has(manifestPath(name))) {
      await deleteSnapshot(store, name, signal);
      deletedCount += 1;
    }
    await unfinishedFiles.forget(key);
  }
  return deletedCount;
}

/** The cluster prefix in the name of a snapshot, manifest or bundle. Undefined for other files. */
function prefixInName(name: string): string | undefined {
  const snapshotName = snapshotNameOf(name);
  return parseBackupFileName(
    snapshotName.endsWith(bundleSuffix) ? `${snapshotName.slice(0, -bundleSuffix.length)}.db` : snapshotName,
  )?.cluster;
}

/**
 * Finds the complete snapshot for a tick (a scheduled time) in the store, preferring a confirmed one. A matching name
 * isn't enough: anyone can write a file, and schedule `eu-daily` of cluster `prod` has the same file names as `daily`
 * of `prod-eu`. The manifest must match too, and the snapshot's file must exist.
 */
export async function findScheduledSnapshot(options: {
  readonly store: Store;
  readonly owner: SnapshotOwner;
  readonly schedule: string;
  /** By default, looks for a full snapshot. */
  readonly isIncrement?: boolean;
  readonly tickMs: number;
  /** The schedule's last increment if `isIncrement` is set, otherwise its last full backup. */
  readonly head?: BackupHead | undefined;
  readonly signal: AbortSignal;
}): Promise<StoredSnapshot | undefined> {
  const { store, owner, schedule, isIncrement = false, tickMs, head, signal } = options;
  // After a clock jump, a tick can occur twice. Its first backup is stale if other backups have followed it.
  const headTickMs = Date.parse(head?.tick ?? '');
  const isHeadEarlierOrInFuture = headTickMs < tickMs || isInFuture(headTickMs, Date.now());
  const isStale = ({ lineage }: SnapshotManifest) =>
    isHeadEarlierOrInFuture && (lineage?.number ?? Infinity) < (head?.number ?? 0);
  const prefixes = [snapshotNamePrefix(owner.cluster.name, schedule)];
  // If the name for the tick's exact time was already in use, the backup was named after one of the following seconds.
  const files = await listPeriod(store, { prefixes, fromMs: tickMs, beforeMs: tickMs + 60_000 }, signal);
  let unconfirmedSnapshot: StoredSnapshot | undefined;
  for (const name of files.keys()) {
    if (!files.has(manifestPath(name)) || parseBackupFileName(name)?.kind !== (isIncrement ? 'inc' : 'db')) continue;
    const entry = await readCatalogEntry({ store, name, files, signal });
    if (entry?.kind !== 'snapshot' || whyForeignSnapshot(entry, owner) !== undefined) continue;
    const { schedule: backupSchedule, increment } = entry.manifest;
    if (
      (increment !== undefined) !== isIncrement ||
      backupSchedule?.name !== schedule ||
      Date.parse(backupSchedule.tick) !== tickMs
    ) {
      continue;
    }
    if (isStale(entry.manifest)) continue;
    if (isQuorumConfirmed(entry.manifest)) return entry;
    unconfirmedSnapshot ??= entry;
  }
  return unconfirmedSnapshot;
}

/** Undefined unless the store has this snapshot, complete and undamaged. */
export async function readNamedSnapshot(
  store: Store,
  name: string,
  signal: AbortSignal,
): Promise<StoredSnapshot | undefined> {
  const entry = await readCatalogEntry({ store, name, files: await listSnapshotFiles(store, name, signal), signal });
  return entry?.kind === 'snapshot' ? entry : undefined;
}

/** Maps the name of a manifest or damage note to its snapshot's name. Other names are unchanged. */
export function snapshotNameOf(name: string): string {
  const suffix = [manifestPath(''), damageMarkerSuffix].find((candidate) => name.endsWith(candidate));
  return suffix === undefined ? name : name.slice(0, -suffix.length);
}
