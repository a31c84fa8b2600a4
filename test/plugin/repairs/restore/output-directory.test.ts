import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { createOutputDirectory } from '../../../../plugin/repairs/restore/output-directory.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

test('a restore neither replaces nor deletes the log of an etcd that has started meanwhile', async () => {
  await using stack = new AsyncDisposableStack();
  const directory = temporaryFolder();
  const undo = stack.use(new AsyncDisposableStack());
  const { partPath, commit } = await createOutputDirectory(directory, '--wal-dir', undo);
  await writeFile(join(partPath, '0.wal'), 'restored');
  await writeFile(join(directory, '0.wal'), 'live');
  await expect(commit()).rejects.toMatchObject({ reason: 'directory-not-empty' });
  await undo.disposeAsync();
  expect(await readdir(directory)).toEqual(['0.wal']);
  expect(await readFile(join(directory, '0.wal'), 'utf8')).toBe('live');
});
