import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { readTar } from '../../../core/base/files/archive/read-tar.ts';
import { writeTar } from '../../../core/base/files/archive/write-tar.ts';
import { withFiles } from '../../../plugin/deliver/send-files.ts';

const { uid, gid } = { uid: 998, gid: 997 };
const files = [
  { path: 'etcd', mode: 0o755, uid, gid, bytes: randomBytes(3_000_001) },
  { path: `a b/${'long'.repeat(40)}/system:nodé $x\\.key`, mode: 0o640, uid, gid, bytes: Buffer.from('end\n') },
  { path: 'empty', mode: 0o600, uid, gid, bytes: Buffer.alloc(0) },
];
let work = '';
beforeEach(() => {
  work = mkdtempSync(`${tmpdir()}/send-files-`);
  mkdirSync(`${work}/bin`);
  for (const tool of ['mkdir', 'rm', 'dd', 'stat', 'chmod', 'mv']) {
    symlinkSync(execFileSync('sh', ['-c', `command -v ${tool}`], { encoding: 'utf8' }).trim(), `${work}/bin/${tool}`);
  }
});
afterEach(() => rmSync(work, { recursive: true }));

async function send(shell: string, cutAt?: number) {
  const archive = writeTar(Readable.from(files), { modifiedAt: new Date() });
  const { script, input } = withFiles(`set -eu; receive_files ${work}/to`, readTar(archive));
  const sent = (await buffer(input)).subarray(0, cutAt);
  return spawnSync(shell, ['-c', script], { input: sent, env: { PATH: `${work}/bin` }, encoding: 'utf8' });
}

test.each(['/bin/sh', '/bin/bash'])(
  '%s receives files with their modes but not their owners, without tar',
  async (shell) => {
    expect(await send(shell)).toMatchObject({ status: 0 });
    for (const { path, mode, bytes } of files) {
      expect(readFileSync(`${work}/to/${path}`).equals(bytes)).toBe(true);
      expect(statSync(`${work}/to/${path}`)).toMatchObject({ mode: 0o100000 | mode, uid: userInfo().uid });
    }
  },
);

test.each([
  ['inside a file', 1000, []],
  ['between two files', -4, ['a b', 'empty', 'etcd']],
])('fails and leaves no partial file if the input ends %s', async (_, cutAt, left) => {
  expect(await send('/bin/sh', cutAt)).toMatchObject({ status: 1, stderr: expect.stringContaining('cut off') });
  expect(readdirSync(`${work}/to`).sort()).toEqual(left);
});

test.each(['../up', 'two\nlines'])('refuses the path %j', async (path) => {
  await expect(buffer(withFiles('', [{ path, mode: 0, sizeBytes: 0, bytes: [] }]).input)).rejects.toThrow(
    'cannot copy',
  );
});
