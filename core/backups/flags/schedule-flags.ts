/** Turns the flags of `schedule set`, or the same settings in a declaration, into a schedule. */
import * as v from 'valibot';
import { advise, wrongUsageFailure, type Failure, messageOf, systemErrorCode } from '../../base/errors/failure.ts';
import { readTextFile } from '../../base/files/text-file.ts';
import { parseVariables } from '../store/settings/parse-settings.ts';
import { findPlaceholder } from '../store/settings/setting.ts';
import { storeNamePattern, validateStoreName } from '../store/store-name.ts';
import { formatDurationFlag, parseDurationFlag, parseDuration } from '../../base/time/time-flag.ts';
import { CronSchedule } from '../cron.ts';
import { isNotifyUrl } from '../notify-url.ts';
import {
  defaultRetention,
  incrementalIntervalsSeconds,
  lacksDefaultMaxAge,
  maxWaitSeconds,
  rulesWithoutDefaultMaxAge,
  scheduleSpec,
  type ScheduleSpec,
} from '../schedule.ts';
import { parseRetentionFlags, type RetentionFlags } from './retention-flags.ts';
import { parseBackupEncodingFlags, type BackupEncodingFlagValues } from './encoding-flags.ts';

export interface SetFlags extends RetentionFlags, BackupEncodingFlagValues {
  /** Required for a new schedule. For an existing one, any omitted flag keeps its value. */
  readonly cron?: string;
  /** A simpler way to give `cron`. */
  readonly every?: string;
  readonly store?: string;
  /** False with --no-increments. */
  readonly increments?: string | false;
  readonly timeZone?: string;
  /** False with --no-drill. */
  readonly drill?: string | false;
  /** False with --no-defrag. */
  readonly defrag?: string | false;
  readonly jitter?: string;
  readonly timeout?: string;
  readonly keepAll?: boolean;
  /** Set by `install`: a new schedule gets the default retention, instead of keeping everything. */
  readonly usesDefaultRetention?: boolean;
  readonly withPki?: boolean;
  readonly suspend?: boolean;
  /** False with --no-notify. */
  readonly notify?: readonly string[] | false;
}

/**
 * Merges the flags into the previous schedule, if any.
 * @throws {Failure} `bad-schedule-name`, `wrong-usage`, `bad-cron`, `bad-time`, `bad-count`, `bad-recipient`; exit code
 * 2.
 */
export async function scheduleSpecFromFlags(
  name: string,
  flags: SetFlags,
  previous?: ScheduleSpec,
): Promise<ScheduleSpec> {
  if (!storeNamePattern.test(name)) {
    throw wrongUsageFailure({
      reason: 'bad-schedule-name',
      what: `${JSON.stringify(name)} is not a schedule name`,
      why: 'a name has lowercase letters, digits and dashes, at most 63',
      next: advise`list the schedules: $ kubectl etcd schedule list`,
    });
  }
  const cron = cronOf(flags) ?? previous?.cron;
  const { store = previous?.store, timeZone = previous?.timeZone, jitter, timeout } = flags;
  if (cron === undefined || store === undefined) throw incompleteScheduleFailure(name);
  const timeZoneField = timeZone === undefined ? {} : { timeZone };
  new CronSchedule({ cron, ...timeZoneField });
  const drillCron = flags.drill === false ? undefined : (flags.drill ?? previous?.drill?.cron);
  if (drillCron !== undefined) new CronSchedule({ cron: drillCron, ...timeZoneField });
  const { compress, encryptTo } = await parseBackupEncodingFlags(flags);
  const mergedSpec = {
    name,
    cron,
    ...timeZoneField,
    store: validateStoreName(store),
    compress: compress ?? previous?.compress,
    encryptTo: encryptTo ?? previous?.encryptTo,
    ...mergeRetention(name, flags, previous),
    jitterSeconds: jitter === undefined ? previous?.jitterSeconds : parseJitterFlag(jitter),
    limitSeconds: timeout === undefined ? previous?.limitSeconds : parseWaitFlag('--timeout', timeout),
    ...parseIncrementsFlag(flags.increments, previous),
    withPki: (flags.withPki ?? previous?.withPki) === true ? true : undefined,
    drill: drillCron === undefined ? undefined : { cron: drillCron, ...timeZoneField },
    defrag: parseDefragFlag(flags.defrag, previous?.defrag),
    notify: flags.notify === false ? undefined : ((await resolveWebhookUrls(flags.notify)) ?? previous?.notify),
    paused: (flags.suspend ?? previous?.paused) === true ? true : undefined,
  };
  // Drop undefined fields, so that an unchanged schedule compares equal to its stored form.
  const parseResult = v.safeParse(scheduleSpec, JSON.parse(JSON.stringify(mergedSpec)));
  if (parseResult.success) return parseResult.output;
  // Only length limits can fail here. The value isn't shown, because a webhook's URL is a secret.
  const [issue] = parseResult.issues;
  const field = v.getDotPath(issue)?.split('.')[0] ?? '';
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `--${field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)} has too many values, or one that is too long`,
    why: `expected ${issue.expected ?? 'less'}`,
  });
}

