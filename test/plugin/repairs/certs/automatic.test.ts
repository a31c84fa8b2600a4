import { expect, jest, test } from '@jest/globals';
import type { FactName } from '../../../../core/api/facts.ts';
import type { Component } from '../../../../core/base/protocol/control-plane.ts';
import type { CertificateReport } from '../../../../core/base/protocol/inspection.ts';
import type { Cluster, InspectedNode } from '../../../../plugin/cluster/cluster.ts';
import * as inspectModule from '../../../../plugin/cluster/inspect.ts';
import { assertClusterHealthy, isRenewalDue } from '../../../../plugin/repairs/certs/automatic.ts';
import {
  agentSilent,
  certificate,
  certificates,
  details,
  exits,
  inDays,
  inspected,
  now,
} from '../../diagnosis/inspections.ts';

type Facts = Partial<NonNullable<CertificateReport['facts']>>;
const valid = (from: number, until: number): Facts => ({ notBefore: inDays(from), notAfter: inDays(until) });
const changed = (role: CertificateReport['role'], context: Facts): CertificateReport => {
  const usual = certificate('etcd-peer');
  return { ...usual, role, facts: usual.facts && { ...usual.facts, subject: 'CN=ca', issuer: 'CN=ca', ...context } };
};

test.each<[string, CertificateReport['role'], Facts, Facts, boolean]>([
  ['is not due with 91 days left', 'etcd-peer', valid(-274, 91), {}, false],
  ['is due with 89 days left', 'etcd-peer', valid(-276, 89), {}, true],
  ['is not due for a new one-month certificate', 'etcd-peer', valid(-1, 29), {}, false],
  ['is due in the last week of a one-month certificate', 'etcd-peer', valid(-23, 7), {}, true],
  [
    'is not due for a certificate that expires together with its CA',
    'etcd-peer',
    valid(-276, 89),
    valid(-3000, 89),
    false,
  ],
  ["is not due if the CA's key is missing", 'etcd-peer', valid(-276, 89), { key: 'missing' }, false],
  ['is not due for a certificate from another CA', 'apiserver', { ...valid(-276, 89), issuer: 'CN=other' }, {}, false],
  [
    'is not due for a kubelet certificate, which the kubelet rotates itself',
    'kubelet-client',
    valid(-276, 89),
    {},
    false,
  ],
])('automatic renewal %s', (_, role, own, ca, isDue) => {
  const reports = [changed(role, own), changed('etcd-ca', { ...valid(-300, 3000), key: 'matches', ...ca })];
  expect(isRenewalDue(details(0, { certificates: reports }), now)).toBe(isDue);
});

test('automatic renewal is never due for certificates that are skipped because they share a key', () => {
  const ca = changed('kubernetes-ca', { ...valid(-300, 3000), key: 'matches' });
  const server = { ...changed('apiserver', valid(-276, 89)), file: '/pki/server.crt', keyFile: '/pki/shared.key' };
  const client = { ...server, role: 'apiserver-kubelet-client' as const, file: '/pki/client.crt' };
  const isDue = (...controlPlane: CertificateReport[]) => isRenewalDue(details(0, { controlPlane }), now);
  expect(isDue({ ...ca, keyFile: '/pki/ca.key' }, server)).toBe(true);
  expect(isDue({ ...ca, keyFile: '/pki/ca.key' }, server, client)).toBe(false);
});

const disk = { dataDir: '/var/lib/etcd', totalBytes: 100e9, freeBytes: 20e9, hasMember: true };
const pod = { file: '/m/etcd.yaml', namespace: 'kube-system', name: 'etcd', runsEtcd: true };

function withComponent(change: Partial<Component>) {
  const runsAs = { by: 'systemd', unit: 'etcd.service' } as const;
  const component: Component = {
    name: 'etcd',
    role: 'etcd',
    runsAs,
    state: 'working',
    flags: [],
    faults: [],
    ...change,
  };
  return inspected([], { ofNodes: [{ controlPlane: { components: [component], fullDisks: [] } }] });
}

test.each([
  ['healthy components', withComponent({})],
  ['a well-filled disk', inspected([{ disk }])],
  ['a clock that is a minute off', inspected([], { ofNodes: [{ clock: { aheadMs: 60_000, uncertaintyMs: 1 } }] })],
  [
    'notes in the manifest folder',
    inspected([{ manifests: { folder: '/m', pods: [pod], unreadable: ['notes.txt'] } }]),
  ],
])('automatic renewal proceeds on a cluster with %s', (_, inspection) => {
  expect(() => assertClusterHealthy(inspection)).not.toThrow();
});

