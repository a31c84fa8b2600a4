import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { type ControlPlaneReport, controlPlaneReport } from '../../../core/base/protocol/control-plane.ts';
import { reportRemedy } from '../../../plugin/diagnosis/remedy.ts';
import { copy, node } from '../repairs/nodes-with-data.ts';
import { controlPlaneOf, edited } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { exits, found, inspected, rulesIn, type Change } from './inspections.ts';

const apiDown: Change = { apiServer: { url: 'https://cp:6443', etcdServers: [], state: 'silent' } };
const exiting = { state: 'exiting' } as const;
const onFirst = (controlPlane: ControlPlaneReport, change?: Change) =>
  inspected([change], {
    ofNodes: [{ controlPlane }, { controlPlane: controlPlaneOf() }, { controlPlane: controlPlaneOf() }],
  });
const onAll = (controlPlane: ControlPlaneReport, change?: Change) =>
  inspected([change, change, change], { ofNodes: [{ controlPlane }, { controlPlane }, { controlPlane }] });

test('says that the control plane works only if it has checked every node', () => {
  expect(diagnose(onAll(controlPlaneOf())).diagnosis).toMatchObject({ controlPlaneWorks: true, findings: [] });
  expect(
    diagnose(inspected([], { ofNodes: [{ controlPlane: controlPlaneOf() }] })).diagnosis.controlPlaneWorks,
  ).toBeUndefined();
});

test('names only the first broken link', () => {
  const inspection = onFirst(
    controlPlaneOf({ runtime: { state: 'stopped' }, kubelet: exiting, 'kube-apiserver': exiting }),
    apiDown,
  );
  expect(rulesIn(inspection)).toEqual(['warning component-down cp1']);
  expect(found(inspection, 'component-down').remedies?.map(reportRemedy)).toEqual([
    { args: ['config', 'repair', 'cp1', 'runtime'] },
  ]);
});

test('a kubelet that reads the wrong folder explains the manifests that are missing there', () => {
  const controlPlane = controlPlaneOf({
    kubelet: { faults: [{ kind: 'manifests-not-read', folder: '/empty', file: '/k.yaml' }] },
    'kube-scheduler': { state: 'stopped', faults: [{ kind: 'manifest-missing', file: '/empty/kube-scheduler.yaml' }] },
  });
  const { findings } = diagnose(onFirst(controlPlane)).diagnosis;
  expect(findings.map(({ component, causedBy }) => [component, causedBy?.rule])).toEqual([
    ['kubelet', undefined],
    ['kube-scheduler', 'component-down'],
  ]);
});

test('does not blame an edited API server whose etcd is down', () => {
  const controlPlane = controlPlaneOf({ etcd: exiting, 'kube-apiserver': { ...exiting, earlier: edited } });
  expect(rulesIn(onFirst(controlPlane, exits('killed')))).toEqual(['critical member-down cp1']);
});

test('--fix only restarts a component whose error names no edit, and going back is a trial', () => {
  const scheduler = { ...exiting, error: 'timed out', earlier: edited };
  const finding = found(onFirst(controlPlaneOf({ 'kube-scheduler': scheduler })), 'component-down');
  expect(finding).toMatchObject({
    lastError: ['it exits with: timed out'],
    observations: [expect.stringContaining('some.yaml changed'), '+ --mistake'],
    commands: ['kubectl etcd doctor --fix', expect.stringMatching(/as a trial.*config repair cp1 kube-scheduler/)],
  });
  expect(finding.proof).toBeUndefined();
});

test.each([
  [[], 1],
  [['encryption' as const], 0],
])('starts a stopped API server only if its edit could be undone: barriers %j', (barriers, remedies) => {
  const controlPlane = controlPlaneOf({ 'kube-apiserver': { state: 'stopped', earlier: { ...edited, barriers } } });
  expect(found(onFirst(controlPlane, apiDown), 'api-server-not-ready').remedies).toHaveLength(remedies);
});

test('keeps the advice for a full disk, whatever was edited', () => {
  const scheduler = { ...exiting, error: 'write /var/log/x: no space left on device', earlier: edited };
  const { commands, proof } = found(onFirst(controlPlaneOf({ 'kube-scheduler': scheduler })), 'component-down');
  expect(proof?.by).toBe('own-error');
  expect(commands.join()).toMatch(/^(?!.*config repair).*df -h/);
});

test('having no API server is critical, even without a report on the control plane', () => {
  for (const inspection of [
    onAll(controlPlaneOf({ 'kube-apiserver': exiting }), apiDown),
    inspected([apiDown, apiDown, apiDown]),
  ]) {
    expect(found(inspection, 'api-server-not-ready').severity).toBe('critical');
  }
});

test('an unfinished operation is critical once it has stopped every API server', () => {
  const openOperation = { id: 'r-1', title: 't', by: 'b', undoing: false, hasStoppedApiServer: true };
  const stopped: Change = { apiServer: undefined, openOperation };
  const ready: Change = { apiServer: { url: 'https://cp:6443', etcdServers: [], state: 'ready' } };
  expect(rulesIn(inspected([stopped, ready]))).toEqual(['warning operation-open cp1']);
  expect(rulesIn(inspected([stopped, stopped, stopped]))).toEqual(['critical operation-open cp1,cp2,cp3']);
});

