import type { BackupState, RunRecord } from '../../core/backup/node-state.ts';
import { dueOf, type Due } from '../../core/backup/overdue.ts';
import { restorableOf, tickOf, type Restorable } from '../../core/backup/restorable.ts';
import type { ScheduleRecord } from '../../core/backup/schedule.ts';

/** A schedule, `NAME increments`, or `-` for what people have asked for by hand, as metrics tell it; times in ms since 1970. */
export interface BackupSignal {
  readonly schedule: string;
  readonly nextTickMs: number | undefined;
  /** The last tick whose backup must be there by now: all the time that it may take has passed. */
  readonly mustHaveRunMs: number | undefined;
  /** The newest tick that can be restored, whichever node has taken its backup. */
  readonly lastDoneMs: number | undefined;
  /** The newest backup that this node has taken for it. */
  readonly lastBackup: Done | undefined;
  /** The newest moment that can be restored. */
  readonly lastVerifiedMs: number | undefined;
  /** Newer backups cannot be restored. Only for a schedule itself. */
  readonly isBroken?: boolean;
  readonly lastDrill: { readonly atMs: number; readonly tookMs: number } | undefined;
  readonly lastDrillFailureMs: number | undefined;
  /** By reason, as far back as this node's records go. */
  readonly failures: ReadonlyMap<string, number>;
}

interface Done {
  readonly atMs: number;
  readonly tookMs: number;
  readonly sizeBytes: number | undefined;
  readonly storedBytes: number | undefined;
  readonly revision: number | undefined;
}

const byHand = '-';

/** What a scrape goes by: the schedules, and all runs that the node keeps. */
export interface BackupFacts {
  readonly schedules: BackupState['schedules'];
  readonly runs: readonly RunRecord[];
}

/**
 * What this node's records say of each schedule, and of its increments as if they were a schedule of their own. Only one agent
 * takes each backup: for the whole cluster, use the maximum over its nodes.
 */
export function backupSignals({ schedules, runs }: BackupFacts, nowMs: number): BackupSignal[] {
  const names = new Set([...schedules.map(({ schedule }) => schedule.name), ...runs.map(scheduleOf)]);
  return [...names].sort().flatMap((name) => {
    const planned = schedules.find(({ schedule }) => schedule.name === name);
    const own = runs.filter((run) => scheduleOf(run) === name);
    const of = (isIncrement: boolean) => own.filter(({ kind }) => (kind === 'increment') === isIncrement);
    if (planned === undefined)
      return [{ schedule: name, nextTickMs: undefined, mustHaveRunMs: undefined, ...ranSignals(of(false)) }];
    const restorable = restorableOf(planned.schedule, [{ schedules, runs }]);
    const due = dueIfKnown(planned.schedule, restorable, nowMs);
    const restorableMs = timeOf(restorable.newest?.time);
    const full: BackupSignal = {
      ...ranSignals(of(false)),
      schedule: name,
      nextTickMs: timeOf(planned.nextTick),
      mustHaveRunMs: due?.backupMs,
      lastDoneMs: restorable.fullTickMs,
      lastVerifiedMs: restorableMs,
      isBroken: restorable.broken.length > 0,
    };
    if (planned.schedule.incrementMinutes === undefined) return [full];
    const increments: BackupSignal = {
      ...ranSignals(of(true)),
      schedule: `${name} increments`,
      nextTickMs: undefined,
      mustHaveRunMs: due?.incrementMs,
      lastDoneMs: restorable.tickMs,
      lastVerifiedMs: restorableMs,
    };
    return [full, increments];
  });
}

function ranSignals(own: readonly RunRecord[]): Omit<BackupSignal, 'schedule' | 'nextTickMs' | 'mustHaveRunMs'> {
  const known = own.filter(({ kind, result }) => (kind === 'backup' || kind === 'increment') && result !== 'failed');
  const drills = own.filter(({ kind }) => kind === 'drill');
  const drill = newest(drills.filter(({ result }) => result === 'done'));
  const backup = newest(known.filter(({ result }) => result === 'done'));
  return {
    lastDoneMs: known.length === 0 ? undefined : Math.max(...known.map(tickOf).map(Date.parse)),
    lastBackup: backup && {
      ...span(backup),
      sizeBytes: backup.sizeBytes,
      storedBytes: backup.storedBytes,
      revision: backup.revision,
    },
    lastVerifiedMs: timeOf(newest(known.filter(({ verified }) => verified !== undefined))?.startedAt),
    lastDrill: drill && span(drill),
    lastDrillFailureMs: timeOf(newest(drills.filter(({ result }) => result === 'failed'))?.endedAt),
    failures: countBy(
      own.filter(({ kind, result }) => kind !== 'drill' && result === 'failed'),
      ({ failure }) => failure?.reason ?? 'unknown',
    ),
  };
}

function dueIfKnown(schedule: ScheduleRecord, restorable: Restorable, nowMs: number): Due | undefined {
  try {
    return dueOf(schedule, restorable, nowMs);
  } catch {
    // A zone that this node's tables do not know: its runner has said so, and the others tell.
    return undefined;
  }
}

function scheduleOf({ schedule }: RunRecord): string {
  return schedule ?? byHand;
}

/** A backup holds the state of when it began. */
function span({ startedAt, endedAt }: RunRecord): { atMs: number; tookMs: number } {
  const atMs = Date.parse(startedAt);
  return { atMs, tookMs: Date.parse(endedAt) - atMs };
}

function newest(runs: readonly RunRecord[]): RunRecord | undefined {
  return runs.reduce<RunRecord | undefined>(
    (best, run) => (best === undefined || Date.parse(run.startedAt) > Date.parse(best.startedAt) ? run : best),
    undefined,
  );
}

function timeOf(text: string | undefined): number | undefined {
  return text === undefined ? undefined : Date.parse(text);
}

function countBy<Item>(items: readonly Item[], keyOf: (item: Item) => string): Map<string, number> {
  const counts = new Map<string, number>();
  for (const item of items) counts.set(keyOf(item), (counts.get(keyOf(item)) ?? 0) + 1);
  return counts;
}
