import { existsSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { expect, test } from '@jest/globals';
import { PrivateTempDirectory } from '../../../plugin/snapshot-files/private-folder.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

test('the private folder has mode 0700, and is deleted with its contents even after a failure', async () => {
  const base = temporaryFolder();
  let path = '';
  await expect(
    (async () => {
      await using tempDirectory = await PrivateTempDirectory.create(0, base);
      ({ path } = tempDirectory);
      expect(statSync(path).mode & 0o777).toBe(0o700);
      writeFileSync(tempDirectory.file('snapshot.db'), 'secret');
      throw new Error('in the middle');
    })(),
  ).rejects.toThrow('in the middle');
  expect(existsSync(path)).toBe(false);
});

test('reports lack of space before writing', async () => {
  const base = temporaryFolder();
  await expect(PrivateTempDirectory.create(2 ** 60, base)).rejects.toMatchObject({ reason: 'disk-full', exit: 5 });
  expect(readdirSync(base)).toEqual([]);
});

test('reports a missing TMPDIR as a problem of this machine', async () => {
  const gone = temporaryFolder();
  rmSync(gone, { recursive: true });
  await expect(PrivateTempDirectory.create(0, gone)).rejects.toMatchObject({
    reason: 'directory-missing',
    what: `cannot write temporary files to ${gone} on this machine`,
  });
});
