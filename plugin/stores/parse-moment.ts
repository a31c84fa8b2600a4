/** Parses the moment after the `@` of `latest@18:52:10`, and prints times in the zone that the user meant. */
import { advise, wrongUsageFailure, type Failure } from '../../core/base/errors/failure.ts';
import { parseDuration } from '../../core/base/time/time-flag.ts';
import { parseBackupFileName } from '../../core/data/snapshot/store-names.ts';

export type RequestedMoment =
  | { readonly revision: number }
  | {
      readonly timeMs: number;
      /** The zone that was given, in minutes east of UTC. Absent for this machine's zone. */
      readonly zoneMinutes?: number;
    };

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;
const timePattern =
  /^(?:(?<date>\d{4}-\d\d-\d\d)[T ])?(?<hour>\d\d?):(?<minute>[0-5]\d)(?::(?<second>[0-5]\d)(?<fraction>\.\d+)?)? ?(?<zone>Z|UTC|GMT|[+-](?:[01]\d|2[0-3])(?::?[0-5]\d)?)?$/i;
/** The form in the names of backups. */
const compactTimePattern = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/;

/**
 * Splits `latest@MOMENT`, or the name of one of our backups with a moment. Any other name is left whole, since an `@`
 * may be part of it.
 * @throws {Failure} `bad-time`, exit code 2.
 */
export function splitMoment(text: string): { readonly name: string; readonly moment?: RequestedMoment } {
  const [, name = '', momentText = ''] = /^([^@]*)@(.*)$/s.exec(text) ?? [];
  const takesMoment = name === 'latest' || parseBackupFileName(name) !== undefined;
  return takesMoment ? { name, moment: parseMoment(momentText) } : { name: text };
}

/**
 * Replaces the age in a snapshot's name or URL with the time that it stands for now. Otherwise the moment would move
 * while a command downloads another snapshot.
 * @throws {Failure} `bad-time`, exit code 2.
 */
export function withAgeAsTime(snapshotRef: string): string {
  const [, prefix = '', momentText = ''] = /^((?:.*\/)?latest@)([^/]*)$/s.exec(snapshotRef) ?? [];
  if (prefix === '') return snapshotRef;
  const moment = parseMoment(momentText);
  return parseDuration(momentText) === undefined ? snapshotRef : `${prefix}${formatMoment(moment)}`;
}

/**
 * Parses a time, an age such as `2h`, or a revision such as `r48120994`. A time without a zone is this machine's local
 * time. Without a date, it is the last time that the clock showed it.
 * @throws {Failure} `bad-time`, exit code 2.
 */
export function parseMoment(text: string, nowMs = Date.now()): RequestedMoment {
  if (/^r\d{1,15}$/.test(text)) return { revision: Number(text.slice(1)) };
  const ageSeconds = parseDuration(text);
  if (ageSeconds !== undefined && ageSeconds * 1000 <= nowMs) return { timeMs: nowMs - ageSeconds * 1000 };
  const fields = timePattern.exec(text.replace(compactTimePattern, '$1-$2-$3T$4:$5:$6Z'))?.groups;
  if (fields === undefined) throw badMomentFailure(text);
  const { date, hour = '', minute = '', second = '00', fraction = '', zone } = fields;
  const zoneField = zone === undefined ? {} : { zoneMinutes: parseZone(zone) };
  const suffix = zoneField.zoneMinutes === undefined ? '' : formatZone(zoneField.zoneMinutes);
  const clock = `${hour.padStart(2, '0')}:${minute}:${second}`;
  const onDay = (day: string) => ({ day, timeMs: Date.parse(`${day}T${clock}${fraction}${suffix}`) });
  const today = formatMomentTime(nowMs, zoneField).slice(0, 10);
  const yesterday = new Date(Date.parse(today) - dayMs).toISOString().slice(0, 10);
  const { day, timeMs } = onDay(date ?? (onDay(today).timeMs <= nowMs ? today : yesterday));
  // `Date` accepts 31 November, and the hour that is skipped when summer time begins.
  if (Number.isNaN(timeMs) || !formatMomentTime(timeMs, zoneField).startsWith(`${day}T${clock}`)) {
    throw badMomentFailure(text, `no clock has shown ${clock} on ${day}`);
  }
  return { timeMs, ...zoneField };
}

/** The moment as it can be typed again. */
export function formatMoment(moment: RequestedMoment): string {
  return 'revision' in moment ? `r${moment.revision}` : formatMomentTime(moment.timeMs, moment);
}

/** RFC 3339 to the second, in the given zone or else this machine's: `2026-11-21T18:52:10+01:00`. */
export function formatMomentTime(
  timeMs: number,
  { zoneMinutes = -new Date(timeMs).getTimezoneOffset() }: { readonly zoneMinutes?: number | undefined } = {},
): string {
  return `${new Date(timeMs + zoneMinutes * minuteMs).toISOString().slice(0, 19)}${formatZone(zoneMinutes)}`;
}

function parseZone(zone: string): number {
  const [, sign = '+', hours = '0', minutes = '0'] = /^([+-])(\d\d):?(\d\d)?$/.exec(zone) ?? [];
  const totalMinutes = 60 * Number(hours) + Number(minutes);
  return sign === '-' ? 0 - totalMinutes : totalMinutes;
}

function formatZone(zoneMinutes: number): string {
  if (zoneMinutes === 0) return 'Z';
  const hoursAndMinutes = new Date(Math.abs(zoneMinutes) * minuteMs).toISOString().slice(11, 16);
  return `${zoneMinutes < 0 ? '-' : '+'}${hoursAndMinutes}`;
}

function badMomentFailure(text: string, why?: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-time',
    what: `${JSON.stringify(text)} is not a time`,
    why,
    next: /^\d{1,15}$/.test(text)
      ? advise`if it is a revision, write r${text}; if it is a time, write it like 18:52:10`
      : 'give a time such as 18:52:10 or 2026-11-21T18:52+01:00, an age such as 2h, or a revision such as r48120994',
  });
}
