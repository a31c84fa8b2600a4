import type { RunRecord } from '../../core/backups/node-state.ts';
import { failedPruneIn } from '../../core/backups/assess.ts';
import { scheduledTimeOf } from '../../core/backups/restorable.ts';
import {
  defaultTimeLimitSeconds,
  rulesWithoutDefaultMaxAge,
  type ScheduleRecord,
} from '../../core/backups/schedule.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { whyForeignSnapshot } from '../../core/backups/retention/ownership.ts';
import { readSnapshots, type CatalogEntry } from '../../core/backups/catalog.ts';
import { withoutSetAside } from '../../core/data/snapshot/stored-histories.ts';
import { listPeriod } from '../../core/backups/list-files.ts';
import { parseBackupFileName, sanitizeClusterName, snapshotNamePrefix } from '../../core/data/snapshot/store-names.ts';
import type { Store, StoredFile } from '../../core/backups/store/store.ts';
import type { BackupService } from './backup-service.ts';
import { markBackupIfDamaged } from './damage.ts';
import { settingsOf, withNewerSettings } from './newer-settings.ts';
import type { StoreHandle } from './node-stores.ts';
import type { PeerBackupState } from './peer-states.ts';
import { applyRetention, deleteBackupLeftovers, makeRoom, snapshotNameOf } from './retain.ts';
import type { BackupSpec } from './run-backup.ts';

/** Each schedule's last catalog. We keep these references only so that the manifests stay cached. */
const lastCatalogs = new WeakMap<ScheduleRecord, readonly CatalogEntry[]>();

/**
 * Cleans up after a scheduled backup: deletes leftovers, then applies retention. Never throws: the outcome is recorded.
 * Retention follows a failed backup only if the store is full, since no backup could succeed otherwise.
 * @param options.keepsAll skips retention.
 * @param options.stopSignal aborted when the schedule changes or the agent stops, which isn't a failure.
 * @returns the names of the backups that retention has deleted.
 */
export async function cleanUpAfterBackup(
  backups: BackupService,
  schedule: ScheduleRecord,
  options: { readonly backupRun: RunRecord; readonly keepsAll?: boolean; readonly stopSignal: AbortSignal },
  signal: AbortSignal,
): Promise<string[]> {
  const isStoreFull = options.backupRun.failure?.reason === 'store-full';
  const appliesRetention = options.keepsAll !== true && (options.backupRun.result === 'done' || isStoreFull);
  const startedAt = new Date().toISOString();
  const recordFields = {
    kind: 'prune' as const,
    node: backups.node,
    schedule: schedule.name,
    store: schedule.store,
    startedAt,
  };
  try {
    await using openedStore = await backups.stores.open({ name: schedule.store }, signal);
    const { store } = openedStore;
    const cluster = backups.cluster({ uid: options.backupRun.clusterUid });
    // Don't record a skipped attempt, because the backup status already reports the question.
    const whyClone = await backups.whyMayBeClone(await backups.peers(signal));
    if (whyClone !== undefined) {
      logSkip({ backups, openedStore }, whyClone);
      return [];
    }
    const limitMs = (schedule.limitSeconds ?? defaultTimeLimitSeconds) * 1000;
    await deleteBackupLeftovers({
      store,
      clusterName: cluster.name,
      schedule: schedule.name,
      unfinishedFiles: backups.unfinishedFiles,
      limitMs,
      signal,
    });
    if (!appliesRetention) return [];

    const context = { backups, schedule, openedStore, cluster, signal };
    const inputs = await prepareRetention(context, { tick: scheduledTimeOf(options.backupRun), isStoreFull });
    if (inputs === undefined) return [];
    const outcome = await deleteExpiredBackups(context, inputs, isStoreFull);
    if (outcome === undefined) return [];
    await backups.records.append({ ...recordFields, endedAt: new Date().toISOString(), ...outcome });
    return outcome.removed ?? [];
  } catch (error) {
    if (options.stopSignal.aborted) return [];
    const failure = failureToRecord(error, backups.node);
    backups.dependencies.log(`cannot clean up ${schedule.store}: ${messageOf(error)}`);
    // Record the error only if retention was due. After a failed backup, the backup's own record already reports an
    // unreachable store.
    if (appliesRetention) {
      await backups.records.append({ ...recordFields, endedAt: new Date().toISOString(), result: 'failed', failure });
    }
    return [];
  }
}

