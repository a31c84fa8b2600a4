import { expect, test } from '@jest/globals';
import { findServiceOfProcess, pidsOfUnit } from '../../../agent/host/proc.ts';
import { scratchRoot } from './fs/scratch-root.ts';

test.each([
  ['finds', 'kubelet.service', 'system.slice'],
  ['finds', 'kubelet.service', 'kubelet.slice'],
  ['finds', 'kubelet.service', 'systemd/kube.slice'],
  ['finds', 'etcd.service', 'unified/kube.slice/kube-etcd.slice'],
  ['finds', 'my-etcd@main.service', String.raw`system.slice/system-my\x2detcd.slice`],
  ['ignores', 'etcd.service', 'user.slice/user-1000.slice/user@1000.service/app.slice'],
  ['ignores', 'kubelet.service', 'system.slice/docker-1f.scope/kubelet.slice'],
  ['ignores', 'etcd.service', 'kubelet.slice/kubelet-kubepods.slice'],
])('%s the processes of %s in %s', async (verdict, unit, slice) => {
  await using scratch = await scratchRoot({
    '/sys/fs/cgroup/system.slice/cron.service/cgroup.procs': '7\n',
    [`/sys/fs/cgroup/${slice}/${unit}/cgroup.procs`]: '41\n0\n42\n',
  });
  expect(await pidsOfUnit(unit, scratch.root)).toEqual(verdict === 'finds' ? [41, 42] : []);
});

test.each<[string, string, string, string | undefined]>([
  ['a service', '0::/system.slice/etcd.service', 'etcd', 'etcd.service'],
  ['a service under cgroup v1', '2:cpu:/\n1:name=systemd:/system.slice/etcd.service', 'etcd', 'etcd.service'],
  ['a program that another program of a service has started', '0::/system.slice/etcd.service', 'sshd', undefined],
  ['a service that the node needs', '0::/system.slice/docker.service', 'etcd', undefined],
  ['a transient service', '0::/system.slice/once.service', 'etcd', undefined],
  ["a user's own service", '0::/user.slice/user@0.service/app.slice/etcd.service', 'etcd', undefined],
])('decides which unit to disable for %s', async (_, cgroup, mainProgram, unit) => {
  await using scratch = await scratchRoot({
    '/proc/41/comm': mainProgram,
    '/proc/42/comm': 'etcd',
    '/proc/42/cgroup': `${cgroup}\n`,
    '/run/systemd/transient/once.service': '',
    '/sys/fs/cgroup/system.slice/etcd.service/cgroup.procs': '41\n42\n',
    '/sys/fs/cgroup/system.slice/docker.service/cgroup.procs': '41\n42\n',
    '/sys/fs/cgroup/system.slice/once.service/cgroup.procs': '41\n42\n',
  });
  expect(await findServiceOfProcess(42, scratch.root)).toBe(unit);
});
