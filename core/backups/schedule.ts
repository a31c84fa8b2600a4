/** A schedule defines automatic backups. It is stored on the nodes' disks, not in etcd. */
import * as v from 'valibot';
import { activeStoresOrSchedules, type AgentRegistry } from '../cluster/access/register.ts';
import { omitUndefined } from '../base/encoding/defined.ts';
import { describeIssue } from '../base/protocol/decode.ts';
import { shortText, isoTimeString } from '../base/protocol/values.ts';
import { retentionRules } from './retention/rules.ts';
import { isInFuture } from '../data/snapshot/taken-at.ts';
import { isNotifyUrl } from './notify-url.ts';

/** The name of a store or schedule. Restricted because it appears in commands. */
export const storeOrScheduleName = v.pipe(
  v.string(),
  v.regex(/^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/, 'a name has up to 63 lowercase letters, digits and dashes'),
);

const cronSpec = v.object({
  cron: v.pipe(v.string(), v.maxLength(200)),
  /** An IANA name; defaults to UTC. */
  timeZone: v.optional(v.pipe(v.string(), v.maxLength(100))),
});

/** How a snapshot is stored. Absent fields default to the store's settings. */
export const backupEncodingSettings = v.object({
  compress: v.optional(v.picklist(['zstd', 'gzip', 'none'])),
  /** age's public keys: `age1...` */
  encryptTo: v.optional(
    v.pipe(
      v.array(v.pipe(v.string(), v.regex(/^age1[0-9a-z]{10,4000}$/, 'it is not an age recipient: age1...'))),
      v.maxLength(50),
    ),
  ),
});
export type BackupEncodingSettings = v.InferOutput<typeof backupEncodingSettings>;

/** The limit for a schedule's jitter and timeout. */
export const maxWaitSeconds = 7 * 86_400;
const waitSecondsSchema = v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.maxValue(maxWaitSeconds));

/** The allowed increment intervals below a minute. Each divides a minute evenly. */
export const incrementalIntervalsSeconds = [10, 15, 20, 30] as const;

export const defaultJitterSeconds = 60;
export const defaultTimeLimitSeconds = 3_600;

const scheduleFields = {
  name: storeOrScheduleName,
  ...cronSpec.entries,
  /** The store's name. */
  store: storeOrScheduleName,
  ...backupEncodingSettings.entries,
  keep: retentionRules,
  /**
   * Whether `keep.withinSeconds` is our default, which yields to the user's own rules and to a full store. Set to false
   * only if the user's rules could be mistaken for the defaults; see `withDefaultMaxAge`.
   */
  hasDefaultMaxAge: v.optional(v.boolean()),
  /**
   * The maximum delay after the scheduled time, so that clusters with the same schedule don't all hit the store at
   * once. All agents compute the same delay.
   */
  jitterSeconds: v.optional(waitSecondsSchema),
  /** The timeout for one backup. */
  limitSeconds: v.optional(v.pipe(waitSecondsSchema, v.minValue(1))),
  /**
   * The interval between increments. At most five minutes, because API servers compact older history, which erases all
   * trace of deletions.
   */
  incrementMinutes: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1), v.maxValue(5))),
  /** An increment interval below one minute. If set, the stored `incrementMinutes` is 1. */
  incrementSeconds: v.optional(v.picklist(incrementalIntervalsSeconds)),
  /** Also save the recovery bundle, which a restore onto new machines needs. Always encrypted. */
  withPki: v.optional(v.boolean()),
  /** When to test the newest snapshot by restoring it into a throwaway etcd. */
  drill: v.optional(cronSpec),
  /** After each backup, defragment the members whose database file has at least this much free space. */
  defrag: v.optional(v.object({ freePercent: v.pipe(v.number(), v.safeInteger(), v.minValue(1), v.maxValue(99)) })),
  /** Webhooks to notify when backups fail, are overdue, or recover. */
  notify: v.optional(
    v.pipe(
      v.array(v.pipe(v.string(), v.maxLength(2_000), v.check(isNotifyUrl, 'it is not the URL of a webhook'))),
      v.maxLength(10),
    ),
  ),
  /** A paused schedule is kept but doesn't run. */
  paused: v.optional(v.boolean()),
};