test.each([
  ['a silent agent', inspected([{}, agentSilent]), 'cp2: its agent does not answer'],
  ['a member that is down', inspected([{}, {}, exits('crash')]), 'member cp3 does not serve'],
  ['a wrong clock', inspected([], { ofNodes: [{ clock: { aheadMs: -1e9, uncertaintyMs: 1 } }] }), 'clocks differ'],
  ['a nearly full disk', inspected([{ disk: { ...disk, freeBytes: 9e9 } }]), "cp1: etcd's disk is nearly full"],
  ['a moved data directory', inspected([{ disk: { ...disk, hasMember: false } }]), '/var/lib/etcd has no data'],
  [
    'a lost address',
    inspected([{ lostAddresses: { missing: ['10.0.0.11'], unused: [], isListenedOn: true } }]),
    'no longer has',
  ],
  [
    'a running upgrade',
    inspected([{ kubeadm: { command: 'upgrade apply', pid: 7, ageSeconds: 20 } }]),
    'kubeadm upgrade',
  ],
  [
    'a copied manifest',
    inspected([{ manifests: { folder: '/m', pods: [pod, { ...pod, file: '/m/old' }], unreadable: [] } }]),
    'two manifests',
  ],
  ['a stalling disk', withComponent({ slowSyncs: { count: 30, longestMs: 4000 } }), 'its disk is stalling etcd'],
  ['a stopped kubelet', withComponent({ role: 'kubelet', state: 'stopped' }), 'the kubelet is not healthy'],
  ['a deleted image', withComponent({ faults: [{ kind: 'image-missing', image: 'etcd' }] }), 'etcd is not healthy'],
  [
    'an unchecked control plane',
    inspected([], { ofNodes: [{ unread: { controlPlane: agentSilent } }] }),
    'could not be checked',
  ],
  [
    'unreadable objects',
    inspected([], { ofNodes: [{ unreadableObjects: { objects: [], count: 1, isComplete: true } }] }),
    'cannot read some objects',
  ],
  [
    'an expired certificate',
    inspected([{}, { certificates: certificates(changed('etcd-peer', valid(-366, -1))) }]),
    'is unusable',
  ],
])('automatic renewal refuses a cluster with %s', (_, inspection, why) => {
  expect(() => assertClusterHealthy(inspection)).toThrow(why);
});

test('in the last week, automatic renewal accepts a risk, but not a member that would stay down', () => {
  const urgent = { certificates: certificates(changed('etcd-peer', valid(-360, 5))) };
  expect(() => assertClusterHealthy(inspected([{ disk: { ...disk, freeBytes: 9e9 } }, urgent]))).not.toThrow();
  expect(() => assertClusterHealthy(inspected([{ disk: { ...disk, hasMember: false } }, urgent]))).toThrow('no data');
});

type WantedFacts = readonly FactName[] | ((node: InspectedNode) => readonly FactName[]);
const inspect = jest.fn<(connection: unknown, facts: WantedFacts, options: { tryWrite?: boolean }) => Cluster>();
/** Stops the renewal as soon as its checks have passed. */
const planRenew = jest.fn<(input: { readonly inspection: Cluster }) => never>(() => {
  throw new Error('planned');
});
jest.unstable_mockModule('../../../../plugin/cluster/inspect.ts', () => ({ ...inspectModule, inspect }));
jest.unstable_mockModule('../../../../plugin/repairs/certs/plan-renew.ts', () => ({ planRenew }));
const { proposeRenew } = await import('../../../../plugin/repairs/certs/renew.ts');

/** Starts the automatic renewal of cp1. The inspection returns only those `facts` that the renewal requests. */
function renew(daysLeft: number, facts: Partial<InspectedNode>): Promise<string> {
  const ca = changed('etcd-ca', { ...valid(-300, 3000), key: 'matches' });
  const cp1 = { certificates: [ca, changed('etcd-peer', valid(-300, daysLeft))], sharedKeys: [{} as never] };
  inspect.mockImplementation((_, wanted, { tryWrite }) => {
    const names: readonly string[] = typeof wanted === 'function' ? wanted({ name: 'cp1' } as never) : wanted;
    const found = Object.entries(facts).filter(([name]) => names.includes(name) && (name !== 'data' || tryWrite));
    return inspected([cp1], { ofNodes: [Object.fromEntries(found)] });
  });
  const open = () => Promise.resolve({ cluster: { name: 'prod' }, nodes: [] });
  const sources = { open, progress: { wait: () => undefined }, signal: new AbortController().signal };
  return proposeRenew({ automatic: true, only: 'cp1', all: true }, sources as never).then(
    (outcome) => (outcome.is === 'refusal' ? `refused: ${outcome.failure.why}` : String(outcome.lines)),
    String,
  );
}

test.each<[what: string, daysLeft: number, facts: Partial<InspectedNode>, outcome: RegExp]>([
  ['no certificate is due', 200, {}, /^No certificate on cp1 is due/],
  [
    'a test write fails',
    30,
    { data: { writes: 'dropped', setAside: [], peers: [], listenPeerUrls: [] } },
    /^refused: .*test write/,
  ],
  [
    'objects are unreadable',
    30,
    { unreadableObjects: { objects: [], count: 1, isComplete: true } },
    /^refused: .*cannot read some objects/,
  ],
])('automatic renewal makes no plan if %s', async (_, daysLeft, facts, outcome) => {
  expect(await renew(daysLeft, facts)).toMatch(outcome);
});

test('automatic renewal plans on a healthy cluster, but without the keys that it could copy between nodes', async () => {
  expect(await renew(30, {})).toBe('Error: planned');
  expect(planRenew.mock.lastCall?.[0].inspection.nodes[0]?.details?.sharedKeys).toEqual([]);
});
