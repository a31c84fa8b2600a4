import { expect, test } from '@jest/globals';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { InstallationClient } from '../../../agent/access/installation.ts';
import { BackupHistoryKeeper } from '../../../agent/backup/history.ts';
import { historyFile } from '../../../core/data/snapshot/lineage.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

async function startKeeper(stateDirectory: string): Promise<BackupHistoryKeeper> {
  const installation = { askOthers: () => Promise.resolve([]), credentials: () => ({}) };
  const keeper = new BackupHistoryKeeper({
    node: 'cp1',
    stateDirectory,
    installation: installation as unknown as InstallationClient,
    lastDataReplacement: () => Promise.resolve(undefined),
    log: () => undefined,
  });
  await keeper.load([]);
  return keeper;
}

/** Numbers a backup while the history's file can't be replaced, and then puts the earlier file back. */
async function backUpWithoutSaving() {
  const stateDirectory = temporaryFolder();
  const path = join(stateDirectory, historyFile);
  const keeper = await startKeeper(stateDirectory);
  const before = readFileSync(path);
  rmSync(path);
  mkdirSync(path);
  const series = { store: 's3://bucket', isIncrement: false };
  const { writer } = await keeper.begin(series, new AbortController().signal).assignNumber();
  expect(await keeper.save()).toContain(stateDirectory);
  rmSync(path, { recursive: true });
  writeFileSync(path, before);
  return { stateDirectory, path, keeper, writer };
}

test('an agent that could not save its history still knows its backups after a restart', async () => {
  const { stateDirectory, writer } = await backUpWithoutSaving();
  expect((await startKeeper(stateDirectory)).current.writers).toEqual({ [writer]: 1 });
});

test('the history is saved again once that is possible', async () => {
  const { path, keeper, writer } = await backUpWithoutSaving();
  expect(await keeper.save()).toBeUndefined();
  expect(JSON.parse(readFileSync(path, 'utf8'))).toMatchObject({ writers: { [writer]: 1 } });
});
