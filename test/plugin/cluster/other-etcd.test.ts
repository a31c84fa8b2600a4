import { expect, test } from '@jest/globals';
import { withEtcdFlag } from '../../../plugin/cluster/other-etcd.ts';
import { asText } from '../../support/local/as-text.ts';

const etcdctl = "use etcdctl: kubectl etcd repairs only the API server's etcd";

test.each([
  ['kubectl etcd logs cp3 --previous', 'kubectl etcd logs --etcd events.yaml cp3 --previous'],
  ['kubectl etcd certs check', 'kubectl etcd certs check --etcd events.yaml'],
  [
    'kubectl etcd defrag; what uses the space: kubectl etcd snapshot usage SNAPSHOT',
    'kubectl etcd defrag --etcd events.yaml; what uses the space: kubectl etcd snapshot usage SNAPSHOT',
  ],
  ['kubectl etcd operation show r-1', 'kubectl etcd operation show r-1'],
  ['on cp1: crictl ps -a', 'on cp1: crictl ps -a'],
  ['kubectl etcd member rejoin cp3', etcdctl],
  ['make sure cp2 is off, then: kubectl etcd recover --node cp1', etcdctl],
  ['kubectl etcd certs renew cp3', etcdctl],
])('adapts the advice "%s" where needed when --etcd selects another etcd', (command, expected) => {
  expect(asText(String(withEtcdFlag(command, 'events.yaml')))).toBe(expected);
  expect(asText(String(withEtcdFlag(command, undefined)))).toBe(command);
});
