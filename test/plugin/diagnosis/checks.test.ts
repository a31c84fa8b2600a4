import { expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import { type NodeCheck, type Leader } from '../../../core/base/protocol/kubernetes-health.ts';
import { describeUnchecked, isTooEarlyToTell } from '../../../plugin/diagnosis/checks.ts';
import { controlPlaneOf, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { copy, node } from '../repairs/nodes-with-data.ts';
import { diagnose } from './checked.ts';
import { certificate, inspected, now, rulesIn, certificates } from './inspections.ts';

const unregistered: NodeCheck = { name: 'node', problems: [{ kind: 'node', trouble: 'unregistered', why: 'none' }] };
const outdated: NodeCheck = { name: 'cache', problems: [{ kind: 'cache' }] };

test.each<[string, NodeCheck, Troubles, string, string[]]>([
  ['a registered Node', { name: 'node', problems: [] }, {}, 'passed', []],
  ['a Node that cannot be read', { name: 'node', problems: [], unchecked: '403' }, {}, 'not-checked', []],
  ['a missing Node', unregistered, {}, 'failed', ['warning node-unregistered cp1']],
  [
    'a missing Node whose kubelet has just started',
    unregistered,
    { kubelet: { startedAt: new Date(now - 3_000).toISOString() } },
    'not-checked',
    [],
  ],
  ['an outdated cache', outdated, {}, 'failed', ['critical api-server-outdated cp1']],
  [
    'an outdated cache that is also a fault of the component',
    outdated,
    { 'kube-apiserver': { faults: [{ kind: 'cache-ahead', cached: 9, revision: 5 }] } },
    'failed',
    ['critical api-server-not-ready cp1'],
  ],
])('the check of %s', (_, check, troubles, state, rules) => {
  const kubernetes = { writes: [], leaders: [], checks: [check] };
  const cluster = inspected([], { ofNodes: [{ kubernetes, controlPlane: controlPlaneOf(troubles) }] });
  expect(diagnose(cluster).diagnosis.checks.find(({ name }) => name === check.name)?.state).toBe(state);
  expect(rulesIn(cluster)).toEqual(rules);
});

test.each([
  ['agent-silent', 3],
  ['role-forbids', 0],
] as const)('names a control plane that is unread because of %s, and exits with %d', (reason, code) => {
  const unread = { controlPlane: new Failure({ reason, what: 'no answer' }) };
  const { diagnosis, exit } = diagnose(inspected([], { ofNodes: [{ unread }] }));
  const checks = diagnosis.checks.filter(({ name }) => name === 'components');
  expect(checks).toMatchObject([{ state: 'not-checked', why: 'cp1: no answer' }]);
  expect(describeUnchecked(checks)).toContain("the control plane's components");
  expect(exit).toBe(code);
});

test('names the machines in --ssh that did not answer as not checked', () => {
  const checksWith = (...unidentifiedMachines: string[]) =>
    diagnose({ ...inspected([]), unidentifiedMachines }).diagnosis.checks.filter(({ name }) => name === 'machines');
  expect(checksWith()).toEqual([]);
  expect(describeUnchecked(checksWith('root@w1', 'root@w2'))).toContain('root@w1, root@w2');
});

test.each([
  ['ours', 'critical cluster-started-empty cp1,cp2,cp3'],
  ['theirs', 'info backup-of-another-cluster'],
])("a young cluster beside another cluster's snapshot, whose CA is %s", (authority, expected) => {
  const nodes = [0, 1, 2].map((at) => node(at, 'serves', { ...copy(at, { 2: 25 }), uid: '91fe22b0' }));
  const controlPlane = [certificate('kubernetes-ca', { identity: 'ours' })];
  const cluster = inspected(
    nodes.map(({ seen }) => Object.assign({ controlPlane }, seen)),
    { ofNodes: nodes.map(({ data }) => ({ data })) },
  );
  const verdict = { state: 'intact' as const, revision: 9_000, clusterUid: '0c7d5a1e', authorities: [authority] };
  const backup = {
    kind: 'file' as const,
    path: '/root/a.db',
    identity: { contents: 'cluster' as const, revision: 9_000, clusterUid: '0c7d5a1e' },
    sizeBytes: 1,
    modifiedAt: new Date(now).toISOString(),
    verdict,
    isOpenToOthers: false,
  };
  const foundBackups = { nodes: [{ node: 'cp1', backups: [backup] }], clusterUids: ['91fe22b0'] };
  expect(rulesIn({ ...cluster, foundBackups }).filter((rule) => /critical|another/.test(rule))).toEqual([expected]);
});

test("a missing admin.conf is only a note if the user's kubeconfig works, and a new one gets the shared address", () => {
  const problem = {
    kind: 'login',
    holder: 'admin',
    file: '/etc/kubernetes/admin.conf',
    trouble: 'missing',
    why: '',
  } as const;
  const kubernetes = { writes: [], leaders: [], checks: [{ name: 'logins', problems: [problem] }] };
  const controlPlane = { ...controlPlaneOf(), endpoint: { url: 'https://api.example.com:8443' } };
  const cluster = inspected([], { ofNodes: [{ kubernetes, controlPlane }, { controlPlane }, { controlPlane }] });
  expect(rulesIn(cluster)).toEqual(['warning login-fails cp1']);
  const { diagnosis, exit } = diagnose({ ...cluster, ownKubeconfig: { trouble: 'none', isRestricted: false } });
  expect([exit, diagnosis.controlPlaneWorks]).toEqual([0, true]);
  expect(diagnosis.findings[0]?.commands.join()).toMatch(/^unless .* --control-plane-endpoint api.example.com:8443/);
});

test('a scan of the objects that ended early has not passed', () => {
  const cluster = inspected([], { ofNodes: [{ unreadableObjects: { objects: [], count: 0, isComplete: false } }] });
  expect(diagnose(cluster).diagnosis.checks.find(({ name }) => name === 'objects')?.state).toBe('not-checked');
});

const started = (seconds: number) => ({ startedAt: new Date(now - seconds * 1000).toISOString() });
const waited = (waitedSeconds: number): NodeCheck => ({
  name: 'controllers',
  problems: [{ kind: 'stalled', component: 'kube-scheduler', why: 'a pod waits', waitedSeconds }],
});

test.each<[string, boolean, Partial<Leader>, NodeCheck[], Troubles]>([
  ['a steady leader', false, {}, [], {}],
  ['a lease that was taken, but never renewed', true, { heldSeconds: 0 }, [], {}],
  ["the lease of the holder's previous run", true, { silentSeconds: 10 }, [], { 'kube-scheduler': started(7) }],
  [
    'a standby that has just started',
    false,
    { holder: 'cp2', silentSeconds: 10 },
    [],
    { 'kube-scheduler': started(7) },
  ],
  [
    'an expired lease after a start',
    true,
    { state: 'expired', silentSeconds: 99 },
    [],
    { 'kube-scheduler': started(7) },
  ],
  ['a missing Node after a start', true, {}, [unregistered], { kubelet: started(7) }],
  [
    'an APIService that is down after a start',
    false,
    {},
    [{ name: 'discovery', problems: [{ kind: 'api-service', name: 'a', backend: 'b/c', why: '' }] }],
    { 'kube-apiserver': started(7) },
  ],
  ['a pod that has waited briefly', true, {}, [waited(5)], {}],
  ['a pod that has waited long enough for a warning', false, {}, [waited(40)], {}],
])('with %s, it is too early to tell: %s', (_, expected, lease, checks, troubles) => {
  const leader = {
    role: 'kube-scheduler',
    state: 'renewed',
    holder: 'cp1',
    heldSeconds: 600,
    silentSeconds: 1,
  } as const;
  const kubernetes = { writes: [], leaders: [{ ...leader, ...lease }], checks };
  const cluster = inspected([], { ofNodes: [{ kubernetes, controlPlane: controlPlaneOf(troubles) }] });
  expect(isTooEarlyToTell(cluster, diagnose(cluster).diagnosis.findings)).toBe(expected);
});

test.each([
  ['etcd-healthcheck-client', 'warning certificate-key cp1'],
  ['etcd-ca', 'warning authority-key cp1'],
  ['etcd-server', 'critical certificate-key cp1'],
] as const)('a wrong key for %s is: %s', (role, expected) => {
  expect(rulesIn(inspected([{ certificates: certificates(certificate(role, { key: 'other' })) }]))).toEqual([expected]);
});

test('does not keep waiting for a queue that moves', () => {
  const kubernetes = { writes: [], leaders: [], checks: [waited(5)] };
  const cluster = inspected([], { ofNodes: [{ kubernetes, controlPlane: controlPlaneOf() }] });
  expect([3, 6].map((seconds) => isTooEarlyToTell(cluster, [], seconds))).toEqual([true, false]);
});
