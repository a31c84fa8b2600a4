/** Tests that whatever the agents know to be wrong reaches all five reports. */
import { expect, test } from '@jest/globals';
import { backupNoticeFor } from '../../../agent/backup/notify/notifier.ts';
import { buildMetricsRegistry } from '../../../agent/metrics/gauges.ts';
import {
  type StoreQuestion,
  type BackupChainStatus,
  type BackupState,
  type RunRecord,
} from '../../../core/backups/node-state.ts';
import { judgeBackups, type BackupProblemKind } from '../../../core/backups/verdict.ts';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import { formatScheduleStatus } from '../../../plugin/commands/schedule/run-status.ts';
import { summarizeBackups } from '../../../plugin/status/assess.ts';
import { everySignal } from '../../agent/metrics/every-signal.ts';
import { diagnose } from '../../plugin/diagnosis/checked.ts';
import { inspected } from '../../plugin/diagnosis/inspections.ts';
import { hourly } from './hourly.ts';

const { nowMs } = inspected([{}]);
const ago = (minutes: number) => new Date(nowMs - minutes * 60_000).toISOString();
const schedule = { ...hourly, keep: { last: 3 }, at: ago(600) };
const failure = { reason: 'store-forbidden', what: 'no permission' } as const;
const unclaimed: StoreQuestion[] = [
  { kind: 'rival', name: 'x.db', node: 'cp3', isSigned: true, isSilent: true, writer: '0123456789ab', number: 9 },
];
const day = 24 * 60;
const month = 30 * day;

function run(minutes: number, more: Partial<RunRecord> = {}): RunRecord {
  const times = { tick: ago(minutes), startedAt: ago(minutes), endedAt: ago(minutes) };
  const saved = { name: `${minutes}.db`, store: 'nas', verified: 'read-back' };
  return { kind: 'backup', node: 'cp1', schedule: 'main', result: 'done', ...times, ...saved, ...more };
}

function checked(more: Partial<BackupChainStatus> = {}): BackupState['schedules'] {
  const newest = { name: '20.db', store: 'nas', time: ago(20), revision: 7, verified: 'read-back' };
  const check = { at: ago(0), node: 'cp1', store: 'nas', isShared: true, newest, tick: ago(20), fullTick: ago(20) };
  return [{ schedule, check: { ...check, ...more } }];
}

function state(more: Partial<BackupState> = {}): BackupState {
  const idle = { underWay: [], reading: [], unreadable: [] };
  return { node: 'cp1', now: ago(0), role: 'leader', schedules: checked(), runs: [run(20)], ...idle, ...more };
}

function asked(kind: StoreQuestion['kind']): Partial<BackupState> {
  return { schedules: checked({ questions: [{ kind, name: 'x.db', node: 'cp1', isSigned: true }] }) };
}

function withKey(times: { since: string; openedAt?: string }, recipients = 'current'): Partial<BackupState> {
  return {
    schedules: checked({ recipients: 'current' }),
    history: { ...emptyHistory, keys: [{ recipients, ...times }] },
  };
}

function skipped(work: string, of: string): Partial<BackupState> {
  return {
    attempts: [{ work, of, atMs: nowMs, skipped: { why: 'cp3 is down', sinceMs: Date.parse(ago(120)), times: 3 } }],
  };
}

