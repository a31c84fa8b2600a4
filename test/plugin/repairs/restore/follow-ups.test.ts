import { expect, test } from '@jest/globals';
import type { Workload } from '../../../../core/cluster/operation/workload.ts';
import type { LiveComparison, DataLossDocument } from '../../../../core/data/compare/compare-snapshot.ts';
import { KeyDiffCounter, type KeyDiffSummary } from '../../../../core/data/compare/difference.ts';
import { missingApiServerWarnings, restoreFollowUps } from '../../../../plugin/repairs/restore/follow-ups.ts';
import { asText } from '../../../support/local/as-text.ts';
import { factsOf, manifestOf, nodeStateOf, podOf, prod, snapshotWith } from './facts.ts';

/**
 * Returns the advice printed after a restore, given that these nodes joined after the snapshot. Only the first three
 * are known by name, as when an older agent has compared.
 */
function joinedSince(...nodes: string[]) {
  const group = { resource: 'nodes', keys: nodes.length, examples: nodes.slice(0, 3) };
  const difference: KeyDiffSummary = {
    keys: nodes.length,
    groups: nodes.length === 0 ? [] : [group],
    others: { keys: 0, examples: [] },
    namespaces: [],
    permissions: [],
  };
  const lost = {
    live: { keys: 1 },
    lost: difference,
    broughtBack: difference,
    setBack: null,
  } as unknown as LiveComparison;
  return restoreFollowUps(snapshotWith(), lost, { bumped: true, controlPlane: ['cp1', 'cp4'] });
}

test('advises a kubelet restart for workers that joined later', () => {
  expect(joinedSince()).toEqual([]);
  expect(asText(joinedSince('worker-8'))).toMatchObject([
    { next: 'on each of them: systemctl reset-failed kubelet; systemctl restart kubelet' },
  ]);
});

test('advises restoring the label and taint of a control-plane node', () => {
  const [, marking, ...others] = joinedSince('cp4', 'worker-8');
  expect(others).toEqual([]);
  expect(marking?.what).toMatch(/^cp4 registers without/);
  expect(asText(marking?.next)).toBe(
    'once the node has registered, add them: kubectl label node cp4 node-role.kubernetes.io/control-plane= node.kubernetes.io/exclude-from-external-load-balancers=; ' +
      'kubectl taint node cp4 node-role.kubernetes.io/control-plane=:NoSchedule',
  );
});

test("gives the same advice for nodes that aren't listed by name", () => {
  expect(asText(joinedSince('a', 'b', 'c', 'cp4')[1]?.next)).toContain('kubectl label node NODE ');
});

test.each([
  ['does not advise reinstalling agents that were installed before the snapshot', '2026-11-19T08:00:00.000Z', false],
  ['advises reinstalling agents that were installed after the snapshot', '2026-11-20T09:00:00.000Z', true],
])('%s', (_what, installedAt, said) => {
  const dataLoss = { live: null } as DataLossDocument;
  const found = restoreFollowUps(snapshotWith({ manifest: manifestOf(prod) }), dataLoss, {
    bumped: true,
    installedAt: ['2026-11-01T08:00:00.000Z', installedAt],
  });
  expect(found.some(({ next }) => String(next).endsWith('kubectl etcd install'))).toBe(said);
});

test.each([
  ['is not missed if the agents never had one', [], 'kube-system', false],
  ['is missed if the agents came from one', ['2026-11-20T09:00:00.000Z'], 'kube-system', true],
  ['is missed if the running cluster has it', [], 'kubectl-etcd', true],
])('a DaemonSet that the snapshot lacks %s', (_what, installedAt, namespace, isSaid) => {
  const groups = [{ resource: 'daemonsets', namespace, keys: 1, examples: [] }];
  const lost = {
    live: {},
    lost: { groups },
    broughtBack: { permissions: [] },
    setBack: null,
  } as unknown as LiveComparison;
  const found = restoreFollowUps(snapshotWith({ hasAgents: false }), lost, { bumped: true, installedAt });
  expect(found.some(({ what }) => what.includes('lacks their DaemonSet'))).toBe(isSaid);
});

test('counts the revoked permissions that a restore brings back, and names a few', () => {
  const of = (...permissions: string[]) => ({ permissions });
  const told = (broughtBack: object, setBack: object | null) => {
    const lost = { live: { keys: 1 }, lost: { groups: [] }, broughtBack, setBack } as unknown as LiveComparison;
    return restoreFollowUps(snapshotWith(), lost, { bumped: true }).map(({ what }) => what);
  };
  expect(told(of(), of())).toEqual([]);
  expect(told(of('clusterrolebindings/system:x', 'rolebindings/shop/eve'), of('roles/shop/edit'))).toEqual([
    'permissions in force again: rolebindings/shop/eve, roles/shop/edit, clusterrolebindings/system:x',
  ]);
  const many = Array.from({ length: 1_000 }, (_, at) => `rolebindings/n${at}/${'b'.repeat(200)}${at}`);
  const [text = ''] = told(of(...many), null);
  expect(text).toMatch(/^1000 permissions are in force again, such as (rolebindings\/n\d+\/b+\d+(, |$)){3}$/);
  expect(text.length).toBeLessThan(2_000);
  const unknown = restoreFollowUps(snapshotWith(), { live: null } as DataLossDocument, { bumped: true });
  expect(unknown.map(({ what }) => what)).toEqual([expect.stringContaining('are in force again')]);
});

