/** Files that a distribution manages are never stopped or edited, whatever a plan says. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { createWorkloadControl } from '../../../../agent/control/control.ts';
import { dryRunFlagEdit } from '../../../../agent/control/etcd-configuration.ts';
import { holdPodWithoutRuntime } from '../../../../agent/control/hold-pod.ts';
import type { Workload } from '../../../../core/cluster/operation/workload.ts';
import { kubeadm131 } from '../../config-files/manifests.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const folder = '/etc/kubernetes/manifests';
const pod = (component: string): Workload => ({
  by: 'static-pod',
  component,
  file: `${folder}/${component}.yaml`,
  aside: `/aside/${component}.yaml`,
  namespace: 'x',
  pod: `${component}-n1`,
  container: component,
});
const manifestOf = (metadata: object, ...command: string[]) =>
  JSON.stringify({ kind: 'Pod', metadata, spec: { containers: [{ name: 'c', command }] } });

test.each<[who: string, workload: Workload, etcd: string]>([
  ['OpenShift', pod('etcd'), manifestOf({ name: 'etcd', namespace: 'openshift-etcd' }, 'etcd')],
  ['RKE2', pod('kube-apiserver'), manifestOf({ name: 'etcd', annotations: { 'etcd.k3s.io/initial': '{}' } }, 'etcd')],
  ['kOps', pod('kube-apiserver'), manifestOf({ name: 'm' }, 'sh', '-c', 'exec /etcd-manager --v=6 > /log 2>&1')],
  ['k3s', { by: 'systemd', component: 'etcd', unit: 'k3s.service' }, kubeadm131],
])('refuses to stop, start or edit a workload managed by %s', async (_, workload, etcd) => {
  const server = manifestOf({ name: 'kube-apiserver' }, 'kube-apiserver');
  await using host = await scratchRoot({ [`${folder}/etcd.yaml`]: etcd, [`${folder}/kube-apiserver.yaml`]: server });
  const run = () => Promise.reject(new Error('nothing is run'));
  const control = createWorkloadControl(workload, { node: 'n1', root: host.root, run, processDirectory: undefined });
  const options = { signal: new AbortController().signal, progress: () => undefined };
  const acts = [
    () => control.stop(1, options),
    () => control.start({ ...options, edit: () => '' }),
    () => control.undoStart(1, options),
    () => control.writeDraft('x'),
    () => dryRunFlagEdit(workload, { 'initial-cluster-state': 'existing' }, host.root),
    ...(workload.by === 'static-pod'
      ? [() => holdPodWithoutRuntime([workload], { node: 'n1', root: host.root, run })]
      : []),
  ];
  for (const act of acts) await expect(act()).rejects.toMatchObject({ reason: 'managed-elsewhere', exit: 5 });
  expect((await readdir(join(host.folder, folder))).sort()).toEqual(['etcd.yaml', 'kube-apiserver.yaml']);
});