test.each<[what: string, more: Partial<BackupState>, kind: BackupProblemKind]>([
  [
    'failed deletions',
    { runs: [run(19, { kind: 'prune', result: 'failed', failure }), run(20)] },
    'backup-retention-failed',
  ],
  ['a reverted machine', asked('set-back'), 'backup-set-back'],
  ['another cluster in the folder', asked('other-cluster'), 'backup-other-writer'],
  ['a shrunken backup', { runs: [run(20, { holdsLess: { than: '80.db', why: '3 keys' } })] }, 'backup-holds-less'],
  [
    'a shrunken backup that was saved by hand',
    { runs: [run(5, { schedule: undefined, holdsLess: { than: '20.db', why: '3 keys' } }), run(20)] },
    'backup-holds-less',
  ],
  [
    'a shrunken backup whose node is gone',
    { runs: [run(80)], schedules: checked({ holdsLess: { than: '80.db', why: '3 keys' } }) },
    'backup-holds-less',
  ],
  ['another writer', asked('rival'), 'backup-other-writer'],
  [
    'a backup that no agent in reach has written',
    { schedules: checked({ questions: unclaimed }) },
    'backup-other-writer',
  ],
  ['an outdated backup', { schedules: checked({ outdated: { why: 'restored', since: ago(10) } }) }, 'backup-outdated'],
  [
    'a failure behind a record from the future',
    { runs: [run(-month), run(10, { result: 'failed', failure }), run(20)] },
    'backup-failed',
  ],
  [
    'a missing backup behind one from the future',
    { runs: [], schedules: checked({ tick: ago(-month), fullTick: ago(-month) }) },
    'backup-overdue',
  ],
  ['skipped retention', skipped('retention', 'main'), 'backup-retention-failed'],
  ['a history that cannot be saved', { unsavedHistory: 'no space left' }, 'work-held-back'],
  ['a skipped renewal', skipped('renewal', 'cp1'), 'work-held-back'],
  [
    'a skipped defragmentation',
    {
      ...skipped('defragmentation', 'main'),
      schedules: checked().map((each) => ({ ...each, schedule: { ...schedule, defrag: { freePercent: 50 } } })),
    },
    'work-held-back',
  ],
  [
    'a clone',
    { machineChange: { differences: ['its hardware UUID has changed'], id: 'ours-1' } },
    'backup-machine-changed',
  ],
  [
    'a disputed backup that only uncompared ones have followed',
    { runs: [run(20, { compared: { result: 'unknown' } }), run(80, { compared: { result: 'disputed', why: 'cp2' } })] },
    'backup-disputed',
  ],
  ['a key that has never opened a backup', withKey({ since: ago(2 * day) }), 'backup-key-untested'],
  [
    'a key that was last used long ago',
    withKey({ since: ago(200 * day), openedAt: ago(91 * day) }),
    'backup-key-untested',
  ],
  ['a wrong clock', { now: ago(-60) }, 'backup-clock-wrong'],
  ['another cluster in etcd', { otherClusterUid: 'uid-2' }, 'backup-of-other-cluster'],
  [
    'a store that cannot be read',
    { schedules: checked().map((each) => ({ ...each, checkFailure: { since: ago(10), failure } })) },
    'backup-store-unreadable',
  ],
  ['a failed drill', { runs: [run(5, { kind: 'drill', result: 'failed', failure }), run(20)] }, 'drill-failed'],
  ['a suspended schedule', { schedules: [{ schedule: { ...schedule, paused: true } }] }, 'no-backup-schedule'],
  ['no schedule at all', { schedules: [] }, 'no-backup-schedule'],
])('%s is reported everywhere', async (_what, more, kind) => {
  const backups = state(more);
  const assessment = judgeBackups([backups], nowMs);
  const verdict = kind === 'work-held-back' || kind === 'backup-key-untested' ? 'restorable' : 'at-risk';
  expect([assessment.verdict, ...assessment.problems.map((problem) => problem.kind)]).toEqual([verdict, kind]);
  const what = assessment.problems[0]?.what ?? '';

  const lines = String(
    formatScheduleStatus(assessment, nowMs, { widthColumns: undefined, paint: (_style, text) => text }),
  );
  expect(lines).toContain(what);
  expect(lines.includes('on time')).toBe(verdict === 'restorable');
  expect(summarizeBackups([backups], nowMs)).toMatchObject({ verdict, problems: [{ kind }] });
  const { findings } = diagnose(inspected([{}, {}, {}], { ofNodes: [{ backups }] })).diagnosis;
  expect(findings).toContainEqual(expect.objectContaining({ rule: kind, what }));
  const metrics = await buildMetricsRegistry('cp1', { ...everySignal, verdict: assessment }).metrics();
  expect(metrics).toContain(`kubectl_etcd_backups_restorable{node="cp1"} ${Number(verdict === 'restorable')}`);
  expect(metrics).toContain(`problem="${kind}"} 1`);
  expect(backupNoticeFor(schedule, assessment, undefined)?.text).toContain(what);
});

test('an old store without a key is reported, but fails no deployment and notifies nobody', () => {
  const backups = state({ storesWithoutKey: [{ name: 'old', url: 's3://b/old' }] });
  // An agent that hasn't been upgraded doesn't report the store.
  const assessment = judgeBackups([state({ node: 'cp2' }), backups], nowMs);
  expect(assessment).toMatchObject({ verdict: 'restorable', problems: [{ kind: 'backup-not-encrypted' }] });
  const lines = formatScheduleStatus(assessment, nowMs, { widthColumns: undefined, paint: (_style, text) => text });
  expect(String(lines)).toMatch(/store old has no key[^]*store add old s3:\/\/b\/old --overwrite --no-encryption/);
  const { findings } = diagnose(inspected([{}, {}, {}], { ofNodes: [{ backups }] })).diagnosis;
  expect(findings).toContainEqual(expect.objectContaining({ rule: 'backup-not-encrypted', severity: 'warning' }));
  expect(backupNoticeFor(schedule, assessment, undefined)).toBeUndefined();
  expect(judgeBackups([backups], nowMs, { only: schedule.name }).problems).toEqual([]);
});

