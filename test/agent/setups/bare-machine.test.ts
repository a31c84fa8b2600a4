import { expect, test } from '@jest/globals';
import { findBareMachine, isEmptyMachine } from '../../../agent/setups/bare-machine.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const notFound = new Failure({ reason: 'etcd-not-found', what: 'there is no etcd on this node' });
const freshSystem = { '/proc/1/comm': 'systemd\n', '/etc/hostname': 'etcd2\n' };

test.each<[string, Record<string, string>, boolean]>([
  ['only an operating system', {}, true],
  ['our agent', { '/var/lib/kubectl-etcd/access/ca.crt': 'x', '/proc/9/comm': 'kubectl-etcd-ag\n' }, true],
  ['a new data disk', { '/var/lib/etcd/lost+found/x': '' }, true],
  ['an etcd process that we cannot place', { '/proc/9/comm': 'etcd\n' }, false],
  ['data', { '/var/lib/etcd/member/snap/db': 'x' }, false],
  ['data in another folder', { '/data/etcd-main/member/snap/db': 'x' }, false],
  ['settings without a unit', { '/etc/etcd.env': 'ETCD_DATA_DIR=/elsewhere\n' }, false],
  ['certificates without a unit', { '/etc/ssl/etcd/ssl/ca.pem': 'x' }, false],
  ["kubeadm's certificates without manifests", { '/etc/kubernetes/pki/ca.crt': 'x' }, false],
  ['an unreadable manifest', { '/etc/kubernetes/manifests/a.yaml': '{' }, false],
])('tells whether a machine with %s is bare', async (_, files, isBare) => {
  await using host = await scratchRoot({ ...freshSystem, ...files });
  expect((await findBareMachine(notFound, host.root)) !== undefined).toBe(isBare);
});

test("a machine isn't bare if its processes can't be seen", async () => {
  await using host = await scratchRoot({ '/etc/hostname': 'etcd2\n' });
  expect(await findBareMachine(notFound, host.root)).toBeUndefined();
});

const kubelet = { '/etc/systemd/system/kubelet.service': '[Service]\nExecStart=/usr/bin/kubelet\n' };
const joined = { ...kubelet, '/etc/kubernetes/kubelet.conf': 'x', '/etc/kubernetes/pki/ca.crt': 'x' };
const data = { '/var/lib/etcd/member/snap/db': 'x' };

test.each<[string, Record<string, string>, boolean]>([
  ['only an operating system', {}, true],
  ['a new kubelet, and a folder of backups', { ...kubelet, '/mnt/etcd-backups/a.db': 'x' }, true],
  ['a new kubelet, and the old data disk', { ...kubelet, ...data }, false],
  ['its manifests moved away', { ...joined, ...data }, false],
  ['its manifests moved away, and its data disk unmounted', joined, false],
])('tells whether a machine with %s is empty', async (_, files, isEmpty) => {
  await using host = await scratchRoot({ ...freshSystem, ...files });
  expect(await isEmptyMachine({ root: host.root, etcd: { find: () => Promise.reject(notFound) } })).toBe(isEmpty);
});

test("a machine that is set up to run etcd isn't empty, even if no data is in sight", async () => {
  await using host = await scratchRoot(freshSystem);
  expect(await isEmptyMachine({ root: host.root, etcd: { find: () => Promise.resolve({}) } })).toBe(false);
});
