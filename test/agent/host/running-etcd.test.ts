/** An etcd that runs says itself how it was started; the files of its unit say how it would be started next. */
import { expect, test } from '@jest/globals';
import { detectEtcd } from '../../../agent/host/detect.ts';
import { scratchRoot } from './fs/scratch-root.ts';
import { service } from './setups.ts';

const words = (...all: string[]) => all.map((word) => `${word}\0`).join('');
const running = (argv: readonly string[], variables: readonly string[] = []) => ({
  '/sys/fs/cgroup/system.slice/etcd.service/cgroup.procs': '41\n42\n',
  '/proc/41/cmdline': words('/bin/bash', '-c', 'etcd'),
  '/proc/42/cmdline': words(...argv),
  '/proc/42/environ': words('HOME=/', ...variables),
  '/proc/42/cwd': '-> /srv',
});
const unit = (command: string) => ({ '/etc/systemd/system/etcd.service': service(`ExecStart=${command}`) });
const find = async (files: Readonly<Record<string, string>>) => {
  await using scratch = await scratchRoot(files);
  return await (await detectEtcd({ root: scratch.root, node: 'n1' })).find();
};

test('as the unit says', async () => {
  const files = { ...unit('/bin/etcd --name=a'), ...running(['/bin/etcd', '--name=a']) };
  expect(await find(files)).toMatchObject({ etcd: { name: 'a', program: '/bin/etcd' }, warnings: [], obstacles: [] });
});

test('a unit that nobody could read is no obstacle to reading, and one to operations', async () => {
  const files = { ...unit('/opt/start-etcd'), '/opt/start-etcd': '#!/bin/sh\nexec etcd $(cat /flags)\n' };
  await expect(find(files)).rejects.toMatchObject({ reason: 'etcd-command-unreadable' });
  const { etcd, obstacles } = await find({ ...files, ...running(['etcd', '--data-dir=d'], ['ETCD_NAME=b']) });
  expect(etcd).toMatchObject({ name: 'b', dataDir: '/srv/d' });
  expect(obstacles).toMatchObject([{ reason: 'etcd-command-unreadable', exit: 5 }]);
});

test('of a container that a unit waits for it is etcd itself that counts', async () => {
  await using scratch = await scratchRoot({
    ...unit('/bin/docker run --name x -v /d:/d x/etcd:v3 etcd --name=a --data-dir=/d'),
    '/sys/fs/cgroup/system.slice/etcd.service/cgroup.procs': '41\n',
    '/proc/41/cmdline': words('docker', 'run'),
    '/proc/43/cmdline': words('etcd', '--name=b', '--data-dir=/d'),
    '/proc/44/cmdline': words('etcd', '--name=a', '--data-dir=/d'),
    '/proc/44/stat': '44 (etcd) S 1 1 1 0 -1 0 0 0 0 0 1 1 0 0 20 0 9 0 500 0 0\n',
    '/proc/stat': 'btime 1700000000\n',
  });
  const host = await detectEtcd({ root: scratch.root, node: 'n1' });
  expect(await host.state()).toEqual({ state: 'running', pid: 44, startedAt: '2023-11-14T22:13:25.000Z' });
});

test('one that was edited since is warned of, and no operation builds on either', async () => {
  const files = {
    ...unit('/bin/etcd --name=a --data-dir=/new'),
    ...running(['/bin/etcd', '--name=a', '--data-dir=/old']),
  };
  const { etcd, warnings, obstacles } = await find(files);
  expect(etcd.dataDir).toBe('/old');
  expect(warnings).toEqual([expect.stringMatching(/edited after etcd started.*--data-dir/)]);
  expect(obstacles).toMatchObject([{ reason: 'etcd-edited-since-start', exit: 5 }]);
});