/**
 * A rule of the user's about recent backups replaces the default two days, which would otherwise override it. A daily,
 * weekly or monthly rule leaves them alone.
 */
function mergeRetention(name: string, flags: SetFlags, previous: ScheduleSpec | undefined) {
  const before = previous ?? (flags.usesDefaultRetention === true ? defaultRetention : { keep: {} });
  const base: Pick<ScheduleSpec, 'keep' | 'hasDefaultMaxAge'> = flags.keepAll === true ? { keep: {} } : before;
  const rules = parseRetentionFlags(flags);
  if ((rules.last ?? rules.hourly ?? rules.withinSeconds ?? rules.totalBytes) === undefined) {
    return { keep: { ...base.keep, ...rules }, hasDefaultMaxAge: base.hasDefaultMaxAge };
  }
  const keep = { ...rulesWithoutDefaultMaxAge(base), ...rules };
  return { keep, hasDefaultMaxAge: lacksDefaultMaxAge({ name, keep }) ? false : undefined };
}

function parseJitterFlag(text: string): number {
  return /^0[smh]?$/.test(text) ? 0 : parseWaitFlag('--jitter', text);
}

/** @throws {Failure} `bad-time`, exit code 2. */
function parseWaitFlag(flag: string, text: string): number {
  const seconds = parseDurationFlag(flag, text);
  if (seconds <= maxWaitSeconds) return seconds;
  throw wrongUsageFailure({
    reason: 'bad-time',
    what: `${flag} takes at most ${formatDurationFlag(maxWaitSeconds)}, not "${text}"`,
  });
}

/** @throws {Failure} `wrong-usage`, `bad-time`; exit code 2. */
export function cronOf({ cron, every }: SetFlags): string | undefined {
  if (every === undefined) return cron;
  if (cron === undefined) return intervalToCron(every);
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: '--every and --cron cannot be used together',
    next: 'omit one of them',
  });
}

type Increments = Pick<ScheduleSpec, 'incrementMinutes' | 'incrementSeconds'>;

/** @throws {Failure} `bad-time`, exit code 2. */
function parseIncrementsFlag(text: SetFlags['increments'], previous: Increments | undefined): Increments {
  if (text === false) return {};
  if (text === undefined) {
    return { incrementMinutes: previous?.incrementMinutes, incrementSeconds: previous?.incrementSeconds };
  }
  const seconds = parseDurationFlag('--increments', text);
  if (seconds % 60 === 0 && seconds <= 300) return { incrementMinutes: seconds / 60 };
  const shortInterval = incrementalIntervalsSeconds.find((intervalSeconds) => intervalSeconds === seconds);
  if (shortInterval !== undefined) return { incrementMinutes: 1, incrementSeconds: shortInterval };
  throw wrongUsageFailure({
    reason: 'bad-time',
    what: `--increments takes 10s, 15s, 20s, 30s or whole minutes up to 5m, not "${text}"`,
    why:
      seconds > 300
        ? 'the API server removes history older than five minutes from etcd, so less frequent backups would miss deletions'
        : undefined,
    next: seconds < 60 ? 'use --increments 10s' : 'use --increments 5m',
  });
}

/** Parses `--defrag 50%`. @throws {Failure} `bad-share`, exit code 2. */
function parseDefragFlag(text: SetFlags['defrag'], previous: ScheduleSpec['defrag']): ScheduleSpec['defrag'] {
  if (text === false) return undefined;
  if (text === undefined) return previous;
  const [, percent = ''] = /^([1-9]\d?)\s?%?$/.exec(text) ?? [];
  if (percent !== '') return { freePercent: Number(percent) };
  throw wrongUsageFailure({
    reason: 'bad-share',
    what: `--defrag takes a percentage of the database file, not "${text}"`,
    next: 'for example, --defrag 50% defragments when half of the file is free space',
  });
}

