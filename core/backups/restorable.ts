/** The newest moment that a schedule's backups can restore. Pure. */
import { omitUndefined } from '../base/encoding/defined.ts';
import type { BackupState, BackupChainStatus, RestorePoint, RunRecord } from './node-state.ts';
import type { ScheduleRecord } from './schedule.ts';

export interface RestorePointStatus {
  /** The newest full backup or increment whose chain is complete and undamaged. */
  readonly newest: RestorePoint | undefined;
  /** The scheduled time of the newest restorable backup, in ms since 1970. For a manual backup, its start time. */
  readonly tickMs: number | undefined;
  /** Like `tickMs`, for full backups only. */
  readonly fullTickMs: number | undefined;
  /** Why newer backups cannot be restored. `node` is set where each node has a store of its own. */
  readonly broken: readonly BrokenChain[];
  /** The total size of the backups in the store that holds the most; 0 if it was not measured. */
  readonly storedBytes: number;
}

export type BrokenChain = NonNullable<BackupChainStatus['broken']> & { readonly node: string | null };

type NodeBackups = Pick<BackupState, 'schedules' | 'increments'> & { readonly runs: readonly RunRecord[] };

/**
 * Works out what a schedule's backups can restore. A check of the store takes precedence over an agent's record of what
 * it saved. The record of a full backup counts until the store is checked again. The record of an increment counts only
 * if the store was never checked.
 */
export function restorePointStatusOf(
  { name, store }: ScheduleRecord,
  nodes: readonly NodeBackups[],
): RestorePointStatus {
  const checks = currentChecks(
    nodes.flatMap(({ schedules }) =>
      schedules.flatMap(({ schedule, check }) => (schedule.name === name && check?.store === store ? [check] : [])),
    ),
  );
  const isSupersededByCheck = (run: RunRecord) =>
    checks.some(
      (check) =>
        (check.isShared || check.node === run.node) &&
        (run.kind === 'increment' || (run.store === store && check.at >= run.endedAt)),
    );
  const runs = nodes
    .flatMap((node) => [...node.runs, ...(node.increments ?? [])])
    .filter((run) => run.schedule === name && run.result !== 'failed' && ['backup', 'increment'].includes(run.kind))
    .filter((run) => !isSupersededByCheck(run));
  const fullTicks = [...checks.map(({ fullTick }) => fullTick), ...runs.filter(isFullBackup).map(scheduledTimeOf)];
  return {
    newest: newestPoint([...checks.map(({ newest }) => newest), ...runs.map(restorePointOf)]),
    tickMs: latestMs([...fullTicks, ...checks.map(({ tick }) => tick), ...runs.map(scheduledTimeOf)]),
    fullTickMs: latestMs(fullTicks),
    storedBytes: Math.max(0, ...checks.map(({ storedBytes = 0 }) => storedBytes)),
    broken: checks.flatMap(({ broken, isShared, node }) =>
      broken === undefined ? [] : [{ ...broken, node: isShared ? null : node }],
    ),
  };
}

/**
 * Picks the newest restore point from the schedules' backups and `otherPoints`.
 * @param otherPoints backups that were saved manually, or by a schedule that has since been deleted.
 */
export function newestRestorePoint(
  schedules: readonly ScheduleRecord[],
  nodes: readonly NodeBackups[],
  otherPoints: readonly (RestorePoint | undefined)[],
): RestorePoint | undefined {
  return newestPoint([
    ...otherPoints.filter((point) => !schedules.some(({ name }) => name === point?.schedule)),
    ...schedules.map((schedule) => restorePointStatusOf(schedule, nodes).newest),
  ]);
}

/** The restore point that a run saved; undefined unless the run produced a verified backup. */
export function restorePointOf(run: RunRecord): RestorePoint | undefined {
  const { name, store, startedAt: time, revision = 0, verified, schedule, etcdClusterId } = run;
  if (run.result === 'failed' || name === undefined || verified === undefined) return undefined;
  return { name, store, time, revision, verified, ...omitUndefined({ schedule, etcdClusterId }) };
}

export function scheduledTimeOf({ tick, startedAt }: RunRecord): string {
  return tick ?? startedAt;
}

/**
 * Picks the store checks that are still current. For a shared store that is only the latest check, because all nodes
 * see the same files. For per-node stores, every node's check counts.
 */
export function currentChecks(checks: readonly BackupChainStatus[]): readonly BackupChainStatus[] {
  const [latestCheck] = checks.toSorted((a, b) => Date.parse(b.at) - Date.parse(a.at));
  return latestCheck?.isShared === true ? [latestCheck] : checks.filter(({ isShared }) => !isShared);
}

function isFullBackup({ kind }: RunRecord): boolean {
  return kind === 'backup';
}

function newestPoint(points: readonly (RestorePoint | undefined)[]): RestorePoint | undefined {
  return points.filter((point) => point !== undefined).sort((a, b) => Date.parse(b.time) - Date.parse(a.time))[0];
}

function latestMs(times: readonly (string | undefined)[]): number | undefined {
  const timesMs = times.filter((time) => time !== undefined).map(Date.parse);
  return timesMs.length === 0 ? undefined : Math.max(...timesMs);
}
