/** Tests that the newest restore point is computed once, and that every report shows the same value. */
import { expect, test } from '@jest/globals';
import { backupNoticeFor } from '../../../agent/backup/notify/notifier.ts';
import { computeScheduleMetrics } from '../../../agent/metrics/backup-metrics.ts';
import type { BackupState, BackupChainStatus, RunRecord } from '../../../core/backups/node-state.ts';
import { restorePointStatusOf } from '../../../core/backups/restorable.ts';
import { judgeBackups } from '../../../core/backups/verdict.ts';
import { formatScheduleStatus } from '../../../plugin/commands/schedule/run-status.ts';
import { summarizeBackups } from '../../../plugin/status/assess.ts';
import { diagnose } from '../../plugin/diagnosis/checked.ts';
import { inspected } from '../../plugin/diagnosis/inspections.ts';
import { hourly } from './hourly.ts';

const { nowMs } = inspected([{}]);
const ago = (minutes: number) => new Date(nowMs - minutes * 60_000).toISOString();
const schedule = { ...hourly, cron: '0 0 29 2 *', incrementMinutes: 1, at: ago(600) };
const point = (minutes: number) => ({
  name: `${minutes}m`,
  store: 'nas',
  time: ago(minutes),
  revision: 1,
  verified: 'read-back',
});

function run(kind: RunRecord['kind'], minutes: number): RunRecord {
  const { time, ...saved } = point(minutes);
  return { ...saved, kind, node: 'cp1', schedule: 'main', tick: time, startedAt: time, endedAt: time, result: 'done' };
}

function check(at: number, newest: number, more: Partial<BackupChainStatus> = {}): BackupChainStatus {
  return { at: ago(at), node: 'cp1', store: 'nas', isShared: true, newest: point(newest), tick: ago(newest), ...more };
}

function state(found: BackupChainStatus | undefined, ...runs: RunRecord[]): BackupState {
  return {
    node: found?.node ?? 'cp1',
    now: ago(0),
    schedules: [{ schedule, check: found }],
    runs: runs.filter(({ kind }) => kind === 'backup'),
    increments: runs.filter(({ kind }) => kind === 'increment'),
    underWay: [],
    reading: [],
    unreadable: [],
  };
}
const local = { isShared: false };

test.each<[what: string, states: BackupState[], newest: string]>([
  [
    'is not a recorded backup that a later check no longer found in the store',
    [state(check(1, 30), run('backup', 5))],
    '30m',
  ],
  ['can be a full backup taken after the store was last checked', [state(check(10, 30), run('backup', 5))], '5m'],
  ["is not an increment whose chain hasn't been checked yet", [state(check(10, 30), run('increment', 5))], '30m'],
  [
    'comes from the run records if the agent is too old to check the store',
    [state(undefined, run('increment', 5))],
    '5m',
  ],
  [
    'comes from the most recent check if several nodes checked a shared store',
    [state(check(4, 5)), state(check(1, 30, { node: 'cp2' }))],
    '30m',
  ],
  [
    'is the newest backup on any node if each node has its own store',
    [state(check(4, 5, local)), state(check(1, 30, { ...local, node: 'cp2' }))],
    '5m',
  ],
  [
    "doesn't come from a check of a store that the schedule no longer uses",
    [state(check(1, 2, { store: 'old' }), run('backup', 5))],
    '5m',
  ],
])('the newest restore point %s', (_what, states, newest) => {
  expect(restorePointStatusOf(schedule, states).newest?.name).toBe(newest);
});

test.each([
  { minutes: 5, event: 'failed', headline: 'BROKEN', rules: ['backup-chain-broken'] },
  { minutes: 19, event: 'overdue', headline: 'OVERDUE', rules: ['backup-chain-broken', 'backup-overdue'] },
])(
  'reports a backup chain that broke $minutes minutes ago, even though increments are still being taken',
  ({ minutes, event, headline, rules }) => {
    const broken = { file: 'x.inc', why: 'the preceding backup x.inc is missing' };
    const own = state(check(0, minutes, { broken }), run('increment', 0.1));
    const overdue = event === 'overdue';

    expect(summarizeBackups([own], nowMs)).toMatchObject({
      newestVerified: { ageSeconds: minutes * 60 },
      overdue: overdue ? ['main'] : [],
      broken: [broken],
    });

    const assessment = judgeBackups([own], nowMs);
    const lines = String(
      formatScheduleStatus(assessment, nowMs, { widthColumns: undefined, paint: (_style, text) => text }),
    );
    expect(lines).toContain(`1 of 1 schedules ${headline}; latest verified backup ${minutes}m ago`);
    expect(lines).toContain(broken.why);

    const { findings } = diagnose(inspected([{}, {}, {}], { ofNodes: [{ backups: own }] })).diagnosis;
    const ofBackups = findings.filter(({ rule }) => rule.startsWith('backup-'));
    expect(ofBackups.map(({ rule }) => rule).sort()).toEqual(rules);
    for (const { evidence } of ofBackups) expect(evidence.join()).toContain(`is ${minutes}m old`);

    const [full, increments] = computeScheduleMetrics({ schedules: own.schedules, runs: own.increments ?? [] }, nowMs);
    expect(full).toMatchObject({ lastVerifiedMs: Date.parse(ago(minutes)), isBroken: true });
    expect((increments?.mustHaveRunMs ?? 0) > (increments?.lastDoneMs ?? 0)).toBe(overdue);

    const news = backupNoticeFor(schedule, assessment, undefined);
    expect(news?.event).toBe(event);
    for (const part of [broken.why, ago(minutes)]) expect(news?.text).toContain(part);
  },
);
