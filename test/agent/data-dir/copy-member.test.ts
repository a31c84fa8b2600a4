import { randomBytes } from 'node:crypto';
import { existsSync, truncateSync } from 'node:fs';
import { mkdir, readdir, readFile, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { copyEtcdFolder } from '../../../agent/data-dir/copy-member.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const records = randomBytes(3_000_000);
const preallocatedBytes = 64_000_000;
let work: string;
const at = (path: string) => join(work, path);

beforeEach(async () => {
  work = temporaryFolder();
  await mkdir(at('member/wal/.kubectl-etcd'), { recursive: true });
  await writeFile(at('member/wal/0.wal'), records, { mode: 0o600 });
});
afterEach(() => {
  // This ends a copy that hangs, which would keep the process from exiting.
  truncateSync(at('member/wal/0.wal'), preallocatedBytes);
});

test('copies the WAL with its mode and time, but no temporary files or kept data', async () => {
  await Promise.all(['db', 'wal/0.tmp'].map((name) => writeFile(at(`member/${name}`), 'x')));
  await utimes(at('member/wal/0.wal'), 1_000, 1_000);
  await copyEtcdFolder(at('member'), at('copy'), { preserveTimestamps: true });
  expect((await readdir(at('copy'), { recursive: true })).sort()).toEqual(['db', 'wal', 'wal/0.wal']);
  expect(records.equals(await readFile(at('copy/wal/0.wal')))).toBe(true);
  expect(await stat(at('copy/wal/0.wal'))).toMatchObject({ mode: 0o100600, mtimeMs: 1_000_000 });
});

test('finishes with every record if etcd truncates the WAL during the copy', async () => {
  truncateSync(at('member/wal/0.wal'), preallocatedBytes);
  const truncateOnceBegun = async () => {
    while (!existsSync(at('copy/wal/0.wal'))) await setImmediate();
    truncateSync(at('member/wal/0.wal'), records.length);
  };
  await Promise.all([copyEtcdFolder(at('member'), at('copy')), truncateOnceBegun()]);
  expect(records.equals((await readFile(at('copy/wal/0.wal'))).subarray(0, records.length))).toBe(true);
});
