import { expect, test } from '@jest/globals';
import { findReset } from '../../../agent/setups/bare-machine.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const containers = [{ name: 'kube-apiserver', image: 'kube-apiserver:v1.34.3', command: ['kube-apiserver'] }];
const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'kube-apiserver' }, spec: { containers } };
const afterJoin = {
  '/etc/kubernetes/manifests/kube-apiserver.yaml': JSON.stringify(pod),
  '/etc/kubernetes/pki/ca.crt': 'x',
  '/etc/systemd/system/kubelet.service': '[Service]\nExecStart=/usr/bin/kubelet\n',
};

test.each([
  ['is a failed join if its kubelet was never set up', {}, { wasReset: true, hasFailedJoin: true }],
  ['is not a failed join if it has a kubelet.conf', { '/etc/kubernetes/kubelet.conf': 'x' }, undefined],
  ['is not a failed join if it has run pods', { '/var/lib/kubelet/pods/a/etc-hosts': 'x' }, undefined],
  ['is not a failed join if it has etcd data', { '/var/lib/etcd/member/snap/db': 'x' }, undefined],
])('a node with a manifest for the API server but not for etcd %s', async (_, files, expected) => {
  await using host = await scratchRoot({ ...afterJoin, ...files });
  const etcd = { find: () => Promise.reject(new Failure({ reason: 'etcd-not-found', what: 'found no etcd' })) };
  expect(await findReset({ root: host.root, etcd })).toEqual(expected);
});
