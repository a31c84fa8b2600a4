import { describe, expect, test } from '@jest/globals';
import type { LiveComparison } from '../../../core/data/compare/compare-snapshot.ts';
import { KeyDiffCounter, type KeyDiffSummary } from '../../../core/data/compare/difference.ts';
import { selectRows } from '../../../plugin/compare/difference-table.ts';
import { formatResourceCount, dataLossLines } from '../../../plugin/compare/data-loss-lines.ts';

const several = (count: number, path: string) => Array.from({ length: count }, (_, at) => `${path}${at}`);

/** Paths are under /registry/, unless they start with a dot. */
function difference(...paths: string[]): KeyDiffSummary {
  const counter = new KeyDiffCounter();
  for (const path of paths.sort()) counter.add(path.startsWith('.') ? path : `/registry/${path}`);
  return counter.finish();
}

const none = difference();
const document = (parts: Partial<LiveComparison>): LiveComparison => ({
  snapshot: { file: 'backup.db', revision: 10, keys: 100 },
  live: { node: 'cp1', etcdClusterId: 'a', memberId: 'b', revision: 20, keys: 100 },
  lost: none,
  broughtBack: none,
  setBack: none,
  ...parts,
});

/** The text of the "Lost" line, without its label. */
const lost = (...paths: string[]) => dataLossLines(document({ lost: difference(...paths) }))[0]?.slice(27);

describe('the summary of the data that a restore would lose', () => {
  test.each<[what: string, paths: string[], text: string]>([
    ['says "nothing" if no keys are lost', [], 'nothing'],
    ['names a single object', ['deployments/shop/cart'], '1 deployment (shop/cart)'],
    ['counts several objects and names their common namespace', several(3, 'configmaps/shop/c'), '3 configmaps (shop)'],
    [
      'only counts objects that are spread over several namespaces',
      [...several(13, 'pods/shop/p'), 'pods/web/p'],
      '14 pods',
    ],
    ['names a few cluster-scoped objects', ['minions/w1', 'minions/w2'], '2 nodes (w1, w2)'],
    ['only counts cluster-scoped objects if there are many', several(9, 'minions/w'), '9 nodes'],
    [
      'lists important resources first and noisy resources last',
      [
        ...several(412, 'events/shop/e'),
        ...several(14, 'pods/shop/p'),
        ...several(2, 'leases/kube-node-lease/w'),
        ...several(3, 'configmaps/shop/c'),
        'deployments/shop/cart',
        'example.com/widgets/shop/w',
      ],
      '1 deployment (shop/cart), 3 configmaps (shop), 1 widget.example.com (shop/w), 14 pods (shop), 412 events, 2 leases',
    ],
    [
      'names a lost namespace, and counts its events separately',
      ['namespaces/legacy', ...several(60, 'pods/legacy/p'), 'secrets/legacy/s', ...several(5, 'events/legacy/e')],
      'namespace legacy with 61 objects, 5 events',
    ],
    [
      'lists a lost namespace and an object in another namespace',
      ['namespaces/legacy', 'secrets/legacy/s', 'secrets/shop/s'],
      'namespace legacy with 1 object, 1 secret (shop/s)',
    ],
    [
      'names only the largest of many lost namespaces',
      several(9, 'n').flatMap((name, at) => [`namespaces/${name}`, ...several(at, `pods/${name}/p`)]),
      'namespace n8 with 8 objects, namespace n7 with 7 objects, namespace n6 with 6 objects, 6 more namespaces with 15 objects',
    ],
    [
      'groups the resources that don\'t fit on the line as "other objects"',
      ['secrets', 'services/specs', 'daemonsets', 'a', 'b', 'c', 'd', 'e'].map((path) => `${path}/shop/x`),
      '1 daemonset (shop/x), 1 service (shop/x), 1 secret (shop/x), 1 a (shop/x), 1 b (shop/x), 1 c (shop/x), 2 other objects',
    ],
    [
      'counts non-Kubernetes keys separately',
      ['.one', '.two', 'pods/shop/a'],
      '1 pod (shop/a), 2 keys outside Kubernetes',
    ],
    ['strips terminal escape sequences from names', ['pods/shop/\u001b[2Jx'], '1 pod (shop/x)'],
  ])('%s', (_what, paths, text) => {
    expect(lost(...paths)).toBe(text);
  });
});

