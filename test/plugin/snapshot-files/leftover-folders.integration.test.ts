import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { removeLeftoverFolders, tempFolderPrefix } from '../../../plugin/snapshot-files/leftover-folders.ts';
import { pluginProgram } from '../../support/local/local-cluster.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let base = '';
beforeEach(() => void (base = temporaryFolder()));

const endedPid = spawnSync('true').pid;
const runningPrefix = await tempFolderPrefix();
const endedPrefix = runningPrefix.replace(String(process.pid), String(endedPid));

function leave(name: string, ageHours: number): void {
  mkdirSync(join(base, name));
  writeFileSync(join(base, name, 'snapshot.db'), 'secret');
  const time = Date.now() / 1000 - ageHours * 3600;
  utimesSync(join(base, name), time, time);
}

test.each([
  ['deletes the folder of an ended process at once', `${endedPrefix}abcdef`, 0, false],
  ['keeps the folder of a running process', `${runningPrefix}abcdef`, 25, true],
  ["keeps another container's folder for a day", `kubectl-etcd-${endedPid}-other-abcdef`, 23, true],
  ["deletes another container's folder after a day", `kubectl-etcd-${endedPid}-other-abcdef`, 25, false],
  ["keeps an older version's folder for a day", `kubectl-etcd-${endedPid}-abcdef`, 23, true],
  ["deletes an older version's folder after a day", `kubectl-etcd-${endedPid}-abcdef`, 25, false],
  ["keeps a folder that isn't ours", 'kubectl-etcd-e2e-abcdef', 25, true],
])('%s', async (_title, name, ageHours, isKept) => {
  leave(name, ageHours);
  await removeLeftoverFolders(base);
  expect(readdirSync(base)).toEqual(isKept ? [name] : []);
});

test('a command that needs no temporary files cleans up too', () => {
  leave(`${endedPrefix}abcdef`, 0);
  expect(spawnSync(pluginProgram, ['--help'], { env: { ...process.env, TMPDIR: base } }).status).toBe(0);
  expect(readdirSync(base).filter((name) => name.startsWith(endedPrefix))).toEqual([]);
});
