import { advise, wrongUsageFailure } from '../../failure.ts';
import { parseDuration } from '../../time-flag.ts';

/**
 * Converts `--every 2h` to a cron expression. The interval must divide an hour or a day evenly: for 50m, cron would
 * alternate between 50 and 10 minutes.
 * @throws {Failure} `bad-time`.
 */
export function intervalToCron(text: string): string {
  const minutes = (parseDuration(text.trim()) ?? 0) / 60;
  const hours = minutes / 60;
  if (hours === 24) return '0 0 * * *';
  if (divides(hours, 24)) return `0 */${hours} * * *`;
  if (divides(minutes, 60)) return `*/${minutes} * * * *`;
  throw wrongUsageFailure({
    reason: 'bad-time',
    what: `--every takes an interval that divides evenly into an hour or a day, not "${text}"`,
    next: advise`use an interval such as --every 30m, --every 2h or --every 1d; for other times: $ kubectl etcd schedule set NAME --cron EXPRESSION`,
  });
}

function divides(part: number, whole: number): boolean {
  return Number.isInteger(part) && whole % part === 0;
}
