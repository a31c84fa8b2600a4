import { Cron } from 'croner';
import { advise, messageOf, wrongUsageFailure } from '../failure.ts';

/** A five-field crontab(5) expression and its time zone. */
export interface CronSpec {
  readonly cron: string;
  /** An IANA name; defaults to UTC. */
  readonly timeZone?: string | undefined;
}

interface Parsed {
  readonly cron: Cron;
  /** The last results, which are requested every few seconds but change only when a scheduled time passes. */
  known: readonly Around[];
}

/** Parsing and each search take milliseconds, and every reply about an agent's backups needs both. */
const parsedSpecs = new Map<string, Parsed>();
const mostParsedSpecs = 100;
const mostKnown = 4;

/**
 * The times (ticks) of a cron expression, identical on every node. When daylight saving time starts, skipped ticks fire
 * right after the change; when it ends, fixed times fire only once.
 */
export class CronSchedule {
  readonly #parsed: Parsed;

  /** @throws {Failure} `bad-cron`, exit code 2. */
  constructor({ cron, timeZone = 'UTC' }: CronSpec) {
    const key = JSON.stringify([cron, timeZone]);
    this.#parsed = parsedSpecs.get(key) ?? { cron: CronSchedule.#parse(cron, timeZone), known: [] };
    if (parsedSpecs.size >= mostParsedSpecs) parsedSpecs.clear();
    parsedSpecs.set(key, this.#parsed);
  }

  static #parse(cron: string, timeZone: string): Cron {
    const bad = (why: string, cause?: unknown) =>
      wrongUsageFailure({
        reason: 'bad-cron',
        what: `"${cron}" is not a schedule`,
        why,
        next: advise`use five fields, as in crontab: minute, hour, day of month, month, day of week; every two hours is "0 */2 * * *"`,
        cause,
      });
    checkTimeZone(timeZone);
    // The library replaces `?` with the current time, which would give each agent a different schedule.
    if (cron.includes('?')) throw bad('? is not supported here');
    try {
      const domAndDow = bothDaysMustMatch(cron);
      const parsed = new Cron(cron.trim(), { mode: '5-part', timezone: timeZone, paused: true, domAndDow });
      if (parsed.nextRun(new Date(0)) === null) throw new Error('this time never occurs');
      return parsed;
    } catch (thrown) {
      throw bad(messageOf(thrown).replace(/^\w+: /, ''), thrown);
    }
  }

  /** The last tick at or before this time, and the first tick after it. Either may be undefined. */
  around(timeMs: number): Around {
    const { cron, known } = this.#parsed;
    const found = known.find(({ last = Infinity, next = -Infinity }) => last <= timeMs && timeMs < next);
    if (found !== undefined) return found;
    // The library excludes the given time, and works in whole seconds.
    const before = new Date((Math.floor(timeMs / 1000) + 1) * 1000);
    const around = {
      last: cron.previousRuns(1, before)[0]?.getTime(),
      next: cron.nextRun(new Date(timeMs))?.getTime(),
    };
    this.#parsed.known = [around, ...known.slice(0, mostKnown - 1)];
    return around;
  }

  /** The largest number of upcoming ticks within any one hour. */
  mostInAnHour(timeMs: number): number {
    // Even at 60 ticks per hour, 130 ticks cover at least one full hour.
    const times = this.#parsed.cron.nextRuns(130, new Date(timeMs)).map((time) => time.getTime());
    return Math.max(0, ...times.map((from) => times.filter((time) => time >= from && time < from + hourMs).length));
  }
}

const hourMs = 3_600_000;

function checkTimeZone(timeZone: string): void {
  if (timeZone === 'UTC') return;
  try {
    new Intl.DateTimeFormat('en-US', { timeZone });
  } catch {
    throw wrongUsageFailure({
      reason: 'bad-cron',
      what: `"${timeZone}" is not a time zone`,
      next: 'use a name such as Europe/Berlin, America/New_York or UTC',
    });
  }
}

/**
 * Whether a date must match both the day of the month and the day of the week. In crontab(5) either is enough, unless
 * one of the two fields starts with a star, as in "every second day, if it is a Monday".
 */
function bothDaysMustMatch(cron: string): boolean {
  const [, , ofMonth = '', , ofWeek = ''] = cron.trim().split(/\s+/);
  return ofMonth.startsWith('*') || ofWeek.startsWith('*');
}

interface Around {
  readonly last: number | undefined;
  readonly next: number | undefined;
}
