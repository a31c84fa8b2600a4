import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { parseRetentionFlags } from '../../../../core/backups/flags/retention-flags.ts';
import { scheduleSpecFromFlags, type SetFlags } from '../../../../core/backups/flags/schedule-flags.ts';
import { readSchedules, type ScheduleSpec } from '../../../../core/backups/schedule.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { parseSizeFlag, parseDurationFlag, formatDurationFlag } from '../../../../core/base/time/time-flag.ts';
import { formatRetentionRules } from '../../../../plugin/backups/rule-flags.ts';
import { withKey, describeScheduleChanges, frequentCronWarning } from '../../../../plugin/backups/schedule/run-set.ts';
import { parseTimeoutFlag } from '../../../../plugin/commands/install/timeout-flag.ts';
import { parseLifetime } from '../../../../plugin/deliver/enroll/life-flag.ts';
import { openScreen } from '../../report/screen.ts';

test.each([
  ['15d', 15 * 86_400],
  ['12h', 43_200],
  ['5m', 300],
  ['90s', 90],
  ['2w', 14 * 86_400],
  ['1y', 365 * 86_400],
  ['30min', 1_800],
  ['1h30m', 5_400],
  ['1.1h', 3_960],
])('parses the duration %s', (text, seconds) => {
  expect(parseDurationFlag('--max-age', text)).toBe(seconds);
});

test.each(['', '15', 'd', '0d', '-1d', '1.5s', '15 d', '15d ', '1mo', '5ms', '1h30', '9999999d'])(
  'rejects the duration %j',
  (text) => {
    expect(() => parseDurationFlag('--max-age', text)).toThrow(
      expect.objectContaining({ reason: 'bad-time', exit: 2 }),
    );
  },
);

test('every flag understands the same durations', () => {
  expect(['2m', '120', '120s', '0.5'].map(parseTimeoutFlag)).toEqual([120_000, 120_000, 120_000, 500]);
  expect(['2w', '1h30m'].map(parseLifetime)).toEqual([14 * 86_400, 5_400]);
  expect(() => parseTimeoutFlag('2x')).toThrow(expect.objectContaining({ reason: 'bad-timeout', exit: 2 }));
  expect(() => parseLifetime('11y')).toThrow(expect.objectContaining({ reason: 'bad-life', exit: 2 }));
});

test('--every sets the cron expression, and cannot be combined with --cron', async () => {
  const before = await scheduleSpecFromFlags('main', { every: '2h', store: 'nas' });
  expect(before.cron).toBe('0 */2 * * *');
  expect(await scheduleSpecFromFlags('main', { every: '30m' }, before)).toMatchObject({ cron: '*/30 * * * *' });
  await expect(scheduleSpecFromFlags('main', { every: '2h', cron: '0 3 * * *' }, before)).rejects.toMatchObject({
    exit: 2,
  });
});

test('formats durations so that they can be parsed back', () => {
  expect([0, 90, 7_200, 14 * 86_400].map(formatDurationFlag)).toEqual(['0s', '90s', '2h', '14d']);
  fc.assert(
    fc.property(fc.integer({ min: 1, max: 999_999 }), fc.constantFrom('s', 'm', 'h', 'd'), (count, unit) => {
      const seconds = parseDurationFlag('--jitter', `${count}${unit}`);
      expect(parseDurationFlag('--jitter', formatDurationFlag(seconds).slice(0, 7))).toBeGreaterThan(0);
    }),
    { numRuns: 50 },
  );
});

test.each([
  ['50GiB', 50 * 1024 ** 3],
  ['50G', 50 * 1024 ** 3],
  ['50Gi', 50 * 1024 ** 3],
  ['1T', 1024 ** 4],
  ['1000', 1000],
])('parses the size %s', (text, bytes) => {
  expect(parseSizeFlag('--max-size', text)).toBe(bytes);
});

test.each(['', 'G', '0', '1.5G', '5X', '-1'])('rejects the size %j', (text) => {
  expect(() => parseSizeFlag('--max-size', text)).toThrow(expect.objectContaining({ reason: 'bad-size', exit: 2 }));
});

test('parses and describes retention rules', () => {
  const rules = parseRetentionFlags({ keepLast: '3', keepDaily: '7', keepWeekly: '4', maxAge: '15d', maxSize: '1GiB' });
  expect(rules).toEqual({ last: 3, daily: 7, weekly: 4, withinSeconds: 1_296_000, totalBytes: 1024 ** 3 });
  expect(formatRetentionRules(rules)).toBe('last 3, daily 7, weekly 4, within 15d, up to 1.0 GiB');
  expect([parseRetentionFlags({}), formatRetentionRules({})]).toEqual([{}, 'everything']);
  expect(() => parseRetentionFlags({ keepLast: '0' })).toThrow(expect.objectContaining({ reason: 'bad-count' }));
});

