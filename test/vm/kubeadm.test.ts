/**
 * Runs the main commands on a kubeadm node with cgroup v2 and the systemd cgroup driver.
 */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { appendFile } from 'node:fs/promises';
import { join } from 'node:path';
import { run } from '../lab/command.ts';
import { down } from '../lab/down.ts';
import { labShapeOf } from '../lab/lab-shape.ts';
import { parts } from '../lab/parts.ts';
import { isKept, readyCluster } from '../lab/ready-cluster.ts';
import { up } from '../lab/up.ts';
import { program } from './disk-image.ts';
import { VirtualNode } from './virtual-node.ts';

const timeoutMs = 3_600_000;
jest.setTimeout(timeoutMs);

const systemdDriver = `
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options = { SystemdCgroup = true }
`;

let node: VirtualNode;
/** The plugin runs on the node too, because only there do its timeouts follow the slowed clock. */
const shell = (script: string) =>
  node.shell(`export KUBECONFIG=/etc/kubernetes/admin.conf PATH=${program}:$PATH; cd; ${script}`);
const cgroupOf = (pid: string) => shell(`cat /proc/$(${pid})/cgroup`);

beforeAll(async () => {
  const shape = labShapeOf(['1']);
  const ready = await readyCluster(shape, await parts(shape));
  if (!(await isKept(ready))) {
    await up(shape);
    await down();
  }
  node = await VirtualNode.create({
    ready,
    async customize(root, { containerdSeed }) {
      await run(['cp', '-aT', containerdSeed, join(root, 'var/lib/containerd')]);
      await appendFile(join(root, 'etc/containerd/config.toml'), systemdDriver);
      await run(['sed', '-i', 's/^cgroupDriver: .*/cgroupDriver: systemd/', join(root, 'var/lib/kubelet/config.yaml')]);
    },
  });
  await node.boot();
  await shell('until ss -Hltn | grep -q :6443 && kubectl get --raw /readyz; do sleep 5; done');
}, timeoutMs);
afterAll(() => node.remove());

test('install starts an agent outside its pod', async () => {
  expect(await shell('stat -fc %T /sys/fs/cgroup')).toBe('cgroup2fs\n');
  expect(await shell('kubectl-etcd install --name virtual')).toContain('1 of 1 healthy');
  const agent = 'systemctl show --value -p MainPID kubectl-etcd-agent';
  expect(await cgroupOf(agent)).toBe('0::/system.slice/kubectl-etcd-agent.service\n');
});

test('restore brings back what snapshot save has saved', async () => {
  const before = await cgroupOf('pidof etcd');
  expect(before).toMatch(/^0::\/kubepods\.slice\/.*\.scope\n$/);
  await shell('kubectl create configmap saved; kubectl-etcd snapshot save one.db; kubectl create configmap later');
  await shell('kubectl-etcd restore one.db --yes --cluster-name virtual');
  const configMaps = await shell('kubectl get configmaps -o name');
  expect(configMaps).toContain('configmap/saved');
  expect(configMaps).not.toContain('configmap/later');
  expect(await cgroupOf('pidof etcd')).not.toBe(before);
});
