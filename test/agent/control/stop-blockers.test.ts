/** Tests the checks that run before anything is stopped. Each of these problems could leave a control plane down. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { findWorkloadStopBlockers } from '../../../agent/control/stop-blockers.ts';
import { findFullDisks } from '../../../agent/host/fs/full-disks.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import { etcdPod } from './etcd-pod.ts';
import { kubelet, manifests, podHost } from './pod-host.ts';

const file = `${manifests}/etcd.yaml`;
const etcd: Workload = { ...etcdPod, file, aside: '/etc/kubernetes/kubectl-etcd/etcd.yaml', pod: 'etcd-n1' };
const noSystemd = () => Promise.reject(new Error('systemd is not asked'));
const placed = { [file]: '' };
const byFlag = `--pod-manifest-path=${manifests}`;

test.each<[what: string, files: Record<string, string>, options: Parameters<typeof podHost>[1], reasons: string[]]>([
  ['passes on a healthy node', placed, {}, []],
  ['passes if the runtime supports only CRI v1alpha2', placed, { version: 'v1alpha2' }, []],
  ['fails if the kubelet has exited', { ...placed, '/proc/42/cmdline': 'sleep\0' }, {}, ['kubelet-not-running']],
  [
    'passes if the kubelet runs outside systemd',
    { ...placed, '/sys/fs/cgroup/system.slice/kubelet.service/cgroup.procs': '' },
    {},
    [],
  ],
  [
    'fails if the kubelet reads manifests from another directory',
    { ...placed, ...kubelet('--pod-manifest-path=/etc/k') },
    {},
    ['manifests-not-read'],
  ],
  ['fails if the kubelet has no manifest directory', { ...placed, ...kubelet() }, {}, ['manifests-not-read']],
  [
    "passes if the kubelet's manifest directory is a symlink to the expected one",
    { ...placed, '/k': `-> ${manifests}`, ...kubelet('--pod-manifest-path=/k') },
    {},
    [],
  ],
  [
    "fails if the container runtime's socket is gone",
    { ...placed, ...kubelet(byFlag, '--container-runtime-endpoint=/run/gone.sock') },
    {},
    ['runtime-unavailable'],
  ],
  ["fails if the container runtime doesn't know the pod", placed, { pods: [] }, ['runtime-without-pods']],
  ['passes if the manifest was already moved aside', {}, { pods: [] }, []],
])('the check before stopping a static pod %s', async (_what, files, options, reasons) => {
  await using host = await podHost(files, options);
  const found = await findWorkloadStopBlockers([etcd], { node: 'n1', root: host.root, run: noSystemd });
  expect(found.map(({ reason }) => reason)).toEqual(reasons);
});

test("needs no kubelet for a workload that won't be restarted", async () => {
  await using host = await podHost({ ...placed, '/proc/42/cmdline': 'sleep\0' });
  expect(
    await findWorkloadStopBlockers([etcd], { node: 'n1', root: host.root, run: noSystemd }, { isPermanent: true }),
  ).toEqual([]);
});

const failed = new Failure({ reason: 'host-command-failed', what: 'systemctl show failed on the host' });
test.each<[what: string, shown: string | Failure, reasons: string[]]>([
  ['passes if the unit can be stopped and started', 'LoadState=loaded\nCanStart=yes\nCanStop=yes\n', []],
  ['passes if an older systemd reports fewer properties', 'LoadState=loaded\n', []],
  ['fails if the unit is masked', 'LoadState=masked\nCanStart=no\nCanStop=yes\n', ['unit-not-controlled']],
  ['fails if the unit refuses manual starts', 'LoadState=loaded\nCanStart=no\nCanStop=yes\n', ['unit-not-controlled']],
  ['fails if systemctl fails', failed, ['host-command-failed']],
])('the check before stopping a systemd unit %s', async (_what, shown, reasons) => {
  await using host = await podHost({ '/etc/systemd/system/etcd.service': '[Service]\n' });
  const run = () => (shown instanceof Failure ? Promise.reject(shown) : Promise.resolve(shown));
  const unit: Workload = { by: 'systemd', component: 'etcd', unit: 'etcd.service' };
  const found = await findWorkloadStopBlockers([unit], { node: 'n1', root: host.root, run });
  expect(found.map(({ reason }) => reason)).toEqual(reasons);
  // The check leaves nothing behind.
  expect(await readdir(join(host.folder, 'etc/systemd/system'))).toEqual(['etcd.service']);
});

test("reports a full file system once, even if it holds both etcd's data and the agent's state", async () => {
  const parts = { root: new HostFilesystem('/'), node: 'n1', stateDirectory: '/proc' };
  expect(await findFullDisks({ dataDir: '/proc/fs' }, parts)).toMatchObject([
    { reason: 'no-room', why: /only 0 B is free/ },
  ]);
  expect(await findFullDisks({ dataDir: '/not/there' }, { ...parts, stateDirectory: '/not/there' })).toEqual([]);
});