interface RetentionContext {
  readonly backups: BackupService;
  readonly schedule: ScheduleRecord;
  readonly openedStore: StoreHandle;
  readonly cluster: BackupSpec['cluster'];
  readonly signal: AbortSignal;
}

interface RetentionInputs {
  readonly catalog: readonly CatalogEntry[];
  readonly filesInUse: ReadonlySet<string>;
  readonly peers: readonly PeerBackupState[];
}

/** Checks that deleting is safe, and reads the catalog. @returns undefined if nothing may be deleted now. */
async function prepareRetention(
  context: RetentionContext,
  { tick, isStoreFull }: { readonly tick: string; readonly isStoreFull: boolean },
): Promise<RetentionInputs | undefined> {
  const { backups, schedule, openedStore, cluster, signal } = context;
  const { checks } = backups;
  // Look for unexplained backups in every active schedule's store. A revert undoes the settings of all schedules, even
  // if only one store reveals it.
  const activeSchedules = backups.schedules.filter(({ name, paused }) => paused !== true || name === schedule.name);
  const reachableSchedules = activeSchedules.filter(({ name }) => checks.failure(name) === undefined);
  await Promise.all(reachableSchedules.map((record) => checks.refreshIfStale(record, signal)));

  const peers = await backups.peers(signal);
  const filesInUse = await backups.filesInUse(peers);
  if (typeof filesInUse === 'string') {
    await recordAttempt(context, peers, filesInUse);
    return undefined;
  }

  const [question] = (await Promise.all(activeSchedules.map((record) => checks.unexplainedBackups(record)))).flat();
  if (question !== undefined) {
    // The verdict already reports the question, unless the writer is one of our nodes that only this one can't reach.
    if (question.isSilent === true) await recordAttempt(context, peers, `${question.name} is unexplained`);
    else logSkip(context, `${question.name} is unexplained`);
    return undefined;
  }
  if (isStoreFull && !(await isNewestIntact(context))) return undefined;

  const catalog = await readCandidates(openedStore.store, { clusterName: cluster.name, schedule, tick }, signal);
  lastCatalogs.set(schedule, catalog);
  const newerBackup = findBackupWithNewerSettings(context, { catalog, peers });
  if (newerBackup !== undefined) {
    await recordAttempt(context, peers, `${newerBackup.name} was taken with newer settings than ${backups.node} has`);
    return undefined;
  }

  return { catalog, filesInUse, peers };
}

/** Applies the schedule's retention rules. @returns the outcome, unless there is nothing to record. */
async function deleteExpiredBackups(
  context: RetentionContext,
  { catalog, filesInUse, peers }: RetentionInputs,
  isStoreFull: boolean,
): Promise<Pick<RunRecord, 'result' | 'failure' | 'removed'> | undefined> {
  const { backups, schedule, openedStore, cluster, signal } = context;
  const { store } = openedStore;
  const options = {
    store,
    owner: backups.owner(cluster),
    schedule: schedule.name,
    rules: schedule.keep,
    catalog,
    dryRun: false,
    signal,
    filesInUse,
  };
  const expired = await applyRetention(options);
  // The last check of the store may have come before such a backup.
  const [unexplained] = expired.unexplained;
  await recordAttempt(context, peers, unexplained && `${unexplained.name} is unexplained`);
  if (unexplained !== undefined) return undefined;
  const needsRoom = isStoreFull && schedule.hasDefaultMaxAge === true && expired.remove.length === 0;
  const { remove, deleteFailure, warning } =
    needsRoom && expired.deleteFailure === undefined
      ? await makeRoom({ ...options, rules: rulesWithoutDefaultMaxAge(schedule) })
      : expired;
  if (warning !== undefined) backups.dependencies.log(`schedule ${schedule.name}: ${warning}`);
  // Record a success that follows a failure, even if there was nothing to delete.
  const runs = [...backups.records.all, ...peers.flatMap(({ state }) => state.runs)];
  const isShared = store.locality !== 'node';
  const clearsEarlierFailure =
    failedPruneIn(isShared ? runs : backups.records.all, schedule.name, isShared) !== undefined;
  if (remove.length === 0 && deleteFailure === undefined && !clearsEarlierFailure) return undefined;
  const removed = remove.map(({ snapshot }) => snapshot.name);
  if (deleteFailure === undefined) return { result: 'done', removed };
  return { result: 'failed', failure: failureToRecord(deleteFailure, backups.node), removed };
}

