import { chmodSync, chownSync, lstatSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { copyOwnership } from '../../../agent/data-dir/copy-ownership.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

/** Only root can chown to another user; other users test with their own IDs. */
const [uid, gid] = process.getuid?.() === 0 ? [4021, 4022] : [process.getuid?.() ?? 0, process.getgid?.() ?? 0];

let host: string;
let commands: string[][];
beforeEach(() => {
  host = temporaryFolder();
  commands = [];
  for (const folder of ['new/member/snap', 'new/member/wal', 'old']) mkdirSync(join(host, folder), { recursive: true });
  for (const file of ['new/member/snap/db', 'new/member/wal/0.wal']) {
    writeFileSync(join(host, file), '', { mode: 0o600 });
  }
});

const alike = () =>
  copyOwnership({
    newDirectory: '/new',
    oldDirectory: '/old',
    root: new HostFilesystem(host),
    run: (argv) => {
      commands.push([...argv]);
      return Promise.resolve('');
    },
  });

function modeOf(path: string): string {
  return (statSync(join(host, path)).mode & 0o7777).toString(8);
}

test.each([
  ['the old member directory', 'old/member', 0o750],
  ['the old data directory if that has no member directory', 'old', 0o700],
])('gives the new data directory the owner and mode of %s', async (_what, reference, mode) => {
  mkdirSync(join(host, reference), { recursive: true });
  chmodSync(join(host, 'old'), 0o755);
  chmodSync(join(host, reference), mode);
  chownSync(join(host, reference), uid, gid);
  await alike();
  await alike();
  const all = [
    'new',
    ...readdirSync(join(host, 'new'), { recursive: true, encoding: 'utf8' }).map((name) => `new/${name}`),
  ];
  expect(all).toHaveLength(6);
  for (const path of all) {
    const stats = lstatSync(join(host, path));
    expect({ path, uid: stats.uid, gid: stats.gid }).toEqual({ path, uid, gid });
  }
  expect([modeOf('new'), modeOf('new/member')]).toEqual([mode.toString(8), mode.toString(8)]);
  expect(modeOf('new/member/snap/db')).toBe('600');
  expect(commands).toEqual([]);
});

test("copies the SELinux label with the host's chcon and host paths", async () => {
  mkdirSync(join(host, 'old/member'));
  mkdirSync(join(host, 'sys/fs/selinux'), { recursive: true });
  writeFileSync(join(host, 'sys/fs/selinux/enforce'), '1');
  await alike();
  expect(commands).toEqual([['chcon', '--recursive', '--reference=/old/member', '/new']]);
});

test('ignores a failure of chcon only if the old directory has no label', async () => {
  mkdirSync(join(host, 'sys/fs/selinux'), { recursive: true });
  writeFileSync(join(host, 'sys/fs/selinux/enforce'), '0');
  const withLabel = (label: string) =>
    copyOwnership({
      newDirectory: '/new',
      oldDirectory: '/old',
      root: new HostFilesystem(host),
      run: ([program]) =>
        program === 'ls' ? Promise.resolve(`${label} /old\n`) : Promise.reject(new Error('chcon failed')),
    });
  await withLabel('?');
  await expect(withLabel('system_u:object_r:var_lib_t:s0')).rejects.toMatchObject({ reason: 'data-owner-not-set' });
});

test('fails if the old directory is missing', async () => {
  await rm(join(host, 'old'), { recursive: true });
  await expect(alike()).rejects.toMatchObject({ reason: 'data-owner-not-set' });
});
