/** Names a finished file on a file system without hard links, such as CIFS or FAT. */
import * as files from 'node:fs/promises';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const link = () => Promise.reject(Object.assign(new Error('operation not supported'), { code: 'ENOTSUP' }));
jest.unstable_mockModule('node:fs/promises', () => ({ ...files, link }));
const { renameWithoutOverwrite } = await import('../../../../core/base/files/rename-without-overwrite.ts');

test("without hard links, a file takes a free name, but doesn't overwrite another file", async () => {
  const folder = temporaryFolder();
  const [partPath, path] = [join(folder, 'a.part'), join(folder, 'a')];
  const outcomes = [];
  for (const content of ['first', 'second']) {
    await files.writeFile(partPath, content);
    outcomes.push(await renameWithoutOverwrite(partPath, path));
  }
  expect(await files.readFile(path, 'utf8')).toBe('first');
  expect(outcomes).toEqual(['by-looking', 'taken']);
});