describe('the printed lines', () => {
  test('are aligned', () => {
    expect(
      dataLossLines(
        document({
          lost: difference('deployments/shop/cart'),
          broughtBack: difference('namespaces/legacy', ...several(61, 'pods/legacy/p')),
          setBack: difference('secrets/shop/tls', 'namespaces/shop'),
        }),
      ),
    ).toEqual([
      'Lost, compared with now:   1 deployment (shop/cart)',
      'Brought back:              namespace legacy with 61 objects',
      'Set back:                  1 secret (shop/tls), 1 namespace (shop)',
    ]);
  });

  test('name every role and binding that was deleted or changed since the snapshot', () => {
    const [, , , ...lines] = dataLossLines(
      document({
        broughtBack: difference('clusterrolebindings/ex-admins', 'rolebindings/shop/eve', 'pods/shop/p'),
        setBack: difference('clusterroles/system:node', 'roles/shop/edit'),
      }),
    );
    expect(lines).toEqual([
      'Permissions in force again:',
      '  clusterrolebindings/ex-admins, rolebindings/shop/eve, roles/shop/edit,',
      '  clusterroles/system:node',
    ]);
  });

  test('explain when revisions cannot be compared', () => {
    const [, , line] = dataLossLines(
      document({ setBack: null, setBackUnknown: 'the snapshot is from another cluster, staging' }),
    );
    expect(line).toBe('Set back:                  unknown: the snapshot is from another cluster, staging');
  });

  test('explain why etcd cannot be read', () => {
    const unreadable = {
      reason: 'etcd-silent',
      what: 'etcd does not answer',
      node: 'cp1',
      why: 'connect ECONNREFUSED',
    } as const;
    expect(dataLossLines({ snapshot: { file: 'backup.db', revision: 10 }, live: null, unreadable })).toEqual([
      'Lost, compared with now:   unknown, because the running etcd cannot be read: cp1: etcd does not answer: connect ECONNREFUSED',
    ]);
  });
});

test.each([
  [1, 'pods', '1 pod'],
  [2, 'pods', '2 pods'],
  [1, 'ingresses', '1 ingress'],
  [1, 'storageclasses', '1 storageclass'],
  [1, 'networkpolicies', '1 networkpolicy'],
  [1, 'leases', '1 lease'],
  [1, 'apiservices.apiregistration.k8s.io', '1 apiservice.apiregistration.k8s.io'],
  [0, 'boxes.example.com', '0 boxes.example.com'],
  [1, 'boxes.example.com', '1 box.example.com'],
])('formats a count of %i %s as "%s"', (count, plural, text) => {
  expect(formatResourceCount(count, plural)).toBe(text);
});

describe('in a large cluster', () => {
  const inNamespaces = (count: number, resource: string) =>
    several(count, `${resource}/team-`).map((path) => `${path}/web`);

  test.each([
    [several(3_000, 'rolebindings/ci/job-'), '3000 rolebindings in ci'],
    [inNamespaces(300, 'rolebindings'), '300 rolebindings named web'],
    [several(300, 'clusterroles/operator-'), '300 clusterroles'],
  ])('a flood of permissions leaves the unusual ones visible (%#)', (flood, text) => {
    const broughtBack = difference(...flood, 'rolebindings/web/eve', 'clusterrolebindings/ex-admins');
    expect(dataLossLines(document({ broughtBack })).slice(4).join('').replaceAll('  ', ' ')).toBe(
      ` clusterrolebindings/ex-admins, rolebindings/web/eve, ${text} (snapshot diff -o json lists their names)`,
    );
  });

  test('permissions that form no group are cut off, but not the cluster-wide ones', () => {
    const broughtBack = difference(...several(300, 'n').map((name) => `roles/${name}/${name}`));
    const lines = dataLossLines(document({ broughtBack, setBack: difference('clusterrolebindings/admins') }));
    expect(lines.slice(4).join(' ')).toMatch(/^ +clusterrolebindings\/admins, .* 278 more/);
  });

  test("snapshot diff's table sums up the churn, and keeps the rest", () => {
    const { rows, hiddenCount } = selectRows({
      lost: difference(...inNamespaces(200, 'pods'), ...inNamespaces(2, 'secrets')),
      'brought back': difference(...inNamespaces(26, 'events')),
      'set back': difference('deployments/shop/cart'),
    });
    expect(rows.map(({ change, resource, namespace, keys }) => [change, resource, namespace, keys].join(' '))).toEqual([
      'lost secrets team-0 1',
      'lost secrets team-1 1',
      'lost pods (200 namespaces) 200',
      'brought back events (26 namespaces) 26',
      'set back deployments shop 1',
    ]);
    expect(hiddenCount).toBe(0);
  });

  test("one kind of change can't push the others out of the table", () => {
    const custom = several(100, 'example.com/kind').map((path) => `${path}/shop/a`);
    const { rows, hiddenCount } = selectRows({ lost: difference(...custom), 'set back': difference('secrets/shop/a') });
    expect([rows.length, rows.at(-1)?.change, hiddenCount]).toEqual([40, 'set back', 61]);
  });
});
