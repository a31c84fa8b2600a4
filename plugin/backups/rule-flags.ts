import * as v from 'valibot';
import { retentionRules, type RetentionRules } from '../../core/retention/rules.ts';
import { parseCountFlag, parseSizeFlag, parseDurationFlag, formatDurationFlag } from '../report/time-flag.ts';
import { formatSize } from '../report/units.ts';

export interface RetentionFlags {
  readonly keepLast?: string;
  readonly keepHourly?: string;
  readonly keepDaily?: string;
  readonly keepWeekly?: string;
  readonly keepMonthly?: string;
  readonly maxAge?: string;
  readonly maxSize?: string;
}

/** Parses the retention flags. @throws {Failure} `bad-count`, `bad-time`, `bad-size`; exit code 2. */
export function parseRetentionFlags(flags: RetentionFlags): RetentionRules {
  const { keepLast, keepHourly, keepDaily, keepWeekly, keepMonthly, maxAge, maxSize } = flags;
  const rules = {
    last: keepLast === undefined ? undefined : parseCountFlag('--keep-last', keepLast),
    hourly: keepHourly === undefined ? undefined : parseCountFlag('--keep-hourly', keepHourly),
    daily: keepDaily === undefined ? undefined : parseCountFlag('--keep-daily', keepDaily),
    weekly: keepWeekly === undefined ? undefined : parseCountFlag('--keep-weekly', keepWeekly),
    monthly: keepMonthly === undefined ? undefined : parseCountFlag('--keep-monthly', keepMonthly),
    withinSeconds: maxAge === undefined ? undefined : parseDurationFlag('--max-age', maxAge),
    totalBytes: maxSize === undefined ? undefined : parseSizeFlag('--max-size', maxSize),
  };
  return v.parse(retentionRules, Object.fromEntries(Object.entries(rules).filter(([, rule]) => rule !== undefined)));
}

/** Formats rules as `last 3, daily 7`, or `everything` if there are none. */
export function formatRetentionRules(rules: RetentionRules): string {
  const { last, hourly, daily, weekly, monthly, withinSeconds, totalBytes } = rules;
  const parts = [
    last && `last ${last}`,
    hourly && `hourly ${hourly}`,
    daily && `daily ${daily}`,
    weekly && `weekly ${weekly}`,
    monthly && `monthly ${monthly}`,
    withinSeconds && `within ${formatDurationFlag(withinSeconds)}`,
    totalBytes && `up to ${formatSize(totalBytes)}`,
  ].filter((part) => part !== undefined && part !== 0);
  return parts.length === 0 ? 'everything' : parts.join(', ');
}
