import { expect, test } from '@jest/globals';
import { describeLeftovers } from '../../../../plugin/deliver/pods/leftovers.ts';
import { sortByOwner, type NamespacedObject } from '../../../../plugin/deliver/pods/namespace.ts';

const ourLabel = { labels: { 'app.kubernetes.io/name': 'kubectl-etcd-agent' } };
const ownedBy = (kind: string, name: string) => ({ ownerReferences: [{ kind, name }] });
const tokenOf = (account: string) => ({ annotations: { 'kubernetes.io/service-account.name': account } });
const object = (kind: string, name: string, metadata: object = {}): NamespacedObject => ({
  apiVersion: 'v1',
  kind,
  metadata: { name, labels: {}, annotations: {}, ownerReferences: [], ...metadata },
});

test.each<[string, NamespacedObject[], own: string[], foreign: string[]]>([
  [
    'what Kubernetes adds to a namespace belongs to nobody',
    [
      object('ServiceAccount', 'default'),
      object('ConfigMap', 'kube-root-ca.crt'),
      object('Secret', 'default-token-x', tokenOf('default')),
      object('ControllerRevision', 'r', ownedBy('DaemonSet', 'kubectl-etcd-agent')),
    ],
    [],
    [],
  ],
  [
    "the chart's alert and test are ours",
    [
      object('PrometheusRule', 'etcd-absent', ourLabel),
      object('Pod', 'kubectl-etcd-test', { labels: { 'app.kubernetes.io/name': 'kubectl-etcd-test' } }),
    ],
    ['etcd-absent', 'kubectl-etcd-test'],
    [],
  ],
  [
    'our label or our name alone does not make an object ours',
    [object('PersistentVolumeClaim', 'backups', ourLabel), object('PrometheusRule', 'kubectl-etcd')],
    [],
    ['persistentvolumeclaim/backups', 'prometheusrule/kubectl-etcd'],
  ],
  [
    'a dependent is named only if its owner is not',
    [
      object('CronJob', 'save'),
      object('Job', 'save-1', ownedBy('CronJob', 'save')),
      object('Secret', 'login', ownedBy('ClusterExternalSecret', 'login')),
    ],
    [],
    ['cronjob/save', 'secret/login'],
  ],
])('%s', (_, objects, own, foreign) => {
  const sorted = sortByOwner(objects);
  expect([sorted.own.map(({ metadata }) => metadata.name), sorted.foreign]).toEqual([own, foreign]);
});

test('names stores, files on the nodes and files on this machine, and says nothing if nothing is left', () => {
  const nothing = {
    storeUrls: [],
    oldData: new Map([['cp1', []]]),
    keptFiles: new Map(),
    keptNamespace: undefined,
    localFiles: [],
  };
  expect(describeLeftovers(nothing)).toBeUndefined();
  const text = describeLeftovers({
    ...nothing,
    storeUrls: ['node:///var/backups'],
    oldData: new Map([['cp1', ['/var/lib/etcd/old/member', '/var/lib/kubectl-etcd/operations/r-2222/before.db']]]),
    keptFiles: new Map([['cp1', ['operations']]]),
    localFiles: ['/home/anna/prod.agekey'],
    cacheFolder: '/home/anna/.cache/kubectl-etcd',
  });
  expect(String(text).split('\n')).toEqual([
    'Left in place:',
    '  the backups in node:///var/backups',
    '  on cp1, old data from repairs or files of your own: /var/lib/kubectl-etcd/operations, /var/lib/etcd/old/member',
    '  on this machine, the key that you need to restore the backups: /home/anna/prod.agekey',
    "  on this machine, the plugin's cache, which is safe to delete: /home/anna/.cache/kubectl-etcd",
  ]);
});