describe('a schedule', () => {
  const base = { cron: '0 */2 * * *', store: 'offsite' };
  test('takes all its settings from the flags', async () => {
    const flags = {
      ...base,
      timeZone: 'Europe/Berlin',
      keepLast: '3',
      drill: '0 5 * * 0',
      jitter: '5m',
      timeout: '2h',
    };
    expect(await scheduleSpecFromFlags('main', flags)).toEqual({
      name: 'main',
      ...base,
      timeZone: 'Europe/Berlin',
      keep: { last: 3 },
      jitterSeconds: 300,
      limitSeconds: 7200,
      drill: { cron: '0 5 * * 0', timeZone: 'Europe/Berlin' },
    });
  });

  test('keeps the settings that no flag changes', async () => {
    const before = await scheduleSpecFromFlags('main', {
      ...base,
      timeZone: 'Europe/Berlin',
      keepLast: '3',
      keepDaily: '7',
      drill: '0 5 * * 0',
      withPki: true,
      encryptTo: ['age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p'],
    });
    expect(await scheduleSpecFromFlags('main', {}, before)).toEqual(before);
    const later = await scheduleSpecFromFlags('main', { cron: '0 4 * * *', keepLast: '5' }, before);
    expect(later).toEqual({ ...before, cron: '0 4 * * *', keep: { last: 5, daily: 7 } });
    expect(describeScheduleChanges(before, later)).toEqual([
      'time: 0 */2 * * * (Europe/Berlin) -> 0 4 * * * (Europe/Berlin)',
      'keeps: last 3, daily 7 -> last 5, daily 7',
    ]);
    const less = await scheduleSpecFromFlags(
      'main',
      { encryption: false, drill: false, withPki: false, keepAll: true },
      before,
    );
    expect(less).toEqual({ name: 'main', ...base, timeZone: 'Europe/Berlin', encryptTo: [], keep: {} });
  });

  test('stays encrypted when moved to another store, unless told otherwise', async () => {
    const stores = [
      { name: 'sealed', url: 's3://sealed', encryptTo: ['age1before'] },
      { name: 'open', url: 's3://open' },
      { name: 'other', url: 's3://other', encryptTo: ['age1other'] },
    ];
    const before = await scheduleSpecFromFlags('main', { ...base, store: 'sealed' });
    const context = { terminal: openScreen().terminal, signal: new AbortController().signal };
    const moved = async (flags: { readonly store: string; readonly encryption?: boolean }) =>
      (await withKey(await scheduleSpecFromFlags('main', flags, before), { schedules: [before], stores }, context))
        .encryptTo;
    expect(await moved({ store: 'open' })).toEqual(['age1before']);
    expect(await moved({ store: 'other' })).toBeUndefined();
    expect(await moved({ store: 'open', encryption: false })).toEqual([]);
    const second = await scheduleSpecFromFlags('second', { ...base, store: 'open' });
    await expect(withKey(second, { stores, schedules: [before] }, context)).rejects.toMatchObject({
      reason: 'store-has-several-keys',
    });
    expect((await withKey(second, { stores: stores.slice(0, 2), schedules: [] }, context)).encryptTo).toEqual([
      'age1before',
    ]);
    // The schedule records nothing if its store has chosen plain text, and so follows when the store gets a key.
    const plain = { name: 'open', url: 's3://open', encryptTo: [] };
    expect(await withKey(second, { stores: [plain], schedules: [] }, context)).toBe(second);
    const pinned = { ...before, store: 'open', encryptTo: ['age1own'] };
    expect((await withKey(second, { stores, schedules: [pinned] }, context)).encryptTo).toEqual(['age1own']);
  });

  test('gets a warning if it runs dozens of times an hour', async () => {
    const warningsFor = async (time: { cron: string } | { every: string }) =>
      frequentCronWarning(
        await scheduleSpecFromFlags('main', { store: 'offsite', ...time }),
        'cron' in time ? time : {},
      );
    expect(await warningsFor({ every: '1m' })).toEqual([]);
    expect(await warningsFor({ cron: '* */5 * * *' })).toEqual([
      'warning: "* */5 * * *" means 60 backups an hour; for one in each of these hours, use "0 */5 * * *"',
    ]);
    expect(await warningsFor({ cron: '*/5 * * * *' })).toEqual([]);
  });

  test.each([
    ['the cron expression is missing', 'wrong-usage', 'main', { store: 'offsite' }],
    ['its name has a capital letter', 'bad-schedule-name', 'Main', base],
    ['the cron expression has an invalid hour', 'bad-cron', 'main', { ...base, cron: '0 25 * * *' }],
    ['the cron expression has six fields', 'bad-cron', 'main', { ...base, cron: '* * * * * *' }],
    ['the time zone is unknown', 'bad-cron', 'main', { ...base, timeZone: 'Europe/Nowhere' }],
    ['the drill time is not a cron expression', 'bad-cron', 'main', { ...base, drill: 'weekly' }],
    ['the store is a URL instead of a name', 'bad-store-name', 'main', { ...base, store: 's3://bucket' }],
    ['the jitter is over a week', 'bad-time', 'main', { ...base, jitter: '8d' }],
    ['the timeout is over a week', 'bad-time', 'main', { ...base, timeout: '400d' }],
    ['a count is empty', 'bad-count', 'main', { ...base, keepLast: '' }],
    ['a webhook is too long', 'wrong-usage', 'main', { ...base, notify: [`https://hooks.test/${'a1'.repeat(1000)}`] }],
    ['the maximum age has no unit', 'bad-time', 'main', { ...base, maxAge: '15' }],
    ['the encryption recipient is invalid', 'bad-recipient', 'main', { ...base, encryptTo: ['age1nonsense'] }],
    ['the compression is unknown', 'bad-compression', 'main', { ...base, compress: 'lzma' }],
  ])('is rejected if %s', async (_, reason, name, flags) => {
    const error: unknown = await scheduleSpecFromFlags(name, flags).catch((failure: unknown) => failure);
    expect(error).toBeInstanceOf(Failure);
    expect(error).toMatchObject({ reason, exit: 2 });
  });
});

