import { wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import { parseDuration } from '../../../core/base/time/time-flag.ts';

const tenYearsSeconds = 10 * 365 * 86_400;
export const minLifeSeconds = 60;
export const defaultLifetime = '365d';

/** Undefined without the flag: a renewed file then keeps its lifetime. */
export function parseLifeFlag(text: string | undefined): number | undefined {
  return text === undefined ? undefined : parseLifetime(text);
}

/** Parses `90d`, `12h` or `1y` into seconds. @throws {Failure} `bad-life`, exit code 2. */
export function parseLifetime(text: string): number {
  const seconds = parseDuration(text) ?? 0;
  if (Number.isInteger(seconds) && seconds >= minLifeSeconds && seconds <= tenYearsSeconds) return seconds;
  throw wrongUsageFailure({
    reason: 'bad-life',
    what: `--life takes a duration from one minute to ten years, not "${text}"`,
    next: 'for example, --life 90d',
  });
}