function incompleteScheduleFailure(name: string): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: `schedule ${name} does not exist, and a new one needs a time and a store`,
    next: advise`$ kubectl etcd schedule set ${name} --every 2h --store NAME`,
  });
}

const maxWebhookFileBytes = 64 * 1024;

/**
 * Parses `--notify`: a webhook URL, a program on the nodes, or a file with one of these per line (which keeps them out
 * of the shell history).
 * @throws {Failure} `wrong-usage`, exit code 2. A webhook URL is a secret, so errors show neither the file's content
 * nor a mistyped URL.
 */
export async function resolveWebhookUrls(flagValues: readonly string[] | undefined): Promise<string[] | undefined> {
  return flagValues && [...new Set((await Promise.all(flagValues.map(readWebhookUrls))).flat())];
}

async function readWebhookUrls(flagValue: string): Promise<string[]> {
  if (isNotifyUrl(flagValue)) {
    const problem = webhookUrlProblem(flagValue);
    if (problem !== undefined) throw badWebhookFailure(flagValue, `it ${problem}`);
    return [flagValue];
  }
  const text = await readTextFile(flagValue, maxWebhookFileBytes).catch((error: unknown) => {
    const isMissing = systemErrorCode(error) === 'ENOENT';
    const why = isMissing ? 'it is neither a URL nor an existing file' : (systemErrorCode(error) ?? messageOf(error));
    throw badWebhookFailure(flagValue, why);
  });
  const urls = text.split('\n').flatMap((line, index) => {
    const content = line.trim();
    if (content === '' || /^(#|;|\/\/)/.test(content)) return [];
    // Parse a bare URL like the value in `NAME=value`, so that it may be quoted or followed by a comment.
    const [url = ''] = Object.values(parseVariables(/^["']?\w+:\/\//.test(content) ? `URL=${content}` : content));
    const problem = webhookUrlProblem(url);
    if (problem !== undefined) throw badWebhookFailure(flagValue, `line ${index + 1} ${problem}`);
    return [url];
  });
  if (urls.length === 0) throw badWebhookFailure(flagValue, 'the file has no URL');
  return urls;
}

function webhookUrlProblem(url: string): string | undefined {
  if (!isNotifyUrl(url) || /\s/.test(url)) return 'is not one URL that begins with https:// or exec://';
  return url
    .split(/[/=]/)
    .map(findPlaceholder)
    .find((why) => why !== undefined)
    ?.replace(/^is /, 'has ');
}

function badWebhookFailure(flagValue: string, why: string): Failure {
  const host = /^\W*(?:\w+:\/+)?(?:[^/]*@)?(\w[\w-]*(?:\.[\w-]+)+(?::\d+)?|(?<=:\/\/)[\w:-]+)[/?]/.exec(flagValue)?.[1];
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: `--notify ${host === undefined || /^\.*\//.test(flagValue) ? flagValue : `${host}/...`} names no webhook or program`,
    why,
    next: 'use --notify with an https:// URL, a file with that URL, or exec://PROGRAM',
  });
}

/**
 * Converts `--every 2h` to a cron expression. The interval must divide an hour or a day evenly: for 50m, cron would
 * alternate between 50 and 10 minutes.
 * @throws {Failure} `bad-time`.
 */
export function intervalToCron(text: string): string {
  const minutes = (parseDuration(text.trim()) ?? 0) / 60;
  const hours = minutes / 60;
  if (hours === 24) return '0 0 * * *';
  if (dividesEvenly(hours, 24)) return `0 */${hours} * * *`;
  if (dividesEvenly(minutes, 60)) return `*/${minutes} * * * *`;
  throw wrongUsageFailure({
    reason: 'bad-time',
    what: `--every takes an interval that divides evenly into an hour or a day, not "${text}"`,
    next: advise`use an interval such as --every 30m, --every 2h or --every 1d; for other times: $ kubectl etcd schedule set NAME --cron EXPRESSION`,
  });
}

function dividesEvenly(part: number, whole: number): boolean {
  return Number.isInteger(part) && whole % part === 0;
}
