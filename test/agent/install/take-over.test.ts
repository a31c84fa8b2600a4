/** What an agent's keeper may replace: a restore brings back the DaemonSet of the snapshot, with yesterday's image and port. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { takeOver, whyNotTakenOver } from '../../../agent/install/take-over.ts';

const [before, now, later] = [1, 2, 3].map((day) => `2026-11-0${day}T08:00:00.000Z`);
let stateDirectory = '';
beforeEach(() => void (stateDirectory = mkdtempSync(join(tmpdir(), 'succession-'))));
afterEach(() => rmSync(stateDirectory, { recursive: true }));
const keeper = (installedAt?: string) => ({ node: 'cp1', stateDirectory, installedAt });

/** As an agent of another version may have left it: what cannot be read may be open. */
function beginOperation(journal = ''): void {
  const folder = join(stateDirectory, 'operations/r-7kq2m');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'plan.json'), '{}');
  writeFileSync(join(folder, 'journal.jsonl'), journal);
}

test('nobody lives here yet: the agent is brought, whatever was begun before', async () => {
  beginOperation();
  expect(await whyNotTakenOver(keeper(now))).toBeUndefined();
});

test.each<[what: string, installedAt: string | undefined, stays: RegExp | undefined]>([
  ['the same', now, undefined],
  ['a newer one', later, undefined],
  ['one that nobody has dated', undefined, undefined],
  ['an older one', before, /this pod's DaemonSet is older .*kubectl etcd install/],
])('an installation: %s', async (_what, installedAt, stays) => {
  await takeOver(keeper(now));
  const why = await whyNotTakenOver(keeper(installedAt));
  if (stays === undefined) expect(why).toBeUndefined();
  else expect(why).toMatch(stays);
});

test('in the middle of an operation nothing is replaced, and afterwards it is', async () => {
  await takeOver(keeper(now));
  beginOperation();
  expect(await whyNotTakenOver(keeper(later))).toMatch(/r-7kq2m/);
  beginOperation('{"event":"closed","at":"x","outcome":"done","by":"x"}\n');
  expect(await whyNotTakenOver(keeper(later))).toBeUndefined();
});

test('an agent that was installed over SSH has no date, and is not replaced in the middle of an operation either', async () => {
  await takeOver(keeper());
  expect(await whyNotTakenOver(keeper(before))).toBeUndefined();
  beginOperation();
  expect(await whyNotTakenOver(keeper(before))).toMatch(/r-7kq2m/);
});
