/** Assesses each schedule from the nodes' records and checks. Pure. */
import { isOneOf } from '../base/errors/failure.ts';
import { describeSizeExcess } from './retention/rules.ts';
import { keyUseOf, type KeyUse } from './key-use.ts';
import type { BackupState, RestorePoint, RunRecord } from './node-state.ts';
import { dueTimesOf } from './overdue.ts';
import {
  currentChecks,
  newestRestorePoint,
  restorePointStatusOf,
  scheduledTimeOf,
  type BrokenChain,
} from './restorable.ts';
import type { ScheduleRecord } from './schedule.ts';

/** A schedule's status. Users' scripts depend on this format, so fields may be added, but never changed or removed. */
export interface ScheduleAssessment {
  readonly name: string;
  readonly store: string;
  readonly cron: string;
  readonly timeZone: string;
  readonly paused: boolean;
  /** The last time a backup was due; null if none has been due yet. */
  readonly dueAt: string | null;
  readonly overdue: boolean;
  /** Whether there is a backup as recent as the schedule requires. A new or resumed schedule may have none yet. */
  readonly recent: boolean;
  /** What was due and is missing: a full backup or an increment. */
  readonly missing: 'backup' | 'increment' | null;
  /** The newest moment that can be restored from a complete, undamaged chain. */
  readonly restorable: RestorePoint | null;
  /** The reasons why newer backups can't be restored. */
  readonly broken: readonly BrokenChain[];
  /** A warning, set if the backups take more than the schedule's `--max-size`. */
  readonly overSize?: string | undefined;
  readonly nextTick: string | null;
  readonly nextDrill: string | null;
  readonly underWay: readonly { readonly node: string; readonly kind: string; readonly startedAt: string }[];
  /** Nodes that would skip the next backup, and why. */
  readonly held: readonly { readonly node: string; readonly why: string }[];
  /** Nodes that could not deliver a notification to the schedule's webhooks, and why. */
  readonly unheard: readonly { readonly node: string; readonly why: string }[];
  /**
   * The last successful backup. Its result is `settled` if the node that took it isn't answering: another node found
   * the backup, but doesn't know who took it or how long it took.
   */
  readonly lastSuccess: RunRecord | null;
  readonly lastFailure: RunRecord | null;
  /** Null unless the backups are encrypted. */
  readonly key: KeyUse | null;
  readonly incrementMinutes: number | null;
  /** Set if increments are less than a minute apart. */
  readonly incrementSeconds?: number | undefined;
  readonly lastIncrement: RunRecord | null;
  readonly lastDrill: RunRecord | null;
  /** Each node's last attempt, if it failed and no later backup has made up for it. */
  readonly failures: readonly RunRecord[];
  /** The last prune run, if it failed to delete backups that the retention rules no longer keep. */
  readonly failedPrune: RunRecord | null;
  /**
   * Set if the newest backup in the schedule's store holds far less data than an earlier backup, which `than` names.
   */
  readonly holdsLess: NonNullable<RunRecord['holdsLess']> | null;
}

export function assessSchedules(states: readonly BackupState[], nowMs: number): ScheduleAssessment[] {
  const runs = listBackupRuns(states);
  return newestScheduleRecords(states).map((schedule) => assessSchedule(schedule, { states, runs, nowMs }));
}

/** The runs of all nodes, newest first. */
export function listBackupRuns(states: readonly BackupState[]): RunRecord[] {
  return states.flatMap(({ runs }) => runs).sort(newestFirst);
}

/** The newest restorable point across all nodes. */
export function newestVerifiedRestorePoint(states: readonly BackupState[]): RestorePoint | undefined {
  return newestRestorePoint(
    newestScheduleRecords(states),
    states,
    states.map(({ newestVerified }) => newestVerified),
  );
}