test.each<[what: string, states: BackupState[], verdict: string]>([
  ['a recent backup is in the store', [state()], 'restorable'],
  [
    'a new schedule has not been due',
    [state({ runs: [], schedules: [{ schedule: { ...schedule, at: ago(0) } }] })],
    'pending',
  ],
  [
    'a schedule was set under a clock that was ahead, and has no backup',
    [state({ runs: [], schedules: [{ schedule: { ...schedule, at: ago(-month) } }] })],
    'at-risk',
  ],
  [
    'a schedule was resumed, and its last backup is old',
    [state({ runs: [run(month)], schedules: [{ schedule: { ...schedule, at: ago(0) } }] })],
    'pending',
  ],
  [
    'a schedule was just changed, and its increments had stopped',
    [
      state({
        schedules: checked().map((each) => ({
          ...each,
          schedule: { ...schedule, incrementMinutes: 1, since: schedule.at, at: ago(0) },
        })),
      }),
    ],
    'pending',
  ],
  [
    'deletions work again',
    [state({ runs: [run(5, { kind: 'prune' }), run(19, { kind: 'prune', result: 'failed', failure }), run(20)] })],
    'restorable',
  ],
  [
    'only one node cannot read the store',
    [state(), state({ node: 'cp2', schedules: [{ schedule, checkFailure: { since: ago(10), failure } }] })],
    'restorable',
  ],
  [
    'a node that its peers cannot reach has written the backup that they do not know',
    [
      state({ schedules: checked({ questions: unclaimed }) }),
      state({ node: 'cp3', history: { ...emptyHistory, writers: { '0123456789ab': 9 } } }),
    ],
    'restorable',
  ],
  [
    'only a node that did not check last has noticed another writer',
    [state({ schedules: checked({ at: ago(1), questions: unclaimed }) }), state({ node: 'cp2' })],
    'at-risk',
  ],
  [
    'a node has missed a change of keys',
    [
      state({ schedules: checked({ recipients: 'old' }) }),
      state({ node: 'cp2', schedules: checked({ recipients: 'new' }) }),
    ],
    'at-risk',
  ],
  ['only one member has another cluster', [state(), state({ node: 'cp2', otherClusterUid: 'uid-2' })], 'restorable'],
])('the verdict if %s', (_what, states, verdict) => {
  expect(judgeBackups(states, nowMs).verdict).toBe(verdict);
});

test("one node's clean-up does not hide that another cannot delete from its own folder", () => {
  const schedules = checked({ isShared: false });
  const failing = state({ schedules, runs: [run(19, { kind: 'prune', result: 'failed', failure }), run(20)] });
  const working = state({ node: 'cp2', schedules, runs: [run(5, { kind: 'prune', node: 'cp2' })] });
  expect(judgeBackups([failing, working], nowMs).problems).toMatchObject([{ kind: 'backup-retention-failed' }]);
});

test("failing increments don't delay the message about a store that no node can read", () => {
  const often = { ...schedule, incrementMinutes: 5, at: ago(10) };
  const schedules = checked().map((each) => ({ ...each, schedule: often, checkFailure: { since: ago(6), failure } }));
  const increments = [run(1, { kind: 'increment', result: 'failed', failure })];
  const assessment = judgeBackups([state({ schedules, increments })], nowMs);
  expect(backupNoticeFor(often, assessment, undefined)?.event).toBe('failed');
});

test("a suspended schedule's status doesn't repeat for each node that it is paused", () => {
  const schedules = [{ schedule: { ...schedule, paused: true }, held: 'it is paused' }];
  const assessment = judgeBackups([state({ schedules })], nowMs);
  expect(assessment.schedules[0]?.held).toHaveLength(1);
  const lines = String(
    formatScheduleStatus(assessment, nowMs, { widthColumns: undefined, paint: (_style, text) => text }),
  );
  expect(lines).not.toContain('would reject');
});

test('reports a declaration that the agents ignore, but not a node that cannot read it while another can', () => {
  const problem = { reason: 'bad-declaration', what: 'the declaration is rejected', why: 'no such store' } as const;
  const readAt = new Date(nowMs).toISOString();
  const kinds = (...all: BackupState['declaration'][]) =>
    judgeBackups(
      all.map((declaration) => state({ declaration })),
      nowMs,
    ).problems.map(({ kind }) => kind);
  expect(kinds({ readAt, problem }, {})).toEqual(['backup-declaration-ignored']);
  expect(kinds({ problem }, {})).toEqual(['backup-declaration-ignored']);
  expect(kinds({ problem }, { readAt })).toEqual([]);
});

