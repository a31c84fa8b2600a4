/** Tests that advice fits the cluster: it waits for causes and machines, and the last screen says what is so. */
import { describe, expect, test } from '@jest/globals';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { renderDiagnosis, wrapReport } from '../../../plugin/commands/doctor/view.ts';
import { adaptAdviceToCluster } from '../../../plugin/diagnosis/adapt-advice.ts';
import { withoutEndedLoops } from '../../../plugin/diagnosis/examine.ts';
import { withAdvice } from '../../../plugin/diagnosis/finding.ts';
import { describeEnding } from '../../../plugin/diagnosis/fix/ending.ts';
import type { AttemptedRemedy } from '../../../plugin/diagnosis/fix/fix.ts';
import { controlPlaneOf, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { agentSilent, details, exits, found, inDays, inspected, listed, member, rulesIn } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

const report = (cluster: Cluster) => String(renderDiagnosis(diagnose(cluster).diagnosis, { format: 'table' }));
const remediesIn = (cluster: Cluster) =>
  diagnose(cluster).diagnosis.findings.flatMap((finding) => withWeighedRemedies(finding, cluster).remedies ?? []);

describe('with /var/lib/kubelet emptied', () => {
  const file = '/var/lib/kubelet/pki/kubelet-client-current.pem';
  const problem = { reason: 'host-file-missing', what: `${file} is missing` } as const;
  const clusterWith = (kubelet: Troubles['kubelet'] = {}) =>
    inspected([{ controlPlane: [{ role: 'kubelet-client', file, problem }] }], {
      ofNodes: [{ controlPlane: controlPlaneOf({ kubelet }) }],
    });
  const lacking = (path: string) => ({
    state: 'exiting' as const,
    faults: [{ kind: 'file-missing' as const, file: path, flag: 'config' }],
  });

  test("the kubelet's configuration comes first, and no certificate is renewed", () => {
    const cluster = clusterWith(lacking('/var/lib/kubelet/config.yaml'));
    expect(rulesIn(cluster).slice(0, 2)).toEqual(['critical component-down cp1', 'critical certificate-missing cp1']);
    expect(remediesIn(cluster)).toEqual([]);
    expect(found(cluster, 'certificate-missing').commands.join()).not.toContain('certs renew');
  });

  test.each([
    ['works', {}],
    ['lacks only that certificate', lacking(file)],
    ['exits for an unknown reason', { state: 'exiting' as const }],
  ])('the certificate is renewed if the kubelet %s', (_, kubelet) => {
    expect(remediesIn(clusterWith(kubelet)).map(({ kind }) => kind)).toContain('renew');
  });
});

test('an etcd that is starting has not lost its quorum, and needs no repair', () => {
  const controlPlane = controlPlaneOf({ etcd: { state: 'starting' } });
  const starting = exits('', { process: { state: 'running' } });
  const cluster = inspected([starting, starting, starting], { ofNodes: [0, 1, 2].map(() => ({ controlPlane })) });
  expect(report(cluster)).not.toMatch(/quorum is lost|--fix/);
  expect(remediesIn(cluster)).toEqual([]);
});

test('a step waits for a machine that is down, but not for one that has lost only its agent', () => {
  const commands = [
    { on: 'cp3', run: 'df' },
    { args: ['logs', 'cp3'] },
    { args: ['snapshot', 'save', '--node', 'cp1'] },
  ];
  const finding = { severity: 'warning', rule: 'slow-disk', what: '', where: [], evidence: [], commands } as const;
  const conditionsIn = (cluster: Cluster) =>
    adaptAdviceToCluster([finding], cluster)[0]?.advice.map(({ when }) => when);
  const down = inspected([{}, {}, agentSilent]);
  expect(conditionsIn(down)).toEqual(['once you can reach cp3', 'once you can reach cp3', undefined]);
  const withEtcd = down.members.map((each) => ({ ...each, status: member(0).status }));
  expect(conditionsIn({ ...down, members: withEtcd })).toEqual([undefined, undefined, undefined]);
});

test.each([
  ['a dead node', 'https://10.0.0.13:6443', [{}, {}, agentSilent], 'it names cp3, which does not answer'],
  ["a node's old address", 'https://10.0.0.99:6443', [], 'no API server has the address 10.0.0.99'],
  ['a tunnel', 'https://127.0.0.1:6443', [], 'the cause is unknown'],
])('a kubeconfig that names %s', (_, server, changes, text) => {
  const url = 'https://10.0.0.11:6443';
  const cluster = inspected(changes, {
    ofNodes: [{ controlPlane: controlPlaneOf({}, { endpoint: { url } }) }],
    ownKubeconfig: { trouble: 'silent', server, why: 'no route', cluster: 'c', file: undefined, workingServer: url },
  });
  expect(report(cluster)).toContain(text);
  expect(report(cluster).includes('the cause is unknown')).toBe(text === 'the cause is unknown');
});

test.each([
  ['a control-plane node', {}, true],
  ['a machine of an external etcd', { noEtcd: { reason: 'etcd-external', what: '' } as const }, false],
])('a dead machine without a member may be reinstalled or retired: %s', (_, fourth, hasNodeObject) => {
  const names = ['cp1', 'cp2'];
  const former = { ...listed(names)[0], node: 'cp3', name: 'cp3', peerUrls: [], operation: 'v-2345', at: inDays(0) };
  const access = { node: 'cp1', listening: true, register: { ...emptyRegistry, formerMembers: [former] } };
  const changes = [
    { member: member(0, names) },
    { member: member(1, names) },
    agentSilent,
    { ...fourth, member: undefined },
  ];
  const advice = found(inspected(changes, { ofNodes: [{ access }] }), 'agent-silent').commands.join('\n');
  expect(advice).toContain('if it was reinstalled: kubectl etcd doctor --fix --ssh');
  expect(advice.includes('kubectl delete node cp3')).toBe(hasNodeObject);
});

describe('the closing check', () => {
  const restartLoop = { restarts: 3, endedBy: 'itself', livedMs: 60_000 } as const;
  const looping = (startedAt: string) =>
    inspected([], { ofNodes: [{ controlPlane: controlPlaneOf({ 'kube-apiserver': { startedAt, restartLoop } }) }] });
  const hasLoop = (cluster: Cluster) => rulesIn(cluster).join().includes('component-unstable');

  test('ignores the exits during an outage that has ended, but not a later one', () => {
    const afterOutage = withoutEndedLoops(looping('1'), inspected([exits('x'), exits('x'), exits('x')]));
    expect(hasLoop(afterOutage)).toBe(false);
    expect(hasLoop(withoutEndedLoops(looping('1'), afterOutage))).toBe(false);
    expect(hasLoop(withoutEndedLoops(looping('2'), afterOutage))).toBe(true);
  });

  test('reports exits if there was no outage', () => {
    expect(hasLoop(withoutEndedLoops(looping('1'), looping('1')))).toBe(true);
  });
});

const start = { kind: 'start', node: 'cp1' } as const;
const volatile = { setAside: [], listenPeerUrls: [], peers: [], volatile: { folder: '/tmp', isInMemory: true } };
test.each<[string, Cluster, AttemptedRemedy[], RegExp]>([
  ['a cure', inspected(), [start], /^Made 1 repair \| {2}\| $/],
  [
    'a dead machine',
    inspected([{}, {}, agentSilent]),
    [start, start],
    /^Made 2 repairs \| cp3 does not answer \| once cp3 is back or reinstalled: kubectl etcd doctor --fix --ssh/,
  ],
  [
    'a critical problem of a cluster that has all its members',
    inspected([], { ofNodes: [{ data: volatile }] }),
    [{ ...start, failure: 'no' }],
    /^--fix has repaired nothing \(1 attempt failed\) \| a reboot of cp1 erases.* \| kubectl etcd snapshot save/,
  ],
])('the ending after %s', (_, inspection, attempts, pattern) => {
  const { findings } = diagnose(inspection).diagnosis;
  const { done, wholeness, next = '' } = describeEnding({ inspection, findings }, attempts, { route: 'api-server' });
  expect([done, wholeness.gaps.join(), next].join(' | ')).toMatch(pattern);
});

test('a narrow terminal gets whole words and whole commands', () => {
  const { etcd } = details(0);
  const data = { ...volatile, own: { folder: `${etcd?.dataDir}/member`, removed: [], newestRevision: 900 } };
  const cluster = inspected([], { ofNodes: [{ data }] });
  const text = report(cluster);
  const wrapped = wrapReport(text, diagnose(cluster).diagnosis.findings, 50);
  expect(wrapped.split(/\s+/)).toEqual(text.split(/\s+/));
  expect(wrapped.split('\n').filter(({ length }) => length > 50)).toEqual([expect.stringMatching(/mkdir .*; }\)$/)]);
});

