import { CronSchedule, type CronSpec } from '../../core/backups/cron.ts';
import { storesAwaitingChoice } from '../../core/backups/encoding.ts';
import type { BackupState, RestorePoint, RunRecord } from '../../core/backups/node-state.ts';
import { redactedSchedule } from '../../core/backups/notify-url.ts';
import { newestRestorePoint, restorePointOf } from '../../core/backups/restorable.ts';
import { readSchedules } from '../../core/backups/schedule.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { BackupService } from './backup-service.ts';
import { accessFileNotificationKey } from './notify/access-files.ts';
import { recentRuns } from './records.ts';

/** Limits the runs in a reply, because several nodes' replies are combined into one message. */
const maxReplyRuns = 200;
const maxReplyIncrements = 10;

/**
 * This node's past, running and planned backups. Includes up to `maxRuns` recent runs, plus the newest of each schedule.
 */
export async function backupStateOf(backups: BackupService, maxRuns = maxReplyRuns): Promise<BackupState> {
  const { node, records, stores, activeRuns, dependencies } = backups;
  await backups.load();
  const nowMs = Date.now();
  const { schedules, unreadable } = readSchedules(dependencies.installation.register());
  // Use the cached accessor, so that all requests from one `status` command share a connection to etcd.
  const etcd = dependencies.etcd.cached?.();
  const [blockedReason, openOperation, role, member] = await Promise.all([
    backups.whyBlocked('backup'),
    dependencies.operations.openOperation(),
    backups.role(etcd),
    schedules.length === 0 ? undefined : backups.member(etcd),
  ]);
  const { uid = member?.clusterUid } = backups.cluster();
  const scheduleStates = await Promise.all(
    schedules.map(async (schedule) => ({
      schedule: redactedSchedule(schedule),
      ...nextTimeField('nextTick', schedule, nowMs),
      ...(schedule.drill === undefined ? {} : nextTimeField('nextDrill', schedule.drill, nowMs)),
      ...omitUndefined({
        held: schedule.paused === true ? 'it is paused' : blockedReason,
        told: await backups.sentNotifications.get(schedule.name),
        toldOfAccess: await backups.sentNotifications.get(accessFileNotificationKey(schedule.name)),
        check: await backups.checks.currentCheck(schedule),
        checkFailure: backups.checks.failure(schedule.name),
      }),
    })),
  );
  const [increments = [], otherRuns = []] = [true, false].map((isIncrement) =>
    records.all.filter(({ kind }) => (kind === 'increment') === isIncrement),
  );
  const clusterRuns = records.all.filter((run) => isOfCluster(run, backups.cluster().uid));
  const latestRestorePoint = newestRestorePoint(
    schedules,
    [{ schedules: scheduleStates, runs: clusterRuns }],
    fullBackupsIn(clusterRuns),
  );
  const attempts = await backups.attempts.all();
  const damage = await dependencies.etcd.damage?.current();
  const isRemote = role === undefined && (await backups.isRemote());
  // A machine that has lost its address needs a `readdress` first, which may explain the change.
  const machineChange = role !== undefined || isRemote ? await backups.machine.check() : undefined;
  const storesWithoutKey = storesAwaitingChoice({ stores: stores.definitions(), schedules }).map(({ name, url }) => ({
    name,
    url,
  }));
  return {
    node,
    now: new Date(nowMs).toISOString(),
    schedules: scheduleStates,
    underWay: [...activeRuns.all],
    ...(backups.claims.all.length === 0 ? {} : { claims: backups.claims.all }),
    runs: maxRuns === 0 ? [] : recentRuns(otherRuns, Math.min(maxRuns, maxReplyRuns)).toReversed(),
    increments: recentRuns(increments, Math.min(maxRuns, maxReplyIncrements)).toReversed(),
    ...(latestRestorePoint === undefined ? {} : { newestVerified: latestRestorePoint }),
    ...omitUndefined({
      history: dependencies.installation.credentials() && backups.history.current,
      declaration: backups.declaration,
      machineChange,
      unsavedHistory: await backups.history.save(),
      otherClusterUid: member?.clusterUid === uid ? undefined : member?.clusterUid,
    }),
    ...(openOperation === undefined ? {} : { openOperation }),
    ...(role === undefined ? {} : { role }),
    ...(isRemote ? { isRemote } : {}),
    ...(backups.bundleKeys.areMissing ? { lacksKeys: true } : {}),
    ...(damage === undefined ? {} : { damage }),
    ...(attempts.length === 0 ? {} : { attempts }),
    ...(storesWithoutKey.length === 0 ? {} : { storesWithoutKey }),
    reading: [...stores.filesInUse()],
    unreadable: [...unreadable],
  };
}

/** The backup states of this node and of every peer that replies, as input for `judgeBackups`. */
export async function clusterBackupStates(backups: BackupService, signal: AbortSignal): Promise<BackupState[]> {
  const peers = await backups.peers(signal);
  return [await backupStateOf(backups), ...peers.map(({ state }) => state)];
}

function nextTimeField<Key extends 'nextTick' | 'nextDrill'>(
  key: Key,
  cronSpec: CronSpec,
  nowMs: number,
): { [K in Key]?: string } {
  try {
    const { next } = new CronSchedule(cronSpec).ticksAround(nowMs);
    return next === undefined ? {} : ({ [key]: new Date(next).toISOString() } as { [K in Key]?: string });
  } catch {
    // This node doesn't recognize the schedule's time zone. `ScheduleRunner` has already logged the error.
    return {};
  }
}

/**
 * Whether a run belongs to the current cluster. Restoring another cluster's snapshot changes the UID, so earlier
 * backups then belong to a different cluster.
 */
function isOfCluster(run: RunRecord, clusterUid: string | undefined): boolean {
  return run.clusterUid === undefined || clusterUid === undefined || run.clusterUid === clusterUid;
}

function fullBackupsIn(runs: readonly RunRecord[]): (RestorePoint | undefined)[] {
  return runs.filter(({ kind }) => kind === 'backup').map(restorePointOf);
}
