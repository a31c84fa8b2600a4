import { expect, test } from '@jest/globals';
import { backupNoticeFor } from '../../../../agent/backup/notify/notifier.ts';
import type { BackupState, LastNotification, RunRecord } from '../../../../core/backups/node-state.ts';
import { judgeBackups } from '../../../../core/backups/verdict.ts';
import { hourly } from '../../../core/backups/hourly.ts';

const schedule = { ...hourly, store: 'eu', limitSeconds: 600 };
const run = (node: string, clock: string, result: RunRecord['result']): RunRecord => ({
  kind: 'backup',
  node,
  schedule: 'main',
  store: 'eu',
  result,
  name: `${clock}.db`,
  verified: 'read-back',
  tick: `2026-11-20T${clock.slice(0, 2)}:00:00.000Z`,
  startedAt: `2026-11-20T${clock}:00.000Z`,
  endedAt: `2026-11-20T${clock}:30.000Z`,
  ...(result === 'failed' ? { failure: { reason: 'store-full', what: 'eu is full', exit: 1 } } : {}),
});
/** Builds each node's reported state. */
const states = (nodes: Readonly<Record<string, RunRecord[]>>): BackupState[] =>
  Object.entries(nodes).map(([node, runs]) => ({
    node,
    runs,
    now: '2026-11-20T12:00:00.000Z',
    schedules: [],
    underWay: [],
    reading: [],
    unreadable: [],
  }));

/** By default, the last message was about something else, so that both a failure and a success are news. */
function noticeAt(
  nowMs: number,
  reported: readonly BackupState[],
  record = schedule,
  last: LastNotification = { problems: ['drill-failed'] },
) {
  const now = new Date(nowMs).toISOString();
  const assessment = judgeBackups(
    reported.map((state) => ({ ...state, now, schedules: [{ schedule: record }] })),
    nowMs,
  );
  return backupNoticeFor(record, assessment, last);
}

test.each<[what: string, clock: string, nodes: Readonly<Record<string, RunRecord[]>>, event: string | undefined]>([
  ['reports "working" after a successful backup', '12:05', { cp1: [run('cp1', '12:00', 'done')] }, 'working'],
  [
    'reports a failure immediately on a single node',
    '12:02',
    { cp1: [run('cp1', '11:00', 'done'), run('cp1', '12:01', 'failed')] },
    'failed',
  ],
  [
    "doesn't report a failure while another node may still take the backup",
    '12:02',
    { cp1: [run('cp1', '12:01', 'failed')], cp2: [run('cp2', '11:00', 'done')] },
    undefined,
  ],
  [
    'reports a failure if no other node took the backup',
    '12:08',
    { cp1: [run('cp1', '12:01', 'failed')], cp2: [run('cp2', '11:00', 'done')] },
    'failed',
  ],
  [
    'reports "working" if one node failed but another took the backup',
    '12:08',
    { cp1: [run('cp1', '12:01', 'failed')], cp2: [run('cp2', '12:03', 'done')] },
    'working',
  ],
  ['reports a missing backup as overdue', '12:30', { cp1: [run('cp1', '11:00', 'done')] }, 'overdue'],
])('the backup notifier %s', (_what, clock, nodes, event) => {
  expect(noticeAt(Date.parse(`2026-11-20T${clock}:00Z`), states(nodes))?.event).toBe(event);
});

test.each<[what: string, saved: string, event: string]>([
  ['reports "working" if an increment was saved recently', '12:25', 'working'],
  ['reports "overdue" if no increment was saved for half an hour', '12:00', 'overdue'],
])('for a schedule with increments, the backup notifier %s', (_what, saved, event) => {
  const [own] = states({ cp1: [run('cp1', '12:00', 'done')] });
  const tick = `2026-11-20T${saved}:00.000Z`;
  const increments: RunRecord[] = [{ ...run('cp1', saved, 'done'), kind: 'increment', tick }];
  const seen = own === undefined ? [] : [{ ...own, increments }];
  const nowMs = Date.parse('2026-11-20T12:30:00Z');
  expect(noticeAt(nowMs, seen, { ...schedule, incrementMinutes: 5 })?.event).toBe(event);
});

test('sends no notification for a new schedule that has not been due yet', () => {
  const fresh = { ...schedule, at: '2026-11-20T12:01:00.000Z' };
  expect(noticeAt(Date.parse('2026-11-20T12:05:00Z'), states({ cp1: [] }), fresh)).toBeUndefined();
});

test('a notification about a failed backup quotes the error message', () => {
  const seen = states({ cp1: [run('cp1', '11:00', 'done'), run('cp1', '12:01', 'failed')] });
  expect(noticeAt(Date.parse('2026-11-20T12:02:00Z'), seen)?.text).toBe(
    'backups for schedule main are failing: cp1: eu is full. The latest restore point is 2026-11-20T11:00:00.000Z. Next: kubectl etcd schedule status main',
  );
});

const pruneFailed: RunRecord = { ...run('cp1', '11:01', 'failed'), kind: 'prune' };
const failing = [run('cp1', '11:00', 'done'), run('cp1', '12:01', 'failed')];

test.each<[what: string, last: LastNotification, runs: RunRecord[], clock: string, event: string | undefined]>([
  ['sends nothing while all is well', {}, [run('cp1', '12:00', 'done')], '12:05', undefined],
  ['reports a failure only once', { problems: ['backup-failed'] }, failing, '12:05', undefined],
  ['understands what an earlier version has sent', { event: 'failed' }, failing, '12:05', undefined],
  ['reports that a failing backup has become overdue', { problems: ['backup-failed'] }, failing, '12:30', 'overdue'],
  [
    'does not report the failures behind an overdue backup',
    { problems: ['backup-overdue'] },
    failing,
    '12:05',
    undefined,
  ],
  [
    'reports failing backups although deletions have been failing for long',
    { problems: ['backup-retention-failed'] },
    [...failing, pruneFailed],
    '12:05',
    'failed',
  ],
])('the backup notifier %s', (_what, last, runs, clock, event) => {
  expect(noticeAt(Date.parse(`2026-11-20T${clock}:00Z`), states({ cp1: runs }), schedule, last)?.event).toBe(event);
});
