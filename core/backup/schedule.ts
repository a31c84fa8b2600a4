/** A schedule: backups that the agents take by themselves. It is stored on the nodes' disks, not in etcd. */
import * as v from 'valibot';
import { presentDefinitions, type Register } from '../access/register.ts';
import { shortText, time } from '../protocol/values.ts';
import { isNotifyUrl } from './notify-url.ts';
import { retentionRules } from './retention/rules.ts';

/** Of a store or a schedule: it becomes part of commands. */
export const definitionName = v.pipe(
  v.string(),
  v.regex(/^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/, 'a name has up to 63 lowercase letters, digits and dashes'),
);

export const when = v.object({
  cron: v.pipe(v.string(), v.maxLength(200)),
  /** IANA's name; UTC where absent. */
  timeZone: v.optional(v.pipe(v.string(), v.maxLength(100))),
});

/** How a snapshot is stored; what is absent is as the store's definition has it. */
export const sealChoice = v.object({
  compress: v.optional(v.picklist(['zstd', 'gzip', 'none'])),
  /** age's public keys: `age1...` */
  encryptTo: v.optional(
    v.pipe(
      v.array(v.pipe(v.string(), v.regex(/^age1[0-9a-z]{10,4000}$/, 'it is not an age recipient: age1...'))),
      v.maxLength(50),
    ),
  ),
});
export type SealChoice = v.InferOutput<typeof sealChoice>;

const seconds = v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.maxValue(7 * 86_400));

export const defaultJitterSeconds = 60;
export const defaultLimitSeconds = 3_600;

const wanted = {
  name: definitionName,
  ...when.entries,
  /** The store's name. */
  store: definitionName,
  ...sealChoice.entries,
  keep: retentionRules,
  /** A backup begins up to so much later than its tick: clusters with one schedule do not all meet at one store. The same for all agents. */
  jitterSeconds: v.optional(seconds),
  /** How long one may take before it is given up. */
  limitSeconds: v.optional(v.pipe(seconds, v.minValue(1))),
  /**
   * How often what is new is saved between the backups. API servers compact what is older than five minutes, and deletions are then gone without a trace.
   */
  incrementMinutes: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1), v.maxValue(5))),
  /** With what a restore onto new machines needs and etcd does not hold; only ever encrypted. */
  withPki: v.optional(v.boolean()),
  /** When the newest snapshot is tried: restored into a throw-away etcd. */
  drill: v.optional(when),
  /** After each backup members are defragmented whose file has at least that much free space. */
  defrag: v.optional(v.object({ freePercent: v.pipe(v.number(), v.safeInteger(), v.minValue(1), v.maxValue(99)) })),
  /** Webhooks that are told when backups fail, are overdue, and work again. */
  notify: v.optional(
    v.pipe(
      v.array(v.pipe(v.string(), v.maxLength(2_000), v.check(isNotifyUrl, 'it is not the URL of a webhook'))),
      v.maxLength(10),
    ),
  ),
  /** It stays, and nothing is done. */
  paused: v.optional(v.boolean()),
};

/** What somebody wants; version, time and author are the agent's to say. */
export const scheduleWish = v.object(wanted);
export type ScheduleWish = v.InferOutput<typeof scheduleWish>;

/** As it is in the register. */
export const scheduleRecord = v.object({
  version: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  ...wanted,
  by: shortText,
  /** When this version was made. */
  at: time,
  /** Since when it has had these times, where that is longer. */
  since: v.optional(time),
});
export type ScheduleRecord = v.InferOutput<typeof scheduleRecord>;

/** No backup from before is due. */
export function sinceMsOf({ at, since = at }: Pick<ScheduleRecord, 'at' | 'since'>): number {
  return Date.parse(since);
}

/** The schedules of a register, and those that this version does not understand: a newer one has made them. */
export function readSchedules({ schedules }: Pick<Register, 'schedules'>): {
  readonly schedules: readonly ScheduleRecord[];
  readonly unreadable: readonly { readonly name: string; readonly why: string }[];
} {
  const read = presentDefinitions(schedules).map((record) => ({ record, result: v.safeParse(scheduleRecord, record) }));
  return {
    schedules: read.flatMap(({ result }) => (result.success ? [result.output] : [])),
    unreadable: read.flatMap(({ record: { name }, result }) =>
      result.success
        ? []
        : [{ name, why: `${v.getDotPath(result.issues[0]) ?? 'the whole'}: ${result.issues[0].message}` }],
    ),
  };
}
