import { expect, test } from '@jest/globals';
import type { ComponentEvidence, DependencyTest } from '../../../core/base/protocol/evidence.ts';
import { type InspectedNode, reachableNodes } from '../../../plugin/cluster/cluster.ts';
import { traceCauses } from '../../../plugin/diagnosis/causes.ts';
import { causeOutsideData } from '../../../plugin/diagnosis/evidence.ts';
import { mayLeasesRecover } from '../../../plugin/diagnosis/rules/kubernetes/leases.ts';
import { controlPlaneOf, edited, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { copy, inspectionOf, node } from '../repairs/nodes-with-data.ts';
import { type Change, exits, found, inspected, listed, rulesIn } from './inspections.ts';

const server: DependencyTest = {
  kind: 'server',
  target: 'https://api:6443',
  setting: 'server',
  file: '/k.conf',
  result: 'passed',
  isNeeded: true,
};
const clusterWith = (troubles: Troubles, seen: Partial<ComponentEvidence>, change?: Change) =>
  inspected([change], {
    ofNodes: [
      {
        controlPlane: controlPlaneOf(troubles),
        evidence: Object.keys(troubles).map((name) => ({ name, errors: [], tests: [], ...seen })),
      },
    ],
  });

test.each([
  ['unresolved', 'does not resolve', 'getent hosts api'],
  ['refused', 'refuses connections', 'should listen at api:6443'],
  ['no-answer', 'cannot be reached', 'firewalls'],
  ['tls', 'TLS with', 'the CA'],
  ['proxy', 'to a proxy', 'add api to NO_PROXY'],
] as const)('puts the cause first, and offers no restart: %s', (result, cause, step) => {
  const cluster = clusterWith(
    { 'kube-scheduler': { state: 'exiting', error: 'timed out' } },
    { tests: [{ ...server, result }] },
  );
  const { evidence, commands, remedies } = found(cluster, 'component-down');
  expect([evidence[0], commands[0], remedies]).toEqual([
    expect.stringContaining(cause),
    expect.stringContaining(step),
    [],
  ]);
});

test('does not blame the API server for a kubelet that is down', () => {
  const cluster = clusterWith({ kubelet: { state: 'exiting' } }, { tests: [{ ...server, result: 'refused' }] });
  expect(found(cluster, 'component-down')).toMatchObject({ evidence: [], remedies: [{ kind: 'config-repair' }] });
});

test('without a proof, gives the last error and what was ruled out', () => {
  const errors = [{ text: 'something new', count: 7, withinMs: 30_000 }];
  const cluster = clusterWith({ 'kube-scheduler': { state: 'unready' } }, { errors, tests: [server] });
  const { proof, lastError, ruledOut } = found(cluster, 'component-down');
  expect({ proof, lastError, ruledOut }).toEqual({
    lastError: [expect.stringContaining('logged 7 times in 30s: something new')],
    ruledOut: [expect.stringMatching(/the kubelet, certificates, etcd$/), 'https://api:6443 accepts connections'],
  });
});

test('a taken port is the only step, whatever was edited', () => {
  const taken = { ...server, kind: 'listener', target: '127.0.0.1:10259', result: 'taken', why: 'openssl' } as const;
  const error = 'listen tcp 127.0.0.1:10259: bind: address already in use';
  const cluster = clusterWith({ 'kube-scheduler': { state: 'exiting', error, earlier: edited } }, { tests: [taken] });
  expect(found(cluster, 'component-down')).toMatchObject({
    proof: { by: 'check' },
    commands: [expect.stringContaining('stop the other program'), expect.stringContaining('doctor --fix')],
    remedies: [],
    observations: expect.arrayContaining(['+ --mistake']),
  });
});

test("a pod without a sandbox has a cause outside etcd's data, and no remedy", () => {
  const cluster = clusterWith(
    { etcd: { state: 'stopped', error: 'CreatePodSandboxError: no runc' } },
    {},
    exits('killed'),
  );
  expect(found(cluster, 'component-down').remedies).toEqual([]);
  expect(reachableNodes(cluster).map((node) => causeOutsideData(node, cluster))).toEqual([
    expect.stringContaining('sandbox'),
    undefined,
    undefined,
  ]);
});

test('names the members that exit before one that runs and waits', () => {
  const controlPlane = controlPlaneOf({ etcd: { slowSyncs: { count: 9, longestMs: 2_500 } } });
  const cluster = inspected([{ member: undefined }, exits('killed'), exits('killed')], { ofNodes: [{ controlPlane }] });
  const lines = found(cluster, 'quorum-lost').evidence.filter((line) => /^cp\d: etcd (?:exits|is running)/.test(line));
  expect(lines.map((line) => line.slice(0, 3))).toEqual(['cp2', 'cp3', 'cp1']);
});

test.each([
  [1, undefined],
  [2, 'slow-disk'],
])('blames slow disks for an API server only if every quorum has one: %i of 3', (count, cause) => {
  const controlPlane = controlPlaneOf({
    etcd: { slowSyncs: { count: 9, longestMs: 2_500 } },
    'kube-apiserver': { state: 'unready' },
  });
  const cluster = inspected([], { ofNodes: Array.from({ length: count }, () => ({ controlPlane })) });
  expect(found(cluster, 'slow-disk').evidence[0]).toContain('9 slow fsyncs');
  expect(found(cluster, 'api-server-not-ready').causedBy?.rule).toBe(cause);
});

test('blames DNS on the calling node, not a firewall, for peer names that do not resolve', () => {
  const peers = listed(['cp1', 'cp2', 'cp3']).flatMap(({ peerUrls }) =>
    peerUrls.map((url) => ({ url, result: 'unreachable', why: 'getaddrinfo EAI_AGAIN cp' }) as const),
  );
  const nodes = [0, 1, 2].map((at) => node(at, 'leaderless', copy(at, { 2: 9 })));
  const cluster = inspectionOf(nodes.map((node) => ({ ...node, data: { ...node.data, peers } })));
  expect(found(cluster, 'peers-unreachable').commands.join()).toMatch(/^(?!.*firewall).*DNS/s);
  expect(found(cluster, 'no-leader').causedBy?.rule).toBe('peers-unreachable');
});

test('advises opening the firewall only on the node whose links all fail', () => {
  const urls = listed(['cp1', 'cp2', 'cp3']).flatMap(({ peerUrls }) => peerUrls);
  const nodes = [0, 1, 2].map((from) => {
    const peers = urls
      .filter((_, to) => (from === 2) !== (to === 2))
      .map((url) => ({ url, result: 'unreachable' }) as const);
    const state = node(from, 'leaderless', copy(from, { 2: 9 }));
    return { ...state, data: { ...state.data, peers } };
  });
  expect(found(inspectionOf(nodes), 'peers-unreachable').commands).toEqual([
    expect.stringMatching(/^on cp3: open TCP/),
  ]);
});

test.each([
  ['passed', 'info kubernetes-starting'],
  ['proxy', 'warning lease-expired cp1'],
] as const)('gives a scheduler time to start only if its server can be reached: %s', (result, expected) => {
  const own: Partial<InspectedNode> = {
    controlPlane: controlPlaneOf({ 'kube-scheduler': { state: 'starting' } }),
    kubernetes: { writes: [], leaders: [{ role: 'kube-scheduler', state: 'expired' }] },
    evidence: [{ name: 'kube-scheduler', errors: [], tests: [{ ...server, result }] }],
  };
  const cluster = inspected([], { ofNodes: [own] });
  expect(rulesIn(cluster)).toContain(expected);
  expect(mayLeasesRecover(cluster)).toBe(false);
});

test("advises checking DNS first if the cluster's address does not resolve", () => {
  const controlPlane = controlPlaneOf({}, { endpoint: { url: 'https://api:8443', why: 'getaddrinfo ENOTFOUND api' } });
  const cluster = inspected([], { ofNodes: [{ controlPlane }, { controlPlane }, { controlPlane }] });
  expect(found(cluster, 'endpoint-down').commands[0]).toContain('getent hosts api');
});

const state: DependencyTest = { ...server, kind: 'state', target: '/k/state', result: 'unusable' };
const cgroupMismatch = { kubelet: 'cgroupfs', runtime: 'systemd', runtimeName: 'containerd' } as const;
const panics = { state: 'exiting', error: 'invalid page', wouldFailAgain: true } as const;
test.each<[string, Troubles, DependencyTest[], RegExp]>([
  [
    'a known cause',
    { etcd: { state: 'stopped', error: 'no sandbox', cgroupMismatch } },
    [],
    /^(?!.*fix the cause).*SystemdCgroup = false/s,
  ],
  [
    "a kubelet's file that the sandbox's error names",
    { etcd: { state: 'stopped', error: 'no sandbox: open /run/resolv.conf: no such file' }, kubelet: {} },
    [
      {
        kind: 'file',
        target: '/run/resolv.conf',
        setting: 'resolvConf',
        file: '/k.yaml',
        result: 'missing',
        isNeeded: false,
      },
    ],
    /^on cp1: put \/run\/resolv.conf back, or correct resolvConf in \/k.yaml/,
  ],
  ['an unknown cause', { runtime: panics }, [], /if a setting is to blame/],
  ['a damaged database', { runtime: panics }, [{ ...state, folder: '/c' }], /^if the node can pull.*mv \/c\/io/s],
  ['a rejected checkpoint', { kubelet: panics }, [state], /mv \S+ \/k\/state /],
  [
    'an unparsable manifest',
    {
      'kube-scheduler': {
        state: 'stopped',
        source: '/s.yaml',
        faults: [{ kind: 'file-invalid', file: '/s.yaml', why: 'line 1' }],
      },
    },
    [],
    /kubeadm init phase control-plane scheduler/,
  ],
])('has steps for %s', (_, troubles, tests, steps) => {
  expect(found(clusterWith(troubles, { tests }), 'component-down').commands.join('\n')).toMatch(steps);
});

test('names a proven cause before the sandbox error that follows from it', () => {
  const cluster = clusterWith({ etcd: { state: 'stopped', error: 'no sandbox', cgroupMismatch } }, {});
  const { evidence } = found(cluster, 'component-down');
  expect(evidence[0]).toContain('the kubelet uses the cgroupfs cgroup driver, but containerd uses systemd');
  expect(evidence).toContain("the kubelet cannot create the pod's sandbox");
});

test("gets the kubelet's lost configuration back, instead of blaming the flag that names it", () => {
  const file = '/var/lib/kubelet/config.yaml';
  const own: Partial<InspectedNode> = {
    controlPlane: controlPlaneOf({ kubelet: { ...panics, faults: [{ kind: 'file-missing', file, flag: 'config' }] } }),
    configuration: {
      files: [
        {
          path: '/k.service',
          components: ['kubelet'],
          changedAt: '2100-01-01T00:00:00Z',
          comparisons: [],
          settings: [['--config', file]],
        },
      ],
    },
  };
  expect(found(inspected([], { ofNodes: [own] }), 'component-down').commands.slice(0, 2)).toEqual([
    expect.stringContaining(`put ${file} back`),
    expect.stringContaining('copy the file from another node'),
  ]);
});

test('an API server that distrusts etcd cannot start, for that one cause', () => {
  const cluster = clusterWith(
    { 'kube-apiserver': { state: 'starting' } },
    { tests: [{ ...server, setting: '--etcd-servers', result: 'tls' }] },
  );
  const effect = found(cluster, 'component-starting');
  const rule = 'api-server-distrusts';
  expect(effect.what).toContain('cannot start');
  expect(traceCauses([effect, { ...effect, rule, severity: 'critical' }], cluster)[0]?.causedBy?.rule).toBe(rule);
});
