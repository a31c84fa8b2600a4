import { describe, expect, test } from '@jest/globals';
import { computeScheduleMetrics } from '../../../agent/metrics/backup-metrics.ts';
import type { RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { hourly } from '../../core/backups/hourly.ts';

const schedule = { ...hourly, name: 'nightly', cron: '0 2 * * *', store: 'eu', by: 'anna@laptop' };
const run = (wanted: Partial<RunRecord>): RunRecord => ({
  kind: 'backup',
  node: 'cp1',
  schedule: 'nightly',
  store: 'eu',
  name: 'prod.db',
  startedAt: '2026-11-20T02:00:10.000Z',
  endedAt: '2026-11-20T02:00:20.000Z',
  result: 'done',
  ...wanted,
});
const nowMs = Date.parse('2026-11-21T12:00:00Z');
const only = (runs: RunRecord[], planned = [schedule]) =>
  computeScheduleMetrics({ schedules: planned.map((one) => ({ schedule: one })), runs }, nowMs)[0];

test('the metrics use the newest backup and the newest drill, in any record order', () => {
  const signal = only([
    run({ startedAt: '2026-11-19T02:00:10.000Z', endedAt: '2026-11-19T02:01:00.000Z', verified: 'read back' }),
    run({ sizeBytes: 9, storedBytes: 3, revision: 7 }),
    run({ kind: 'drill', startedAt: '2026-11-20T03:00:00.000Z', endedAt: '2026-11-20T03:00:30.000Z' }),
    run({ kind: 'drill', result: 'failed', endedAt: '2026-11-18T03:00:30.000Z' }),
  ]);
  expect(signal).toMatchObject({
    lastBackup: { atMs: Date.parse('2026-11-20T02:00:10Z'), tookMs: 10_000, sizeBytes: 9, storedBytes: 3, revision: 7 },
    lastVerifiedMs: Date.parse('2026-11-19T02:00:10Z'),
    lastDrill: { tookMs: 30_000 },
    lastDrillFailureMs: Date.parse('2026-11-18T03:00:30Z'),
  });
});

test('counts a backup that another node took, even while that node is down', () => {
  const tick = '2026-11-21T02:00:00.000Z';
  const signal = only([
    run({ verified: 'read-back' }),
    run({ result: 'settled', tick, startedAt: '2026-11-21T02:00:09.000Z', verified: 'read-back' }),
  ]);
  expect(signal).toMatchObject({
    mustHaveRunMs: Date.parse(tick),
    lastDoneMs: Date.parse(tick),
    lastVerifiedMs: Date.parse('2026-11-21T02:00:09Z'),
    lastBackup: { atMs: Date.parse('2026-11-20T02:00:10Z') },
  });
});

test('counts failures by reason, and not as backups', () => {
  const failed = (reason: Reason) => run({ result: 'failed', failure: { reason, what: 'w' } });
  const signal = only([failed('store-full'), failed('store-unreachable'), failed('store-full')]);
  expect(signal?.lastBackup).toBeUndefined();
  expect([...(signal?.failures ?? [])]).toEqual([
    ['store-full', 2],
    ['store-unreachable', 1],
  ]);
});

test("reports increments separately, and doesn't count them as full backups", () => {
  const [tick, startedAt] = ['2026-11-21T11:30:00.000Z', '2026-11-21T11:30:01.000Z'];
  const schedules = [{ schedule: { ...schedule, incrementMinutes: 5 } }];
  const runs = [run({}), run({ kind: 'increment', tick, startedAt })];
  expect(computeScheduleMetrics({ schedules, runs }, nowMs)).toMatchObject([
    { schedule: 'nightly', mustHaveRunMs: Date.parse('2026-11-21T02:00:00Z'), lastBackup: { tookMs: 10_000 } },
    { schedule: 'nightly increments', mustHaveRunMs: Date.parse('2026-11-21T11:45:00Z'), lastDoneMs: Date.parse(tick) },
  ]);
});

test('reports manual backups under the schedule "-"', () => {
  const byHand = { ...run({}), schedule: undefined };
  expect(computeScheduleMetrics({ schedules: [], runs: [byHand] }, nowMs).map(({ schedule: name }) => name)).toEqual([
    '-',
  ]);
});

describe('the time by which a backup must have run', () => {
  test.each<[string, Partial<ScheduleRecord>, string | undefined]>([
    ['is the last scheduled time whose timeout has passed', {}, '2026-11-21T02:00:00Z'],
    ['skips a backup that may still be running', { cron: '30 11 * * *' }, '2026-11-20T11:30:00Z'],
    ["uses the schedule's time zone", { timeZone: 'America/New_York' }, '2026-11-21T07:00:00Z'],
    ['is absent while the schedule is paused', { paused: true }, undefined],
    ['ignores scheduled times from before the schedule existed', { at: '2026-11-21T02:00:01.000Z' }, undefined],
    [
      "is unaffected by an edit of the schedule that doesn't change its times",
      { at: '2026-11-21T02:00:05.000Z', since: '2026-11-01T00:00:00.000Z' },
      '2026-11-21T02:00:00Z',
    ],
  ])('%s', (_what, wanted, due) => {
    expect(only([], [{ ...schedule, ...wanted }])?.mustHaveRunMs).toBe(due && Date.parse(due));
  });
});