test.each<[string, Partial<BackupState>[], string]>([
  ['a new key', [withKey({ since: ago(60) })], 'schedule status main --identity FILE'],
  [
    'a key whose test only one node has heard of',
    [withKey({ since: ago(month) }), withKey({ since: ago(5), openedAt: ago(5) })],
    'A key last opened a backup of main 5m',
  ],
  ['an untested key that was replaced', [withKey({ since: ago(month) }, 'earlier')], 'on time'],
  [
    'a dispute that an agreed backup has followed',
    [{ runs: [run(20, { compared: { result: 'agrees' } }), run(80, { compared: { result: 'disputed' } })] }],
    'on time',
  ],
  [
    "a backup that couldn't be compared",
    [{ runs: [run(20, { compared: { result: 'unknown', why: 'cp2 is off' } })] }],
    'not compared with the other members: cp2 is off',
  ],
])('%s is no problem', (_what, states, text) => {
  const assessment = judgeBackups(states.map(state), nowMs);
  expect(assessment).toMatchObject({ verdict: 'restorable', problems: [] });
  const terminal = { widthColumns: 200, paint: (_style: unknown, words: string) => words };
  expect(String(formatScheduleStatus(assessment, nowMs, terminal))).toContain(text);
});

test('says how to take the first backup, if that is not due yet', () => {
  const assessment = judgeBackups([state({ runs: [], schedules: [{ schedule: { ...schedule, at: ago(0) } }] })], nowMs);
  const lines = formatScheduleStatus(assessment, nowMs, { widthColumns: undefined, paint: (_style, text) => text });
  expect(String(lines)).toMatch(/not due yet.*\n.*kubectl etcd schedule run main$/m);
});

test('a skipped defragmentation is no longer reported once it is turned off', () => {
  expect(judgeBackups([state(skipped('defragmentation', 'main'))], nowMs).problems).toEqual([]);
});

test('backups that were left behind are reported, but raise no alert', () => {
  const assessment = judgeBackups([state(asked('left-behind'))], nowMs);
  expect(assessment).toMatchObject({ verdict: 'restorable', problems: [{ kind: 'backup-left-behind' }] });
  const { findings } = diagnose(inspected([], { ofNodes: [{ backups: state(asked('left-behind')) }] })).diagnosis;
  expect(findings).toMatchObject([{ rule: 'backup-left-behind', severity: 'info' }]);
  expect(backupNoticeFor(schedule, assessment, undefined)).toBeUndefined();
});

test("a suspended schedule's failures are listed, but don't decide the verdict", () => {
  const schedules = [...checked(), { schedule: { ...schedule, name: 'old', paused: true } }];
  const failed = (['backup', 'drill'] as const).map((kind) =>
    run(9, { kind, schedule: 'old', result: 'failed', failure }),
  );
  const assessment = judgeBackups([state({ schedules, runs: [...failed, run(20)] })], nowMs);
  expect(assessment).toMatchObject({ verdict: 'restorable', problems: [] });
  expect(assessment.schedules.find(({ name }) => name === 'old')?.failures).toMatchObject([{ kind: 'backup' }]);
});

test('turning drills off clears a failure caused by the node, but not one caused by the backup', () => {
  const verdictAfter = (more: Partial<RunRecord>) =>
    judgeBackups([state({ runs: [run(20), run(700, { kind: 'drill', result: 'failed', failure, ...more })] })], nowMs)
      .verdict;
  expect(verdictAfter({})).toBe('restorable');
  expect(verdictAfter({ drilled: { schedule: 'main', tick: ago(720) } })).toBe('at-risk');
});

test('a broken chain is still reported if no schedule is active', () => {
  const schedules = checked({ broken: { file: 'a.inc', why: 'it is missing' } }).map((each) => ({
    ...each,
    schedule: { ...schedule, paused: true },
  }));
  expect(judgeBackups([state({ schedules })], nowMs).problems).toMatchObject([
    { kind: 'no-backup-schedule' },
    { kind: 'backup-chain-broken' },
  ]);
});

test.each<[what: string, scope: BackupChainStatus['scope'], text: RegExp]>([
  ['can be rebuilt', { canRebuild: true }, /enough to restore the data, and to rebuild/],
  [
    'has an external etcd',
    { canRebuild: false, why: ['a limit'], etcdMachines: ['etcd1'] },
    /even after a reinstall of etcd1, but not to rebuild[^]*a limit/,
  ],
  ['has older agents', undefined, /^(?![^]*rebuild)/],
])('a green verdict says what the backups are enough for, if the cluster %s', (_, scope, text) => {
  const states = [state({ schedules: checked({ scope }) })];
  const verdict = judgeBackups(states, nowMs);
  expect(summarizeBackups(states, nowMs)).toMatchObject({ verdict: 'restorable', scope: scope ?? null });
  const terminal = { widthColumns: 200, paint: (_style: string, words: string) => words };
  expect(String(formatScheduleStatus(verdict, nowMs, terminal))).toMatch(text);
});
