import * as childProcess from 'node:child_process';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const npm = (...args: unknown[]) =>
  (args.at(-1) as (error: null, result: object) => void)(null, { stdout: 'node.tgz' });
jest.unstable_mockModule('node:child_process', () => ({ ...childProcess, exec: npm, execFile: npm }));
const { downloadNodeJs } = await import('../../../../plugin/deliver/program/node-program.ts');

test("doesn't unpack a Node.js for the nodes that differs from the lock file's", async () => {
  const folder = temporaryFolder();
  writeFileSync(join(folder, 'node.tgz'), 'altered');
  const download = downloadNodeJs({ name: 'node', version: '24', integrity: 'sha512-other' }, folder);
  await expect(download).rejects.toThrow('does not match package-lock.json');
  expect(readdirSync(folder)).toEqual(['node.tgz']);
});
