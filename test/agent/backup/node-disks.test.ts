/** A volume that backups go to, mounted and not, and the disk that they must not fill: real mounts, the real driver. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NodeDisks } from '../../../agent/backup/node-disks.ts';
import { HostRoot } from '../../../agent/host/fs/root.ts';
import { emptyRegister } from '../../../core/access/register.ts';
import type { DefinitionRecord } from '../../../core/access/register.ts';
import { openStore } from '../../../core/store/open-store.ts';
import { inPieces } from '../../suites/store.ts';

const signal = new AbortController().signal;
let directory: string;
let volume: string;
let url: string;
let stores: DefinitionRecord[];
let dataDir: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'node-disks-'));
  volume = join(directory, 'volume');
  mkdirSync(volume);
  url = `node://${volume}/etcd`;
  stores = [{ name: 'nas', version: 1, url }];
  dataDir = directory;
});
afterEach(() => {
  if (isMounted()) unmount();
  rmSync(directory, { recursive: true, force: true });
});
const isMounted = () => execFileSync('cat', ['/proc/self/mounts'], { encoding: 'utf8' }).includes(` ${volume} `);
const mount = (size = '8m') => execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', volume]);
const unmount = () => execFileSync('umount', [volume]);

/** An agent that has just been started. */
const agent = () =>
  new NodeDisks({
    node: 'cp1',
    root: new HostRoot('/'),
    stateDirectory: join(directory, 'state'),
    etcd: { find: () => Promise.resolve({ etcd: { dataDir } } as never) },
    installation: { register: () => ({ ...emptyRegister, stores }) },
  });
async function write(disks: NodeDisks, name: string, expectedBytes?: number) {
  const admit = (of: string, path: string) => disks.admit(of, path);
  const store = await openStore({ url }, { signal, onNode: true, admit });
  await store.write(name, inPieces(Buffer.from('x')), { expectedBytes }, signal);
}

test('a volume that is not there after a reboot: refused, and nothing made; mounted again, or meant, it goes on', async () => {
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

test('a directory on the disk of the node was never anywhere else: nothing is asked of it', async () => {
  await write(agent(), 'one');
  await write(agent(), 'two');
  expect(readdirSync(join(volume, 'etcd')).sort()).toEqual(['one', 'two']);
});

test('where etcd has its data on the same disk some of it stays free; a volume of its own may be filled', async () => {
  mount('512m');
  await write(agent(), 'fits', 1024);
  dataDir = volume;
  const writing = write(agent(), 'large', 1024);
  await expect(writing).rejects.toMatchObject({
    reason: 'store-full',
    why: expect.stringContaining('stay free') as unknown,
  });
  // The manifest of a file that is there.
  await write(agent(), 'fits.json');
});