test("a cluster isn't whole while an API server's clients reject its certificate", () => {
  const what = "the API server's certificate on cp2 lacks its address";
  const finding = { severity: 'warning', rule: 'api-server-names', what, where: ['cp2'], evidence: [] } as const;
  const result = { inspection: inspected(), findings: [{ ...finding, commands: [], advice: [] }] };
  expect(describeEnding(result, [], { route: 'api-server' }).wholeness.gaps).toEqual([what]);
});

test('after a repair, a long report has steps only for the first problem and the critical ones', () => {
  const { diagnosis } = diagnose(inspected());
  const findings = (['critical', 'critical', 'warning'] as const).map((severity, at) => {
    const evidence = Array.from({ length: 8 }, (_, line) => `fact ${line}`);
    const finding = { severity, rule: 'endpoint-down', what: `problem ${at}`, where: [], evidence } as const;
    return withAdvice({ ...finding, commands: [] }, [`step ${at}`]);
  });
  const shown = (ran: AttemptedRemedy[]) =>
    String(renderDiagnosis({ ...diagnosis, critical: 2, findings, ran }, { format: 'table' })).match(
      /(problem|step) \d/g,
    );
  expect(shown([{ kind: 'defrag' }])).toEqual(['problem 0', 'step 0', 'problem 1', 'step 1', 'problem 2']);
  expect(shown([])).toContain('step 2');
});