async function recordAttempt(
  context: RetentionContext,
  peers: readonly PeerBackupState[],
  whySkipped?: string,
): Promise<void> {
  if (whySkipped !== undefined) logSkip(context, whySkipped);
  await context.backups.attempts.record({ work: 'retention', of: context.schedule.name }, whySkipped, peers);
}

function logSkip({ backups, openedStore }: Pick<RetentionContext, 'backups' | 'openedStore'>, why: string): void {
  backups.dependencies.log(`nothing is deleted from ${openedStore.label}: ${why}`);
}

/** Finds a backup that an unreachable node took with newer settings, which may include other retention rules. */
function findBackupWithNewerSettings(
  { backups, schedule, openedStore, cluster }: RetentionContext,
  { catalog, peers }: Pick<RetentionInputs, 'catalog' | 'peers'>,
): CatalogEntry | undefined {
  const unreachableNodes = backups.dependencies.installation
    .nodes()
    .filter((nodeName) => nodeName !== backups.node && !peers.some(({ node }) => node === nodeName));
  const snapshots = catalog.filter((entry) => entry.kind === 'snapshot');
  const settings = settingsOf(schedule, openedStore.definition);
  return withoutSetAside(withNewerSettings(snapshots, settings), backups.history.current)
    .filter(({ manifest }) => unreachableNodes.includes(manifest.node))
    .find((entry) => {
      const exclusion = whyForeignSnapshot(entry, backups.owner(cluster));
      return exclusion === undefined || exclusion.kind === 'clone';
    });
}

/**
 * Re-reads the newest full backup before we delete from a full store. The latest backup failed, so we have no proof
 * that the store works, and retention may leave only this backup.
 */
async function isNewestIntact({
  backups,
  schedule,
  openedStore: { store },
  signal,
}: RetentionContext): Promise<boolean> {
  const { newestFull, broken } = await backups.checks.check(schedule, signal);
  return newestFull !== undefined && broken === undefined && !(await markBackupIfDamaged(store, newestFull, signal));
}

/**
 * Reads the backups that retention may delete, and those that its decision depends on. Always lists the store again.
 */
async function readCandidates(
  store: Store,
  {
    clusterName,
    schedule,
    tick,
  }: { readonly clusterName: string; readonly schedule: ScheduleRecord; readonly tick: string },
  signal: AbortSignal,
): Promise<readonly CatalogEntry[]> {
  const prefix = sanitizeClusterName(snapshotNamePrefix(clusterName, schedule.name));
  // Without retention rules, only a duplicate of this backup can be deleted. Such a store grows forever, so list just
  // the minute of this backup.
  if (Object.keys(schedule.keep).length === 0) {
    const period = { prefixes: [prefix], fromMs: Date.parse(tick), beforeMs: Date.parse(tick) + 60_000 };
    return await readSnapshots(store, await listPeriod(store, period, signal), signal);
  }
  const files = new Map<string, StoredFile>();
  for await (const file of store.list(signal)) {
    const filePrefix = parseBackupFileName(snapshotNameOf(file.name))?.cluster;
    // Accept any cluster name, because the cluster may have been renamed. The manifests decide which backups are ours.
    if (filePrefix === prefix || filePrefix?.endsWith(`-${schedule.name}`) === true) files.set(file.name, file);
  }
  return await readSnapshots(store, files, signal);
}