describe('the default two days', () => {
  const timing = { every: '2h', store: 'main' };
  const withoutTwoDays = 'last 3, hourly 24, daily 7, weekly 4';
  const stored = (spec: ScheduleSpec) =>
    readSchedules({ schedules: [{ ...spec, version: 1, by: 'anna', at: '2026-11-01T00:00:00Z' }] }).schedules[0];
  const rulesOf = (spec: ScheduleSpec) => formatRetentionRules(stored(spec)?.keep ?? {});
  const released = {
    name: 'main',
    cron: '0 */2 * * *',
    store: 'main',
    keep: { last: 3, hourly: 24, daily: 7, weekly: 4 },
  };

  test.each<[SetFlags, string]>([
    [{}, `${withoutTwoDays}, within 2d`],
    [{ keepWeekly: '8' }, 'last 3, hourly 24, daily 7, weekly 8, within 2d'],
    [{ keepLast: '1' }, 'last 1, hourly 24, daily 7, weekly 4'],
    [{ keepLast: '3' }, withoutTwoDays],
    [{ maxAge: '6h' }, `${withoutTwoDays}, within 6h`],
    [{ keepAll: true }, 'everything'],
  ])('after the flags %j, a new or a released default schedule keeps %s', async (flags, rules) => {
    const installed = await scheduleSpecFromFlags('main', { ...timing, usesDefaultRetention: true });
    for (const schedule of [installed, released]) {
      const changed = await scheduleSpecFromFlags('main', flags, stored(schedule));
      expect(rulesOf(changed)).toBe(rules);
      const reinstalled = await scheduleSpecFromFlags('main', { usesDefaultRetention: true }, stored(changed));
      expect(rulesOf(reinstalled)).toBe(rules);
    }
  });

  test("aren't added to the user's own schedules", async () => {
    const flags = { ...timing, keepLast: '3', keepHourly: '24', keepDaily: '7', keepWeekly: '4' };
    expect(rulesOf(await scheduleSpecFromFlags('main', flags))).toBe(withoutTwoDays);
    expect(rulesOf({ ...released, name: 'other' })).toBe(withoutTwoDays);
  });

  test("a maximum age of the user's own survives other changes", async () => {
    const own = await scheduleSpecFromFlags('main', { maxAge: '2d' }, stored(released));
    expect(rulesOf(await scheduleSpecFromFlags('main', { keepLast: '5' }, stored(own)))).toContain('within 2d');
  });
});
