/** The changes and warnings that `schedule set` prints. Pure. */
import { CronSchedule } from '../../../core/backup/cron.ts';
import type { SetFlags } from '../../../core/backup/flags/schedule-flags.ts';
import { redactedSchedule } from '../../../core/backup/notify-url.ts';
import { incrementalIntervalSeconds, type ScheduleSpec } from '../../../core/backup/schedule.ts';
import { formatDurationFlag } from '../../../core/time-flag.ts';
import { formatRetentionRules } from '../rule-flags.ts';

/** This many runs an hour is probably a mistake. */
const oftenInAnHour = 20;

/** One line per changed setting, such as `drill: 0 5 * * 0 -> none`. */
export function describeScheduleChanges(before: ScheduleSpec, after: ScheduleSpec): string[] {
  const now = factsOf(after);
  return Object.entries(factsOf(before)).flatMap(([what, was]) =>
    was === now[what] ? [] : [`${what}: ${was} -> ${now[what] ?? ''}`],
  );
}

function factsOf(schedule: ScheduleSpec): Record<string, string> {
  const { cron, timeZone = 'UTC', store, encryptTo, compress, withPki, keep, drill, defrag, paused } = schedule;
  const { jitterSeconds, limitSeconds } = schedule;
  const interval = incrementalIntervalSeconds(schedule);
  const seconds = (value: number | undefined) => (value === undefined ? 'default' : formatDurationFlag(value));
  return {
    time: `${cron} (${timeZone})`,
    store,
    keeps: formatRetentionRules(keep),
    'encrypted to': encryptTo === undefined ? 'same as the store' : encryptTo.join(', ') || 'nobody',
    compression: compress ?? 'same as the store',
    'with the PKI': withPki === true ? 'yes' : 'no',
    increments: interval === undefined ? 'none' : `every ${formatDurationFlag(interval)}`,
    drill: drill?.cron ?? 'none',
    defragments: defrag === undefined ? 'never' : `when ${defrag.freePercent} % is free`,
    jitter: seconds(jitterSeconds),
    timeout: seconds(limitSeconds),
    notifies: redactedSchedule(schedule).notify?.join(', ') ?? 'nobody',
    state: paused === true ? 'suspended' : 'active',
  };
}

/** Catches a common mistake: `* *\/5 * * *` when the user means every five hours. Checks only expressions that the user has just typed. */
export function frequentCronWarning(
  { cron, timeZone, drill }: ScheduleSpec,
  typed: Pick<SetFlags, 'cron' | 'drill'>,
): string[] {
  const warning = (what: string, when: { readonly cron: string; readonly timeZone?: string | undefined }) => {
    const most = new CronSchedule(when).mostInAnHour(Date.now());
    if (most < oftenInAnHour) return [];
    const once = when.cron.trim().replace(/^\S+/, '0');
    return [`warning: "${when.cron}" means ${most} ${what} an hour; for one in each of these hours, use "${once}"`];
  };
  return [
    ...(typed.cron === undefined ? [] : warning('backups', { cron, timeZone })),
    ...(drill === undefined || typed.drill === undefined ? [] : warning('drills', drill)),
  ];
}
