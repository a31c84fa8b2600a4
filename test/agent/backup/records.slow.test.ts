import { beforeEach, expect, test } from '@jest/globals';
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { recentRuns, BackupRunHistory } from '../../../agent/backup/records.ts';
import type { RunRecord } from '../../../core/backups/node-state.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

/** Builds a run record from shorthand such as `weekly`, `hourly failed` or `hourly prune`. */
function run(text: string): RunRecord {
  const [schedule, ...words] = text.split(' ');
  const time = '2026-11-20T02:00:00.000Z';
  return {
    kind: words.includes('prune') ? 'prune' : 'backup',
    node: 'cp1',
    schedule,
    store: 'eu',
    startedAt: time,
    endedAt: time,
    result: words.includes('failed') ? 'failed' : 'done',
  };
}
const shown = ({ schedule, kind, result }: RunRecord) =>
  [schedule, ...(kind === 'prune' ? [kind] : []), ...(result === 'failed' ? [result] : [])].join(' ');

test.each<[most: number, expected: string]>([
  [9, 'weekly failed, weekly, weekly, hourly failed, hourly, hourly prune, hourly, hourly prune'],
  [2, 'weekly failed, weekly, hourly failed, hourly, hourly prune'],
  [0, 'weekly failed, weekly, hourly failed, hourly, hourly prune'],
])(
  'with a limit of %d run records, also keeps the newest record of each schedule, kind and result',
  (most, expected) => {
    const all = 'weekly failed, weekly, weekly, hourly failed, hourly, hourly prune, hourly, hourly prune';
    const runs = all.split(', ').map(run);
    expect(recentRuns(runs, most).map(shown).join(', ')).toBe(expected);
  },
);

test("keeps a weekly schedule's run through thousands of hourly runs, in memory and on disk", async () => {
  const hourly = `${JSON.stringify(run('hourly'))}\n`;
  const file = join(directory, 'backup/runs.jsonl');
  mkdirSync(join(directory, 'backup'));
  writeFileSync(file, `${JSON.stringify(run('weekly'))}\n${hourly.repeat(6_000)}`);
  const records = new BackupRunHistory(directory, () => undefined);
  await records.read();
  expect(records.all.map(shown).slice(0, 2)).toEqual(['weekly', 'hourly']);
  expect(records.all).toHaveLength(4_001);
  for (let index = 0; index < 1_000; index += 1) void records.append(run('hourly'));
  await records.append(run('hourly'));
  const lines = readFileSync(file, 'utf8').split('\n').filter(Boolean);
  expect(lines.length).toBeLessThan(5_002);
  expect(lines[0]).toBe(JSON.stringify(run('weekly')));
}, 30_000);

test('names a full disk once, and writes the missed records when there is room again', async () => {
  const file = join(directory, 'backup/runs.jsonl');
  mkdirSync(join(directory, 'backup'));
  symlinkSync('/dev/full', file);
  const lines: string[] = [];
  const records = new BackupRunHistory(directory, (line) => lines.push(line));
  for (const schedule of ['first', 'second']) await records.append(run(schedule));
  expect(lines).toEqual([`cannot record the backups on this node: the disk of ${directory}/backup is full`]);
  expect([records.all.length, records.whyUnsaved]).toEqual([2, expect.stringContaining('is full')]);

  rmSync(file);
  await records.append(run('third'));
  expect(records.whyUnsaved).toBeUndefined();
  const restarted = new BackupRunHistory(directory, () => undefined);
  await restarted.read();
  expect(restarted.all.map(shown)).toEqual(['first', 'second', 'third']);
});

test('keeps the records of full backups through thousands of increments', async () => {
  const increment = { ...run('main'), kind: 'increment' };
  const lines = [run('main'), run('main'), ...Array.from({ length: 5_000 }, () => increment)];
  mkdirSync(join(directory, 'backup'));
  writeFileSync(join(directory, 'backup/runs.jsonl'), lines.map((line) => JSON.stringify(line)).join('\n'));
  const records = new BackupRunHistory(directory, () => undefined);
  await records.read();
  expect(records.all.filter(({ kind }) => kind === 'backup')).toHaveLength(2);
  expect(records.all).toHaveLength(502);
});

test('shortens the file even if the agent restarts often', async () => {
  const increment: RunRecord = { ...run('main'), kind: 'increment' };
  const file = join(directory, 'backup/runs.jsonl');
  mkdirSync(join(directory, 'backup'));
  writeFileSync(file, `${JSON.stringify(increment)}\n`.repeat(5_000));
  const records = new BackupRunHistory(directory, () => undefined);
  await records.read();
  await records.append(increment);
  expect(readFileSync(file, 'utf8').split('\n').filter(Boolean)).toHaveLength(500);
});
