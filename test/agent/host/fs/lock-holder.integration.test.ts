/** Tests finding a file's lock holder, with real locks. */
import { expect, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findLockHolderPid } from '../../../../agent/host/fs/lock-holder.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { scratchRoot } from './scratch-root.ts';

const work = temporaryFolder();
const root = new HostFilesystem('/');

async function held(file: string, ...flags: string[]): Promise<{ pid: number } & AsyncDisposable> {
  const child = spawn('flock', [...flags, '--no-fork', file, 'sh', '-c', 'echo held; exec sleep 60'], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(child.stdout, 'data');
  return {
    pid: child.pid ?? 0,
    [Symbol.asyncDispose]: async () => {
      child.kill('SIGKILL');
      await once(child, 'close');
    },
  };
}

test('finds the process that locks a file, until that process exits', async () => {
  const [file, other] = [join(work, 'db'), join(work, 'other')];
  for (const path of [file, other]) writeFileSync(path, '');
  expect(await findLockHolderPid(file, root)).toBeUndefined();
  {
    await using holder = await held(file);
    expect(await findLockHolderPid(file, root)).toBe(holder.pid);
    expect(await findLockHolderPid(other, root)).toBeUndefined();
  }
  expect(await findLockHolderPid(file, root)).toBeUndefined();
});

test('counts a shared lock, but not a process waiting for the lock', async () => {
  const file = join(work, 'shared');
  writeFileSync(file, '');
  await using reader = await held(file, '--shared');
  const waiting = spawn('flock', ['--no-fork', file, 'true'], { stdio: 'ignore' });
  try {
    expect(await findLockHolderPid(file, root)).toBe(reader.pid);
  } finally {
    waiting.kill('SIGKILL');
  }
});

test.each(['/nowhere/db', '/dev/null/db'])('finds no lock holder for the missing file %s', async (path) => {
  expect(await findLockHolderPid(path, root)).toBeUndefined();
});

/** /proc/locks prints device numbers in hexadecimal. */
test.each<[what: string, line: (device: string, inode: string) => string, holder: number | undefined]>([
  ['finds the holder of a flock', (device, inode) => `1: FLOCK  ADVISORY  WRITE 4242 ${device}:${inode} 0 EOF`, 4242],
  [
    'finds the holder of a POSIX read lock',
    (device, inode) => `17: POSIX  ADVISORY  READ  77 ${device}:${inode} 128 128`,
    77,
  ],
  [
    'reports PID -1 for an open file description lock',
    (device, inode) => `2: OFDLCK ADVISORY  WRITE -1 ${device}:${inode} 0 EOF`,
    -1,
  ],
  [
    'ignores a process that is waiting for the lock',
    (device, inode) => `1: -> FLOCK  ADVISORY  WRITE 4242 ${device}:${inode} 0 EOF`,
    undefined,
  ],
  [
    'ignores a lock on another inode',
    (device, inode) => `1: FLOCK  ADVISORY  WRITE 4242 ${device}:${inode}1 0 EOF`,
    undefined,
  ],
  [
    'ignores a lock on another device',
    (_device, inode) => `1: FLOCK  ADVISORY  WRITE 4242 ff:ffff:${inode} 0 EOF`,
    undefined,
  ],
])('reading /proc/locks %s', async (_what, line, holder) => {
  const { dev, ino } = statSync(work);
  const major = ((dev >> 8) & 0xfff).toString(16).padStart(2, '0');
  const minor = ((dev & 0xff) | ((dev >> 12) & 0xfff00)).toString(16).padStart(2, '0');
  await using scratch = await scratchRoot({ '/proc/locks': `${line(`${major}:${minor}`, String(ino))}\n` });
  expect(await findLockHolderPid(work, scratch.root)).toBe(holder);
});