/** A schedule as the user requests it. The agent adds the version, time and author. */
export const scheduleSpec = v.object(scheduleFields);
export type ScheduleSpec = v.InferOutput<typeof scheduleSpec>;

/** A schedule as stored in the registry. */
export const scheduleRecord = v.object({
  version: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  ...scheduleFields,
  by: shortText,
  /** When this version was made. */
  at: isoTimeString,
  /** When the current timing took effect, if that was before `at`. */
  since: v.optional(isoTimeString),
});
export type ScheduleRecord = v.InferOutput<typeof scheduleRecord>;

/** The interval between increments; undefined if the schedule takes none. */
export function incrementalIntervalSeconds(schedule: ScheduleSpec): number | undefined {
  return schedule.incrementMinutes === undefined
    ? undefined
    : (schedule.incrementSeconds ?? schedule.incrementMinutes * 60);
}

/**
 * When the schedule took effect. Runs scheduled before this time are never due. A start time in the future is ignored,
 * because it comes from a wrong clock and would stop backups until then.
 */
export function scheduleStartMs({ at, since = at }: Pick<ScheduleRecord, 'at' | 'since'>, nowMs: number): number {
  return isInFuture(since, nowMs) ? 0 : Date.parse(since);
}

type Retention = Pick<ScheduleSpec, 'keep' | 'hasDefaultMaxAge'>;

/** The name of the schedule that `install` creates. */
const defaultScheduleName = 'main';

/** The retention of the schedule that `install` creates. */
export const defaultRetention = {
  keep: { last: 3, hourly: 24, daily: 7, weekly: 4, withinSeconds: 2 * 86_400 },
  hasDefaultMaxAge: true,
} as const satisfies Retention;

/** Whether a schedule has the default rules for recent backups, but lacks the two days, as `install` 0.4.0 wrote it. */
export function lacksDefaultMaxAge({ name, keep }: Pick<ScheduleSpec, 'name' | 'keep'>): boolean {
  const { last, hourly } = defaultRetention.keep;
  const hasMaximum = (keep.withinSeconds ?? keep.totalBytes) !== undefined;
  return name === defaultScheduleName && keep.last === last && keep.hourly === hourly && !hasMaximum;
}

function withDefaultMaxAge(schedule: ScheduleRecord): ScheduleRecord {
  if (schedule.hasDefaultMaxAge === false || !lacksDefaultMaxAge(schedule)) return schedule;
  const { withinSeconds } = defaultRetention.keep;
  return { ...schedule, keep: { ...schedule.keep, withinSeconds }, hasDefaultMaxAge: true };
}

/** The rules without the maximum age, if that is only our default. */
export function rulesWithoutDefaultMaxAge({ keep, hasDefaultMaxAge }: Retention): ScheduleSpec['keep'] {
  return hasDefaultMaxAge === true ? omitUndefined({ ...keep, withinSeconds: undefined }) : keep;
}

/** Parses a registry's schedules. `unreadable` lists those from a newer version that this version can't parse. */
export function readSchedules({ schedules }: Pick<AgentRegistry, 'schedules'>): {
  readonly schedules: readonly ScheduleRecord[];
  readonly unreadable: readonly { readonly name: string; readonly why: string }[];
} {
  const parsedRecords = activeStoresOrSchedules(schedules).map((record) => ({
    record,
    result: v.safeParse(scheduleRecord, record),
  }));
  return {
    schedules: parsedRecords.flatMap(({ result }) => (result.success ? [withDefaultMaxAge(result.output)] : [])),
    unreadable: parsedRecords.flatMap(({ record: { name }, result }) =>
      result.success ? [] : [{ name, why: describeIssue(result.issues) }],
    ),
  };
}
