/**
 * Runs the exchange in a child process and really kills it. exchange.integration.test.ts simulates thousands of kills; this runs a
 * few without mocks.
 */
import { expect, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { operationDataPaths } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { testAll } from '../../../support/local/tier.ts';

const work = temporaryFolder();

const places = {
  dataDir: '/etcd',
  besideData: '/etcd-kubectl-etcd/r-2345',
  walDir: '/wal',
  besideWal: '/wal/.kubectl-etcd/r-2345',
};
const step: StepOfKind<'exchange'> = { kind: 'exchange', places, hadMember: true };
const { built, builtWal = '' } = operationDataPaths(places);
const before = {
  '/etcd/member/snap/db': 'old db',
  '/wal/0.wal': 'old 0.wal',
  '/wal/1.wal': 'old 1.wal',
  [`${built}/member/snap/db`]: 'new db',
  [`${builtWal}/0.wal`]: 'new 0.wal',
};
const after = { '/etcd/member/snap/db': 'new db', '/wal/0.wal': 'new 0.wal' };

let count = 0;
function setUp(): string {
  const root = join(work, String((count += 1)));
  for (const [path, text] of Object.entries({ ...before, '/proc/locks': '' })) putFile(join(root, path), text);
  return root;
}

function files(root: string): Record<string, string> {
  const paths = readdirSync(root, { recursive: true }).map(String);
  return Object.fromEntries(
    paths
      .filter((path) => path !== 'proc/locks' && statSync(join(root, path)).isFile())
      .map((path) => [`/${path}`, readFileSync(join(root, path), 'utf8')]),
  );
}

/** The files that etcd would see. */
function inUse(root: string): Record<string, string> {
  return Object.fromEntries(Object.entries(files(root)).filter(([path]) => !path.includes('kubectl-etcd')));
}

/** Kills the child before change number `changes`. @returns whether it finished first. */
async function run(way: 'apply' | 'undo', root: string, changes: number): Promise<boolean> {
  const program = join(import.meta.dirname, 'killed-exchange.ts');
  const child = spawn(process.execPath, ['--no-warnings', program, way, root, String(changes), JSON.stringify(step)], {
    stdio: ['ignore', 'ignore', 'pipe'],
    env: { ...process.env, NODE_OPTIONS: '' },
  });
  let said = '';
  child.stderr.on('data', (chunk: Buffer) => (said += chunk.toString()));
  const [code, signal] = (await once(child, 'close')) as [number | null, NodeJS.Signals | null];
  if (code !== 0 && signal !== 'SIGKILL') throw new Error(said);
  return code === 0;
}

/** Kills two swaps before change number `changes`, resumes one and rolls back the other. @returns whether both had finished. */
async function killAndRepair(changes: number): Promise<boolean> {
  const [there, back] = [setUp(), setUp()];
  const contents = Object.values(before).sort();
  const ends = await Promise.all([there, back].map((root) => run('apply', root, changes)));
  for (const root of [there, back]) expect(Object.values(files(root)).sort()).toEqual(contents);
  await Promise.all([run('apply', there, Infinity), run('undo', back, 5)]);
  await run('undo', back, Infinity);
  expect(inUse(there)).toEqual(after);
  expect(inUse(back)).toMatchObject({
    '/etcd/member/snap/db': 'old db',
    '/wal/0.wal': 'old 0.wal',
    '/wal/1.wal': 'old 1.wal',
  });
  expect(Object.keys(inUse(back))).toHaveLength(3);
  for (const root of [there, back]) expect(Object.values(files(root)).sort()).toEqual(contents);
  return ends.every(Boolean);
}

test('swapping the data directories can be resumed or rolled back after a kill halfway through', async () => {
  expect(await killAndRepair(7)).toBe(false);
}, 60_000);

testAll(
  'swapping the data directories can be resumed or rolled back after a kill at any file operation',
  async () => {
    let kills = 0;
    for (let ended = false; !ended; kills += 1) ended = await killAndRepair(kills);
    expect(kills).toBeGreaterThan(8);
  },
  180_000,
);
