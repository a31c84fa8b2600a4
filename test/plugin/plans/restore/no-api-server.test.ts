import { expect, test } from '@jest/globals';
import type { Workload } from '../../../../core/operation/workload.ts';
import { withoutApiServer } from '../../../../plugin/plans/restore/no-api-server.ts';
import { factsOf, podOf, prod, nodeStateOf } from './facts.ts';

const etcd: Workload = podOf('etcd', 'cp2');
const unit: Workload = { by: 'systemd', component: 'kube-apiserver', unit: 'kube-apiserver.service' };
const process: Workload = { by: 'process', component: 'etcd' };

test.each([
  ['as kubeadm sets them up', nodeStateOf('cp2').workloads, prod.uid, undefined],
  ['its manifest was moved away', [etcd], prod.uid, 'cp2'],
  ['a systemd unit', [etcd, unit], prod.uid, undefined],
  ['plain processes', [process], prod.uid, undefined],
  ['a snapshot without Kubernetes data', [etcd], undefined, undefined],
])('warns about a node without an API server: %s', (_, workloads, clusterUid, named) => {
  const { nodes } = factsOf([nodeStateOf('cp1'), nodeStateOf('cp2', { workloads: [...workloads] })]);
  const found = withoutApiServer(nodes, { clusterUid });
  expect(found.map(({ what }) => /API server found on (\S+) \(/.exec(what)?.[1])).toEqual(
    named === undefined ? [] : [named],
  );
});
