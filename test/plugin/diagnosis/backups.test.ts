/** Tests doctor's findings about backups, and that following its advice clears them. */
import { expect, test } from '@jest/globals';
import type { BackupState, RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import type { InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { renderDiagnosis } from '../../../plugin/commands/doctor/view.ts';
import { hourly } from '../../core/backups/hourly.ts';
import { diagnose } from './checked.ts';
import { inDays, inspected } from './inspections.ts';

const main = { ...hourly, cron: '0 3 * * *', at: inDays(-9) };
const increments: ScheduleRecord = { ...main, incrementMinutes: 5 };
const hour = 1 / 24;

function run(days: number, more: Partial<RunRecord> = {}): RunRecord {
  const times = { startedAt: inDays(days), endedAt: inDays(days) };
  return { kind: 'backup', node: 'cp1', schedule: 'main', store: 'nas', ...times, result: 'done', ...more };
}
const failed = (reason: Reason, next: string) =>
  ({ result: 'failed', failure: { reason, what: 'it did not work', next } }) as const;
const changes = (days: number, more: Partial<RunRecord> = {}) => run(days, { kind: 'increment', ...more });

/** Diagnoses a cluster with these backup runs and no safety snapshots. */
function findings(runs: readonly RunRecord[], schedules = [main], more: Partial<InspectedNode> = {}) {
  const all = runs.toSorted((a, b) => (a.endedAt < b.endedAt ? 1 : -1));
  const newest = all.find(({ kind, result }) => kind === 'backup' && result === 'done');
  const backups: BackupState = {
    node: 'cp1',
    now: inDays(0),
    underWay: [],
    reading: [],
    unreadable: [],
    schedules: schedules.map((schedule) => ({ schedule })),
    runs: all.filter(({ kind }) => kind !== 'increment'),
    increments: all.filter(({ kind }) => kind === 'increment'),
    ...(newest && {
      newestVerified: { name: 'b', store: 'nas', time: newest.startedAt, revision: 1, verified: 'read-back' },
    }),
  };
  const unknown = { snapshots: [], apiServer: undefined };
  const inspection = inspected([unknown, unknown, unknown], { ofNodes: [{ backups, ...more }] });
  return diagnose(inspection).diagnosis.findings.map(({ rule, commands }) => [rule, ...commands]);
}

const holdsLess = { than: 'big.db', why: '3 keys instead of 80' };
const status = 'kubectl etcd schedule status main';
const again = 'kubectl etcd schedule run main';
const thisMorning = run(-7 * hour);

test.each<
  [
    what: string,
    before: readonly RunRecord[],
    schedule: ScheduleRecord,
    expected: readonly string[],
    done: readonly RunRecord[],
    as?: ScheduleRecord,
  ]
>([
  [
    'reports that there has been no backup for a day',
    [run(-2)],
    { ...main, cron: '0 3 * * 0' },
    ['no-recent-snapshot', again],
    [run(0)],
  ],
  [
    'reports that the last scheduled backup is missing',
    [run(-7 * hour, failed('store-full', 'make room')), run(-0.9)],
    main,
    ['backup-overdue', status, 'make room', again],
    [run(0)],
  ],
  [
    'reports a failed manual backup',
    [run(-1 * hour, failed('store-full', 'make room')), thisMorning],
    main,
    ['backup-failed', 'make room', again],
    [run(0)],
  ],
  [
    'does not report an old failure of a member that had formed its own cluster and has since rejoined',
    [run(-7 * hour, { ...failed('member-outside', 'bring it back'), node: 'cp3' }), thisMorning],
    main,
    [],
    [],
  ],
  [
    'reports that incremental backups are failing',
    [thisMorning, changes(-2 * hour), changes(-hour / 60, failed('database-out-of-reach', 'turn them off'))],
    increments,
    ['backup-overdue', status, 'turn them off'],
    [],
    main,
  ],
  [
    'advises a backup if the last increment failed in an outage',
    [thisMorning, changes(-hour / 30), changes(-hour / 60, failed('etcd-silent', 'read the log'))],
    { ...increments, incrementMinutes: 600 },
    ['backup-failed', 'read the log', again],
    [run(0)],
  ],
  [
    'does not let a full backup hide a fault of the increments',
    [changes(-hour / 30), changes(-hour / 60, failed('database-out-of-reach', 'turn them off')), run(-hour / 120)],
    increments,
    ['backup-failed', 'turn them off'],
    [changes(0)],
  ],
  [
    'reports a backup that holds far less data than the previous backup',
    [run(-7 * hour, { holdsLess })],
    main,
    [
      'backup-holds-less',
      'kubectl etcd snapshot diff big.db --store nas',
      'if that much data was deleted on purpose: kubectl etcd schedule run main --accept intended-b6723cc8cbbf36f7d39d',
    ],
    [run(0)],
  ],
  [
    'reports a backup that failed its restore drill',
    [thisMorning, run(-6 * hour, { kind: 'drill', ...failed('drill-differs', 'look at the disk') })],
    main,
    ['drill-failed', 'look at the disk', 'kubectl etcd drill latest --store nas'],
    [run(0, { kind: 'drill' })],
  ],
])('doctor %s', (_what, before, schedule, expected, done, as = schedule) => {
  expect(findings(before, [schedule])).toEqual(expected.length === 0 ? [] : [expected]);
  expect(findings([...before, ...done], [as])).toEqual([]);
});

test('without a schedule, advises saving to a store that the agents know', () => {
  const stores = [{ name: 'nas', version: 1, url: 'node:///nas', by: 'anna', at: inDays(-9) }];
  expect(findings([], [], { stores })).toEqual([['no-recent-snapshot', 'kubectl etcd snapshot save --store nas']]);
  expect(findings([], [])).toEqual([
    ['no-recent-snapshot', 'kubectl etcd install --backup-to s3://BUCKET/PREFIX --every 2h'],
  ]);
});

test('after a revert, doctor offers the later data before the steps that give it up', () => {
  const answers = { intended: `intended-${'a'.repeat(20)}`, ours: `ours-${'b'.repeat(20)}` };
  const question = {
    kind: 'set-back',
    name: 'later.db',
    node: 'cp1',
    time: inDays(-hour),
    isSigned: true,
    isAhead: true,
    count: 1,
    ...answers,
  } as const;
  const check = { at: inDays(0), node: 'cp1', store: 'nas', isShared: true, questions: [question] };
  const backups: BackupState = {
    node: 'cp1',
    now: inDays(0),
    underWay: [],
    reading: [],
    unreadable: [],
    schedules: [{ schedule: main, check }],
    runs: [thisMorning],
  };
  const { diagnosis } = diagnose(inspected([], { ofNodes: [{ backups }] }));
  expect(String(renderDiagnosis(diagnosis, { format: 'table' }))).toMatch(
    /to get the later data back:\n +kubectl etcd restore later.db --store nas\n[^]*--accept intended-/,
  );
});