test('a mistyped API server flag comes before the operation that it has stopped', () => {
  const openOperation = { id: 'r-1', title: 't', by: 'b', undoing: false, hasStoppedApiServer: true };
  const apiServer = { ...exiting, error: 'unknown flag: --mistake', earlier: { ...edited, isBlamed: true } };
  const controlPlane = controlPlaneOf({ 'kube-apiserver': apiServer }, { stalledOperation: 'r-1' });
  const { findings } = diagnose(onAll(controlPlane, { ...apiDown, openOperation })).diagnosis;
  expect(findings[0]?.rule).toBe('api-server-not-ready');
  expect(findings.at(-1)).toMatchObject({ rule: 'operation-open', severity: 'critical' });
});

test("blames a load balancer only if the cluster's address is silent", () => {
  const endpoint = { url: 'https://front:8443', why: 'refused' };
  expect(rulesIn(onAll(controlPlaneOf({ 'load-balancer': exiting })))).toEqual([]);
  expect(rulesIn(onAll(controlPlaneOf({ 'load-balancer': exiting }, { endpoint })))).toContain(
    'critical component-down cp1',
  );
  expect(rulesIn(onAll(controlPlaneOf({}, { endpoint })))).toEqual(['critical endpoint-down']);
});

test.each([
  ['a fenced node', 'cp4', 'bring cp4 back'],
  ['a node that was left out without an agent', 'cp5', 'bring cp5 back'],
  ["that node's IP address", '10.0.0.15', 'bring cp5 back'],
  ['a node that has rejoined', 'cp2', 'repair the load balancer'],
  ['no node', 'front', 'repair the load balancer'],
])("the advice fits if the cluster's silent address names %s", (_, host, advice) => {
  const record = { operation: 'r-1', at: '2026-01-01T00:00:00Z' };
  const formerMembers = [
    { ...record, node: 'cp2', name: 'cp2', peerUrls: [] },
    { ...record, node: 'cp5', name: 'cp5', peerUrls: ['https://10.0.0.15:2380'] },
  ];
  const register = { ...emptyRegistry, fences: [{ ...record, node: 'cp4', by: 'me' }], formerMembers };
  const controlPlane = controlPlaneOf({}, { endpoint: { url: `https://${host}:6443`, why: 'refused' } });
  const first = { controlPlane, access: { node: 'cp1', listening: true, register } };
  const inspection = inspected([], { ofNodes: [first, { controlPlane }, { controlPlane }] });
  const steps = found(inspection, 'endpoint-down').commands.join('\n');
  expect(steps).toContain(advice);
  expect(steps.includes('balancer')).toBe(advice.includes('balancer'));
});

test("blames no load balancer if the cluster's address names a node whose API server is down", () => {
  const controlPlane = controlPlaneOf({}, { endpoint: { url: 'https://cp1:6443', why: 'refused' } });
  const stopped: Change = { apiServer: undefined };
  const inspection = inspected([stopped], { ofNodes: [{}, { controlPlane }, { controlPlane }] });
  expect(found(inspection, 'endpoint-down').commands).toEqual([expect.stringMatching(/^bring cp1 back/)]);
});

test('restarts nothing on a node whose host name has changed', () => {
  const controlPlane = controlPlaneOf({ 'kube-scheduler': { state: 'stopped' } }, { renamedTo: 'other' });
  expect(rulesIn(onFirst(controlPlane))).toEqual(['warning node-renamed cp1']);
});

test('names a disk that is too full for pods', () => {
  const fullDisks = [{ folder: '/var/lib/containerd', why: '0 B free' }];
  expect(rulesIn(onFirst(controlPlaneOf({}, { fullDisks })))).toEqual(['warning pod-disk-full cp1']);
});

test('does not advise putting back a certificate without its key', () => {
  const changes = edited.changes.map((change) => ({ ...change, path: '/etc/kubernetes/pki/etcd/ca.crt' }));
  const earlier = { changes, barriers: ['credentials' as const], isBlamed: true };
  const inspection = onAll(controlPlaneOf({ 'kube-apiserver': { ...exiting, earlier } }), apiDown);
  expect(found(inspection, 'api-server-not-ready').commands.join('\n')).not.toContain('cp /kept');
});

test('says how to write an emptied manifest again', () => {
  const faults = [{ kind: 'file-invalid' as const, file: '/m.yaml', why: 'any text', isEmpty: true }];
  const sent = controlPlaneOf({ 'kube-apiserver': { state: 'stopped', faults } });
  const inspection = onAll(v.parse(controlPlaneReport, sent), apiDown);
  expect(found(inspection, 'api-server-not-ready').commands.join('\n')).toContain('rebuild --in-place');
});

