/** Tests the guards against unmounted and full volumes, with real mounts and the real store driver. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { BackupDiskGuard } from '../../../agent/backup/node-disks.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { emptyRegistry, type StoreOrScheduleRecord } from '../../../core/cluster/access/register.ts';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { inPieces } from '../../support/suites/store.ts';

const signal = new AbortController().signal;
let directory: string;
let volume: string;
let url: string;
let stores: StoreOrScheduleRecord[];
let dataDir: string;
beforeEach(() => {
  directory = temporaryFolder();
  volume = join(directory, 'volume');
  mkdirSync(volume);
  url = `node://${volume}/etcd`;
  stores = [{ name: 'nas', version: 1, url }];
  dataDir = directory;
});
afterEach(() => {
  if (isMounted()) unmount();
});
const isMounted = () => execFileSync('cat', ['/proc/self/mounts'], { encoding: 'utf8' }).includes(` ${volume} `);
const mount = (size = '8m') => execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', volume]);
const unmount = () => execFileSync('umount', [volume]);

/** A freshly started agent. */
const agent = () =>
  new BackupDiskGuard({
    node: 'cp1',
    root: new HostFilesystem('/'),
    stateDirectory: join(directory, 'state'),
    etcd: { find: () => Promise.resolve({ etcd: { dataDir } } as never) },
    installation: { register: () => ({ ...emptyRegistry, stores }) },
  });
async function write(disks: BackupDiskGuard, name: string, expectedBytes?: number) {
  const checkWrite = (of: string, path: string) => disks.admit(of, path);
  const store = await openStore({ url }, { signal, onNode: true, checkWrite });
  await store.write(name, inPieces(Buffer.from('x')), { expectedBytes }, signal);
}

test('refuses to write to an unmounted volume until it is remounted or the store is redefined', async () => {
  mount();
  await write(agent(), 'one');
  unmount();
  const refused = {
    reason: 'store-not-mounted',
    exit: 5,
    node: 'cp1',
    message: expect.stringContaining(url) as unknown,
  };
  await expect(write(agent(), 'two')).rejects.toMatchObject(refused);
  expect(readdirSync(volume)).toEqual([]);
  mount();
  const disks = agent();
  await write(disks, 'two');
  expect(readdirSync(join(volume, 'etcd'))).toEqual(['two']);
  unmount();
  await expect(write(disks, 'three')).rejects.toMatchObject(refused);
  stores = [{ name: 'nas', version: 2, url }];
  await write(disks, 'three');
  await write(agent(), 'four');
  expect(readdirSync(join(volume, 'etcd')).sort()).toEqual(['four', 'three']);
});

test('accepts a directory that was always on the root disk', async () => {
  await write(agent(), 'one');
  await write(agent(), 'two');
  expect(readdirSync(join(volume, 'etcd')).sort()).toEqual(['one', 'two']);
});

test("reserves free space on etcd's disk, but not on a dedicated volume", async () => {
  mount('512m');
  await write(agent(), 'fits', 1024);
  dataDir = volume;
  const writing = write(agent(), 'large', 1024);
  await expect(writing).rejects.toMatchObject({
    reason: 'store-full',
    why: expect.stringContaining('stay free') as unknown,
  });
  // The manifest of an existing file may still be written.
  await write(agent(), 'fits.json');
});