/** The newest version of each schedule. A node that was offline may have an older one. */
export function newestScheduleRecords(states: readonly BackupState[]): ScheduleRecord[] {
  const byName = new Map<string, ScheduleRecord>();
  for (const { schedule } of states.flatMap(({ schedules }) => schedules)) {
    if ((byName.get(schedule.name)?.version ?? 0) < schedule.version) byName.set(schedule.name, schedule);
  }
  return [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/**
 * The schedule's last prune run, if it failed.
 * @param isShared false if each node prunes its own separate store.
 */
export function failedPruneIn(runs: readonly RunRecord[], schedule: string, isShared: boolean): RunRecord | undefined {
  const pruneRuns = runs.filter((run) => run.kind === 'prune' && run.schedule === schedule).sort(newestFirst);
  const lastRunPerNode = [...Map.groupBy(pruneRuns, ({ node }) => (isShared ? '' : node)).values()].map(
    ([last]) => last,
  );
  return lastRunPerNode.find((run) => run?.result === 'failed');
}

function newestFirst(left: RunRecord, right: RunRecord): number {
  return left.endedAt < right.endedAt ? 1 : -1;
}

function assessSchedule(
  schedule: ScheduleRecord,
  context: { readonly states: readonly BackupState[]; readonly runs: readonly RunRecord[]; readonly nowMs: number },
): ScheduleAssessment {
  const { states, runs, nowMs } = context;
  const { name, store, cron, timeZone = 'UTC', paused = false } = schedule;
  const scheduleRuns = runs.filter((run) => run.schedule === name);
  const backups = scheduleRuns.filter(({ kind }) => kind === 'backup');
  const lastSuccess = withoutStaleWarning(lastSuccessIn(backups), name, states);
  // Include manual backups, because `latest` may resolve to one of them.
  const manualBackups = runs.filter(
    (run) => run.kind === 'backup' && run.schedule === undefined && run.store === store,
  );
  const lastInStore = lastSuccessIn([...backups, ...manualBackups]);
  const lastFailure = backups.find(({ result }) => result === 'failed') ?? null;
  const lastDrill = scheduleRuns.find(({ kind, result }) => kind === 'drill' && result !== 'settled') ?? null;
  const increments = states.flatMap((state) => state.increments ?? []).filter((run) => run.schedule === name);
  const restoreStatus = restorePointStatusOf(schedule, states);
  const { backupMs, incrementMs, missing = null } = dueTimesOf(schedule, restoreStatus, nowMs);
  const backdatedSchedule = { ...schedule, at: new Date(0).toISOString(), since: undefined };
  const dueMs = missing === 'increment' ? incrementMs : backupMs;
  const nodeStates = states.flatMap(({ node, schedules }) =>
    schedules.filter((schedule) => schedule.schedule.name === name).map((schedule) => ({ node, ...schedule })),
  );
  // Also take the size-drop warning from a recent store check, because the run records can miss the newest backup: the
  // only node that recorded it may be gone, or it may be a catch-up backup with an earlier scheduled time than its
  // predecessor. Store checks don't cover manual backups.
  const checkedSizeDrop = currentChecks(nodeStates.flatMap(({ check }) => (check?.store === store ? check : []))).find(
    ({ at, isShared, fullTick = '' }) =>
      lastInStore === null ||
      (at >= lastInStore.endedAt &&
        (fullTick > scheduledTimeOf(lastInStore) || (isShared && lastInStore.schedule === name))),
  )?.holdsLess;
  return {
    name,
    store,
    cron,
    timeZone,
    paused,
    lastSuccess,
    lastFailure,
    lastDrill,
    key: keyUseOf(name, states),
    failedPrune:
      failedPruneIn(
        scheduleRuns,
        name,
        nodeStates.every(({ check }) => check?.isShared !== false),
      ) ?? null,
    holdsLess: withoutStaleWarning(lastInStore, name, states)?.holdsLess ?? checkedSizeDrop ?? null,
    // Ignore failed increments once increments have been turned off.
    failures: [
      ...unresolvedFailures(backups),
      ...(schedule.incrementMinutes === undefined ? [] : unresolvedFailures(increments, backups)),
    ],
    dueAt: dueMs === undefined ? null : new Date(dueMs).toISOString(),
    overdue: missing !== null,
    recent:
      !paused &&
      restoreStatus.newest !== undefined &&
      dueTimesOf(backdatedSchedule, restoreStatus, nowMs).missing === undefined,
    missing,
    restorable: restoreStatus.newest ?? null,
    broken: restoreStatus.broken,
    overSize: describeSizeExcess(restoreStatus.storedBytes, schedule.keep),
    incrementMinutes: schedule.incrementMinutes ?? null,
    incrementSeconds: schedule.incrementSeconds,
    lastIncrement: lastSuccessIn(increments),
    nextTick: earliest(nodeStates.map(({ nextTick }) => nextTick)),
    nextDrill: earliest(nodeStates.map(({ nextDrill }) => nextDrill)),
    held: nodeStates.flatMap(({ node, held }) => (held === undefined ? [] : [{ node, why: held }])),
    unheard: nodeStates.flatMap(({ node, told }) => (told?.why === undefined ? [] : [{ node, why: told.why }])),
    underWay: states.flatMap(({ node, underWay }) =>
      underWay.filter((run) => run.schedule === name).map(({ kind, startedAt }) => ({ node, kind, startedAt })),
    ),
  };
}

/** The successful run for the latest due time, preferring the record from the node that took the backup. */
function lastSuccessIn(backups: readonly RunRecord[]): RunRecord | null {
  const successfulRuns = backups.filter(({ result }) => result !== 'failed');
  const newestMs = Math.max(...successfulRuns.map(dueAtMs));
  const newestRuns = successfulRuns.filter((run) => dueAtMs(run) === newestMs);
  return newestRuns.find(({ result }) => result === 'done') ?? newestRuns[0] ?? null;
}

/** Drops the `detectSnapshotShrinkage` warning (the backup shrank) once the node finds that the earlier, larger snapshot is gone. */
function withoutStaleWarning(
  run: RunRecord | null,
  scheduleName: string,
  states: readonly BackupState[],
): RunRecord | null {
  if (run?.holdsLess === undefined) return run;
  const { holdsLess, ...rest } = run;
  const nodeSchedules = states.find(({ node }) => node === run.node)?.schedules;
  const deletedNames = nodeSchedules?.find(({ schedule }) => schedule.name === scheduleName)?.check?.gone ?? [];
  return deletedNames.includes(holdsLess.than) ? rest : run;
}

/**
 * Each node's last run, if it failed and the failure still applies. A successful backup on any node clears a failure if
 * it ended after the failed run began, because the two runs may have competed for a file name. `member-outside` is not
 * cleared this way, because it needs manual repair.
 * @param fullBackups if `runs` are increments, the schedule's full backups. They clear only failures from an outage.
 */
function unresolvedFailures(runs: readonly RunRecord[], fullBackups: readonly RunRecord[] = []): RunRecord[] {
  const isResolved = (failedRun: RunRecord) =>
    failedRun.failure?.reason !== 'member-outside' &&
    [...runs, ...(failedInOutage(failedRun) ? fullBackups : [])].some(
      (run) => run.result !== 'failed' && run.endedAt > failedRun.startedAt,
    );
  const lastRunPerNode = [...Map.groupBy(runs.toSorted(newestFirst), ({ node }) => node).values()].flatMap(
    ([last]) => last ?? [],
  );
  return lastRunPerNode.filter((run) => run.result === 'failed' && !isResolved(run));
}

/** Whether the run failed only because etcd was unavailable, so that the next increment may well succeed. */
export function failedInOutage({ failure }: RunRecord): boolean {
  return isOneOf(failure?.reason, 'etcd-silent', 'snapshot-behind');
}

function dueAtMs(run: RunRecord): number {
  return Date.parse(scheduledTimeOf(run));
}

function earliest(times: readonly (string | undefined)[]): string | null {
  return times.filter((time) => time !== undefined).sort()[0] ?? null;
}