test.each([
  ['sound', 'stopped', true],
  ['damaged', 'damaged', false],
] as const)('says that etcd is starting only if its files are sound: %s', (_, how, expected) => {
  const { seen, state } = node(0, how, copy(0, { 2: 100 }));
  const inspection = inspected([{ ...seen, ...apiDown }, apiDown, apiDown], {
    ofNodes: [{ state, controlPlane: controlPlaneOf({ etcd: { state: 'starting' }, 'kube-apiserver': exiting }) }],
  });
  expect(rulesIn(inspection).some((line) => line.includes('component-starting'))).toBe(expected);
});

test.each([
  ['has no kube-system namespace', undefined, true],
  ['has the namespace', '91fe22b0', false],
])('takes a newer cache as a sign of an emptied etcd only without kube-system: the cluster %s', (_, uid, expected) => {
  const controlPlane = controlPlaneOf({
    'kube-apiserver': { faults: [{ kind: 'cache-ahead', cached: 466, revision: 16 }] },
  });
  const nodes = [0, 1, 2].map((at) => node(at, 'serves', { ...copy(at, { 2: 25 }), uid }));
  const inspection = inspected(
    nodes.map(({ seen }) => seen),
    { ofNodes: nodes.map(({ data }) => ({ controlPlane, data })) },
  );
  expect(rulesIn(inspection).some((line) => line.includes('cluster-started-empty'))).toBe(expected);
  // A restart would wipe out that sign.
  expect(found(inspection, 'api-server-not-ready').remedies).toHaveLength(expected ? 0 : 1);
});

test('names a flag that the API server rejects even while etcd is down', () => {
  const controlPlane = controlPlaneOf({
    etcd: exiting,
    'kube-apiserver': { ...exiting, error: 'unknown flag: --mistake', earlier: { ...edited, isBlamed: true } },
  });
  expect(found(onFirst(controlPlane, exits('killed')), 'api-server-not-ready').remedies).toMatchObject([
    { kind: 'config-repair' },
  ]);
});

test("puts the API server's lost certificate back even while etcd is down, because a restore needs it", () => {
  const faults = [{ kind: 'file-missing' as const, file: '/apiserver.crt', flag: 'tls-cert-file' }];
  const controlPlane = controlPlaneOf({
    etcd: exiting,
    'kube-apiserver': { ...exiting, faults, earlier: { ...edited, isBlamed: true } },
  });
  expect(found(onFirst(controlPlane, exits('killed')), 'api-server-not-ready').remedies).toHaveLength(1);
});

test.each([
  ['data-directory', /if the change is right.*mv \/root\/etcd.yaml \/etcd.yaml,or, only if.*cp /],
  ['members', /^(?!.*mv ).*only if the change was a mistake/],
] as const)('offers the safe versions of a moved manifest whose %s changed', (barrier, advice) => {
  const earlier = {
    ...edited,
    isBlamed: true,
    workedAt: '2026-11-21T08:00:00Z',
    movedTo: '/root/etcd.yaml',
    barriers: [barrier],
  };
  const faults = [{ kind: 'manifest-missing', file: '/etcd.yaml' } as const];
  const controlPlane = controlPlaneOf({ etcd: { state: 'stopped', source: '/etcd.yaml', faults, earlier } });
  expect(found(onFirst(controlPlane, exits('x')), 'component-down').commands.join()).toMatch(advice);
});

test.each([
  [
    'in its restore',
    { openOperation: { id: 'r-7kq2m', title: 'rebuild', by: 'anna', undoing: false, hadNoData: true } },
    /operation resume r-7kq2m/,
  ],
  ['before its restore', {}, /same rebuild command/],
])('advises only to continue a rebuild that has stopped %s', (_, change, advice) => {
  const faults = [{ kind: 'manifest-missing', file: '/kube-apiserver.yaml', isHeldByRebuild: true } as const];
  const controlPlane = controlPlaneOf({ etcd: exiting, 'kube-apiserver': { state: 'stopped', faults } });
  const { findings } = diagnose(onAll(controlPlane, exits('killed', change))).diagnosis;
  const commands = findings.flatMap((finding) => finding.commands).join('\n');
  expect(commands).toMatch(advice);
  expect(commands).not.toMatch(/kubeadm init phase|rollback/);
});

test.each([true, false])('blames a stop from outside only if the member was not removed (removed: %s)', (isRemoved) => {
  const own = copy(2, { 2: 25 });
  const nodes = [
    ...[0, 1].map((at) => node(at, 'serves', { ...copy(at, { 2: 25 }), removed: isRemoved ? [own.memberId] : [] })),
    node(2, 'stopped', own),
  ];
  const stopped = controlPlaneOf({ etcd: { state: 'exiting', restartLoop: { restarts: 3, endedBy: 'signal' } } });
  const ofNodes = nodes.map(({ data }, at) => ({ data, controlPlane: at === 2 ? stopped : controlPlaneOf() }));
  const { findings } = diagnose(
    inspected(
      nodes.map(({ seen }) => seen),
      { ofNodes },
    ),
  ).diagnosis;
  expect(findings.some(({ where }) => where.includes('cp3'))).toBe(true);
  expect(JSON.stringify(findings).includes('cron job')).toBe(!isRemoved);
});
