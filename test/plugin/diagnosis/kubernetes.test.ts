import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { KubernetesHealth, Leader, TestWrite, Webhook } from '../../../core/base/protocol/kubernetes-health.ts';
import { mayLeasesRecover } from '../../../plugin/diagnosis/rules/kubernetes/leases.ts';
import { controlPlaneOf, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { certificate, exits, found, inDays, inspected, member, now, rulesIn, type Change } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

type Seen = Partial<KubernetesHealth>;

const webhook: Webhook = {
  type: 'mutating',
  configuration: 'policy',
  name: 'a.example.com',
  backend: 'the Service policy/server',
  failurePolicy: 'Fail',
  timeoutSeconds: 10,
};
const write = (result: TestWrite['result'], ...webhooks: Webhook[]): Seen => ({
  writes: [{ verb: 'update', resource: 'leases', result, why: 'no', webhooks }],
});
const expired: Leader = { role: 'kube-scheduler', state: 'expired', holder: 'cp2', silentSeconds: 40 };
const steady: Leader = { role: 'kube-controller-manager', state: 'renewed', heldSeconds: 900 };
const frozen: Seen = { leaders: [expired] };
const silent = (node: string): Seen => ({
  silentKubelets: [{ node, silentSeconds: 90, isControlPlane: node.startsWith('cp') }],
});
const user = 'system:kube-scheduler';
const lostBinding: Seen = {
  checks: [
    {
      name: 'permissions',
      problems: [{ kind: 'permission', binding: user, user, denied: ['watch pods'], cause: 'binding-missing' }],
    },
  ],
};
const parked = { node: 'w2', silentSeconds: 90_000, isControlPlane: false, isCordoned: true };
const startedAgo = (seconds: number): Troubles => ({
  'kube-apiserver': { startedAt: new Date(now - seconds * 1000).toISOString() },
});

/** @param seen what cp1, cp2 and so on report. */
function cluster(seen: readonly Seen[], troubles: Troubles = {}) {
  const [first, ...others] = seen.map((each) => ({
    kubernetes: { writes: [], leaders: [], silentKubelets: [], ...each },
  }));
  return inspected([], { ofNodes: [{ ...first, controlPlane: controlPlaneOf(troubles) }, ...others] });
}

test("advises restarting the lease's holder, which the other nodes know only by its host name", () => {
  const seen = [{ leaders: [{ ...expired, holder: 'vm12' }] }, frozen];
  expect(JSON.stringify(found(cluster(seen), 'lease-expired').commands)).toContain('logs cp2 kube-scheduler');
});

test.each<[string, Seen[], Troubles, string[]]>([
  ['a deleted binding', [lostBinding, lostBinding], {}, ['warning role-binding-missing cp1,cp2']],
  ['a denied write', [write('denied')], {}, []],
  ['a webhook that one API server cannot reach', [{}, write('failed', webhook)], {}, ['critical webhook-down cp2']],
  [
    'an optional webhook that hangs',
    [write('slow', { ...webhook, failurePolicy: 'Ignore' })],
    {},
    ['warning webhook-slow cp1'],
  ],
  [
    'a webhook that blocks leases',
    [{ ...write('failed', webhook), ...frozen, ...silent('w1') }],
    {},
    ['critical webhook-down cp1'],
  ],
  ['a write that fails without a webhook', [write('failed')], {}, ['critical kubernetes-writes-fail cp1']],
  [
    'a scheduler that has lost its lease to a webhook',
    [write('failed', webhook)],
    { 'kube-scheduler': { state: 'exiting' } },
    ['critical webhook-down cp1'],
  ],
  ['an expired lease', [frozen, frozen], {}, ['warning lease-expired cp1,cp2']],
  [
    'a node whose clock is wrong',
    [{ ...frozen, ...silent('w1') }, { leaders: [{ ...expired, state: 'renewed' }] }],
    {},
    [],
  ],
  ['a scheduler without an election', [frozen, { leaders: [{ ...expired, state: 'no-election' }] }], {}, []],
  [
    'an API server that has just started',
    [{ ...frozen, ...silent('w1') }],
    startedAgo(10),
    ['info kubernetes-starting'],
  ],
  ['a lease that was renewed after the start', [frozen], startedAgo(50), ['warning lease-expired cp1']],
  [
    'a scheduler that keeps exiting',
    [frozen],
    { 'kube-scheduler': { state: 'exiting' } },
    ['warning component-down cp1'],
  ],
  ['a silent worker', [silent('w1')], {}, ['warning kubelet-silent w1']],
  ['a silent worker among many', [{ ...silent('w1'), reportingKubelets: 9 }], {}, ['info workers-offline w1']],
  ['a silent worker among few', [{ ...silent('w1'), reportingKubelets: 8 }], {}, ['warning kubelet-silent w1']],
  [
    'a silent control-plane node among many',
    [{ ...silent('cp1'), reportingKubelets: 99 }],
    {},
    ['warning kubelet-silent cp1'],
  ],
  [
    'a parked worker, just after a restart',
    [{ silentKubelets: [parked] }],
    startedAgo(10),
    ['info workers-offline w2'],
  ],
  [
    'a parked worker beside a broken one',
    [{ silentKubelets: [parked, { ...parked, node: 'w1', isCordoned: false }], reportingKubelets: 3 }],
    {},
    ['warning kubelet-silent w1', 'info workers-offline w2'],
  ],
  ['a kubelet that runs but is silent', [silent('cp1')], {}, ['warning kubelet-silent cp1']],
  ['a stopped kubelet', [silent('cp1')], { kubelet: { state: 'stopped' } }, ['warning component-down cp1']],
  ['leases that RBAC hides', [{ unchecked: '403' }], {}, ['info kubernetes-unchecked cp1']],
])('%s', (_, seen, troubles, rules) => {
  expect(rulesIn(cluster(seen, troubles))).toEqual(rules);
});

test('prints how to bypass a webhook and how to undo that, but offers no automatic fix', () => {
  const inspection = cluster([write('failed', webhook)]);
  const { advice, remedies } = withWeighedRemedies(found(inspection, 'webhook-down'), inspection);
  const patch = `kubectl patch mutatingwebhookconfiguration/policy -p '{"webhooks":[{"name":"a.example.com",`;
  expect(advice.flatMap(({ run }) => run ?? [])).toEqual([
    `${patch}"failurePolicy":"Ignore","timeoutSeconds":1}]}'`,
    `${patch}"failurePolicy":"Fail","timeoutSeconds":10}]}'`,
  ]);
  expect(remedies).toEqual([]);
});

test.each([
  ['scheduler.conf', 'certificate-expired'],
  ['controller-manager.conf', undefined],
] as const)("with an expired %s, the cause of the scheduler's silence is %s", (role, cause) => {
  const ofNodes = cluster([frozen]).nodes.map(({ kubernetes }) => ({ kubernetes }));
  const expired = inspected([{ controlPlane: [certificate(role, { notAfter: inDays(-1) })] }], { ofNodes });
  expect(found(expired, 'lease-expired').causedBy?.rule).toBe(cause);
});

test('a webhook that blocks exec is the only finding', () => {
  const refused = new Failure({ reason: 'exec-refused', what: 'no exec', why: 'failed calling webhook "a.b.c": EOF' });
  expect(rulesIn(inspected([refused, refused, refused]))).toEqual(['critical webhook-down']);
});

test('blames a policy that denies the renewals, instead of advising a restart', () => {
  const { evidence, commands } = found(cluster([{ ...frozen, ...write('denied') }]), 'lease-expired');
  expect(evidence).toContain('a dry-run renewal is denied: no');
  expect(commands.join()).not.toContain('kill');
});

test.each<[string, Seen, boolean]>([
  ['a healthy cluster', {}, false],
  ['a dead worker in a steady cluster', { ...silent('w1'), leaders: [steady] }, false],
  ['a standby that is about to take over', { leaders: [steady, { ...expired, silentSeconds: 17 }] }, true],
  ['an outage that may just have ended', frozen, true],
])('whether to wait for leases: %s', (_, seen, waits) => {
  expect(mayLeasesRecover(cluster([seen]))).toBe(waits);
});

describe('while kubeadm runs on cp3', () => {
  const kubeadm = { command: 'upgrade node', pid: 7, ageSeconds: 30 };
  const running = 'warning kubeadm-running cp3';
  const leaderless = { member: member(0, undefined, { leader: '0', readMs: undefined }) };

  test.each<[string, Change[], string[]]>([
    ['its own member may be down', [{}, {}, exits('', { kubeadm })], [running]],
    ['another member may not', [{}, exits(''), { kubeadm }], ['critical member-down cp2', running]],
    [
      'a quorum that a second fault has cost is reported',
      [leaderless, exits(''), exits('', { kubeadm })],
      ['critical quorum-lost cp2,cp3', running],
    ],
    [
      'it hides nothing after an hour',
      [{}, {}, exits('', { kubeadm: { ...kubeadm, ageSeconds: 3_600 } })],
      ['critical member-down cp3', running],
    ],
  ])('%s, and there is no remedy', (_, changes, rules) => {
    const inspection = inspected(changes);
    expect(rulesIn(inspection)).toEqual(rules);
    expect(
      diagnose(inspection).diagnosis.findings.flatMap((finding) => withWeighedRemedies(finding, inspection).remedies),
    ).toEqual([]);
  });
});

test.each([
  ['cp1', ['api-server-names cp1']],
  ['cp2', ['api-server-names cp2']],
  ['a-proxy', ['login-fails cp1']],
])('a login that rejects the names in the certificate of %s has the cause %j', (name, causes) => {
  const uncovered = { host: 'api.example.com', names: [name] };
  const problem = { kind: 'login', holder: 'kube-scheduler', file: '/a', trouble: 'rejected', why: '' } as const;
  const kubernetes = {
    writes: [],
    leaders: [expired],
    checks: [{ name: 'logins', problems: [{ ...problem, uncovered }] }],
  };
  const nodes = ['cp1', 'cp2'].map((each) => ({ controlPlane: [certificate('apiserver', { names: [each] })] }));
  const { findings } = diagnose(inspected(nodes, { ofNodes: [{ kubernetes }] })).diagnosis;
  const roots = findings.filter(({ causedBy }) => causedBy === undefined);
  expect(roots.map(({ rule, where }) => `${rule} ${where.join()}`)).toEqual(causes);
});

test("blames only the node that was dialed if all have a copy of one API server's certificate", () => {
  const uncovered = { host: '10.0.0.12', names: ['cp1'] };
  const problem = { kind: 'login', holder: 'kube-scheduler', file: '/a', trouble: 'rejected', why: '' } as const;
  const kubernetes = { writes: [], leaders: [], checks: [{ name: 'logins', problems: [{ ...problem, uncovered }] }] };
  const copied = { controlPlane: [certificate('apiserver', { names: ['cp1'] })] };
  const { findings } = diagnose(inspected([copied, copied, copied], { ofNodes: [{}, { kubernetes }] })).diagnosis;
  expect(findings.filter(({ rule }) => rule === 'api-server-names').map(({ where }) => where)).toEqual([['cp2']]);
});

test.each([
  [true, ['logins', 'permissions'], 'export KUBECONFIG'],
  [true, [], 'certs kubeconfig'],
  [false, ['logins', 'permissions'], 'certs kubeconfig'],
])('for a rejected kubeconfig (on a node: %s, passed: %j), the first step is %s', (isOnNode, passed, step) => {
  const kubernetes = { writes: [], leaders: [], checks: passed.map((name) => ({ name, problems: [] })) };
  const node = { kubernetes, controlPlane: { ...controlPlaneOf(), endpoint: { url: 'https://cp1:6443' } } };
  const failure = new Failure({ reason: 'api-certificate', what: 'another CA' });
  const ownKubeconfig = { trouble: 'unusable', files: ['/a'], failure, isOnNode } as const;
  const inspection = { ...inspected([], { ofNodes: [node, node, node] }), ownKubeconfig };
  expect(found(inspection, 'kubeconfig-unusable').commands[0]).toContain(step);
});

test.each([
  ['Authorization error: failed calling webhook "a.example.com": EOF', 'webhook-down'],
  ['Failed to update lease: failed calling webhook "a.example.com": EOF', undefined],
])('an unreachable kubelet that logs %j has the cause %s', (text, cause) => {
  const checks = [{ name: 'node', problems: [{ kind: 'node', trouble: 'unreachable', why: '' } as const] }];
  const kubernetes = { writes: [], leaders: [], checks, ...write('failed', webhook) };
  const evidence = [{ name: 'kubelet', tests: [], errors: [{ text, count: 9, withinMs: 9_000 }] }];
  expect(found(inspected([], { ofNodes: [{ kubernetes, evidence }] }), 'kubelet-unreachable').causedBy?.rule).toBe(
    cause,
  );
});

test.each([
  ['403 Forbidden (user=kube-apiserver-kubelet-client, verb=get, resource=nodes)', false],
  ['503 connection refused', true],
])("without the kubelet client's binding, the answer %j is a finding of its own: %s", (why, isOwn) => {
  const binding = 'kubeadm:apiserver-kubelet-client';
  const denial = { kind: 'permission' as const, binding, user: '', denied: [], cause: 'binding-missing' as const };
  const checks = [{ name: 'node', problems: [denial, { kind: 'node', trouble: 'unreachable', why } as const] }];
  const { findings } = diagnose(
    inspected([], { ofNodes: [{ kubernetes: { writes: [], leaders: [], checks } }] }),
  ).diagnosis;
  const advice = findings.flatMap(({ commands }) => commands).join();
  expect(advice).toContain(`create clusterrolebinding ${binding}`);
  expect(advice.includes('--kubelet-*')).toBe(isOwn);
});

test('a parked worker neither delays doctor nor fails the check of the kubelets', () => {
  const inspection = cluster([{ silentKubelets: [parked] }]);
  expect(mayLeasesRecover(inspection)).toBe(false);
  expect(diagnose(inspection).diagnosis.checks.find(({ name }) => name === 'kubelets')?.state).toBe('passed');
});
