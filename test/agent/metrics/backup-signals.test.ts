import { describe, expect, test } from '@jest/globals';
import { backupSignals } from '../../../agent/metrics/backup-signals.ts';
import type { RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';

const schedule: ScheduleRecord = {
  version: 1,
  name: 'nightly',
  cron: '0 2 * * *',
  store: 'eu',
  keep: {},
  by: 'anna@laptop',
  at: '2026-11-01T00:00:00.000Z',
};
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
  backupSignals({ schedules: planned.map((one) => ({ schedule: one })), runs }, nowMs)[0];

test('the newest of each kind, whatever the order of the records', () => {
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

test('what another has taken is known to be there, also when that one is off', () => {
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

test('failures by reason, and a failed one is no success', () => {
  const failed = (reason: string) => run({ result: 'failed', failure: { reason, what: 'w' } });
  const signal = only([failed('store-full'), failed('store-unreachable'), failed('store-full')]);
  expect(signal?.lastBackup).toBeUndefined();
  expect([...(signal?.failures ?? [])]).toEqual([
    ['store-full', 2],
    ['store-unreachable', 1],
  ]);
});

test('increments have signals of their own, and do not make up for a full backup', () => {
  const [tick, startedAt] = ['2026-11-21T11:30:00.000Z', '2026-11-21T11:30:01.000Z'];
  const schedules = [{ schedule: { ...schedule, incrementMinutes: 5 } }];
  const runs = [run({}), run({ kind: 'increment', tick, startedAt })];
  expect(backupSignals({ schedules, runs }, nowMs)).toMatchObject([
    { schedule: 'nightly', mustHaveRunMs: Date.parse('2026-11-21T02:00:00Z'), lastBackup: { tookMs: 10_000 } },
    { schedule: 'nightly increments', mustHaveRunMs: Date.parse('2026-11-21T11:45:00Z'), lastDoneMs: Date.parse(tick) },
  ]);
});

test('what somebody asked for has no schedule', () => {
  const byHand = { ...run({}), schedule: undefined };
  expect(backupSignals({ schedules: [], runs: [byHand] }, nowMs).map(({ schedule: name }) => name)).toEqual(['-']);
});

describe('by when a backup must be there', () => {
  test.each<[string, Partial<ScheduleRecord>, string | undefined]>([
    ['the last tick whose time has passed', {}, '2026-11-21T02:00:00Z'],
    ['not one that may still be under way', { cron: '30 11 * * *' }, '2026-11-20T11:30:00Z'],
    ['in its own time zone', { timeZone: 'America/New_York' }, '2026-11-21T07:00:00Z'],
    ['none while it is paused', { paused: true }, undefined],
    ['none from before the schedule was made', { at: '2026-11-21T02:00:01.000Z' }, undefined],
    [
      'one from before it was changed, but not its times',
      { at: '2026-11-21T02:00:05.000Z', since: '2026-11-01T00:00:00.000Z' },
      '2026-11-21T02:00:00Z',
    ],
  ])('%s', (_what, wanted, due) => {
    expect(only([], [{ ...schedule, ...wanted }])?.mustHaveRunMs).toBe(due && Date.parse(due));
  });
});