test("doesn't warn about old roles or stale watches if nothing is lost", () => {
  expect(
    restoreFollowUps(snapshotWith(), { live: null } as DataLossDocument, { bumped: false, losesNothing: true }),
  ).toEqual([]);
});

function tasksAfterLosing(paths: readonly string[]): string[] {
  const counter = new KeyDiffCounter();
  for (const path of paths) counter.add(`/registry/${path}`);
  const lost = { live: {}, lost: counter.finish(), broughtBack: new KeyDiffCounter().finish(), setBack: null };
  return restoreFollowUps(snapshotWith(), lost as LiveComparison, { bumped: true, controlPlane: ['cp1'] }).map(
    ({ what }) => what,
  );
}

test.each([8, 5_000])(
  "names all of %d lost workers within the plan's length limit, without control-plane advice",
  (count) => {
    const names = Array.from({ length: count }, (_, at) => `worker-${at}.eu1.example.com`);
    const tasks = tasksAfterLosing(names.map((name) => `minions/${name}`));
    expect(tasks.flatMap((what) => what.replace(/ joined after this snapshot.*/, '').split(', '))).toEqual(names);
    expect(Math.max(...tasks.map(({ length }) => length))).toBeLessThan(2_000);
  },
);

test("tells tokens from Helm's records and other Secrets, and doesn't claim that pods run", () => {
  expect(
    tasksAfterLosing([
      'certificatesigningrequests/csr-1',
      'pods/shop/gated',
      'pods/shop/finished',
      'secrets/kube-system/bootstrap-token-abcdef',
      ...[1, 2, 3, 4].map((revision) => `secrets/shop/sh.helm.release.v1.cart.v${revision}`),
      'secrets/shop/tls',
    ]),
  ).toEqual([
    'bootstrap tokens created since the snapshot are no longer valid: kube-system/bootstrap-token-abcdef',
    'Secrets created since the snapshot are gone: shop/tls',
    expect.stringMatching(/^Helm installs .*cart.v3 and 1 more$/),
    '2 pods are not in the restored data, so the kubelets will stop any that are running',
  ]);
});

test.each([true, false])(
  'advises the values instead of install for agents from Git (DaemonSet in the snapshot: %s)',
  (hasAgents) => {
    const pendingReleases = [
      { namespace: 'shop', name: 'web', secret: 'sh.helm.release.v1.web.v2', status: 'pending-upgrade' },
    ];
    const options = { bumped: true, isDeclared: true, installedAt: ['2099-01-01T00:00:00.000Z'] };
    const found = restoreFollowUps(
      snapshotWith({ hasAgents, pendingReleases }),
      { live: null } as DataLossDocument,
      options,
    );
    expect(found.map(({ next }) => String(next))).toEqual([
      expect.stringContaining('kubectl -n shop delete secret sh.helm.release.v1.web.v2'),
      expect.stringContaining('apply your current values'),
      expect.stringContaining('who has access'),
    ]);
  },
);

const etcd: Workload = podOf('etcd', 'cp2');
const unit: Workload = { by: 'systemd', component: 'kube-apiserver', unit: 'kube-apiserver.service' };
const process: Workload = { by: 'process', component: 'etcd' };

test.each([
  ['does not warn about a standard kubeadm node', nodeStateOf('cp2').workloads, prod.uid, undefined],
  ['warns about a node whose API server manifest was moved away', [etcd], prod.uid, 'cp2'],
  ['does not warn if the API server runs as a systemd unit', [etcd, unit], prod.uid, undefined],
  ['does not warn about a missing API server if etcd runs as a plain process', [process], prod.uid, undefined],
  ['does not warn about a missing API server if the snapshot has no Kubernetes data', [etcd], undefined, undefined],
])('a restore %s', (_, workloads, clusterUid, named) => {
  const { nodes } = factsOf([nodeStateOf('cp1'), nodeStateOf('cp2', { workloads: [...workloads] })]);
  const found = missingApiServerWarnings(nodes, { clusterUid });
  expect(found.map(({ what }) => /API server found on (\S+) \(/.exec(what)?.[1])).toEqual(
    named === undefined ? [] : [named],
  );
});
