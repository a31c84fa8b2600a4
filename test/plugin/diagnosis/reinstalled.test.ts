/** Tests what doctor does about etcd machines that were reinstalled. */
import { expect, test } from '@jest/globals';
import { emptyRegistry, fencesOfReplacedNode, type FormerMemberRecord } from '../../../core/cluster/access/register.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import type { InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { reportRemedy } from '../../../plugin/diagnosis/remedy.ts';
import { nodeStateOf } from '../repairs/restore/facts.ts';
import { diagnose } from './checked.ts';
import { agentSilent, type Change, details, inDays, inspected, listed, member } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

const names = ['member-1', 'member-2', 'member-3'];
const noControlPlane = { apiServer: undefined, manifests: undefined };

/** A machine that runs only etcd, under systemd. Its member isn't named after it. */
function running(at: number, members = names, status: Parameters<typeof member>[2] = {}): Partial<NodeDetails> {
  const { etcd } = details(at);
  const unit = { host: 'systemd', source: '/etc/systemd/system/etcd.service', name: names[at] ?? '' } as const;
  return { ...noControlPlane, etcd: etcd && { ...etcd, ...unit }, member: member(at, members, status) };
}

const position = { commitIndex: 100, appliedIndex: 100, lastEntry: { term: 7, index: 100 }, revision: 90 };
const raft = { ...position, clusterId: 'c0ffee', memberId: 'a001', source: 'live' } as const;
const survivor: Change = {
  ...running(0, names, { leader: '0', readMs: undefined }),
  state: { node: 'cp1', etcd: details(0).etcd, members: listed(names), raft, workloads: [], obstacles: [] },
};

const unrecognized: Partial<NodeDetails> = {
  ...noControlPlane,
  etcd: undefined,
  member: undefined,
  process: undefined,
  disk: undefined,
  certificates: [],
  noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd on this node' },
};
const bare = (at: number, address = `10.0.0.${11 + at}`): Partial<NodeDetails> => ({
  ...unrecognized,
  bare: { addresses: ['10.0.2.15', address] },
});

/** Each machine is known only by its SSH name, unless `more` says otherwise. */
function diagnosisOf(changes: readonly Change[], more: readonly Partial<InspectedNode>[] = []) {
  const ofNodes = changes.map((_, at) => ({ addresses: [], sshDestination: `ssh-${at + 1}`, ...more[at] }));
  const cluster = inspected(changes, { ofNodes });
  const { findings } = diagnose(cluster).diagnosis;
  const remedies = findings
    .flatMap((finding) => withWeighedRemedies(finding, cluster).remedies ?? [])
    .map(reportRemedy);
  return {
    quorum: cluster.quorum,
    remedies: remedies.map(({ args, loses }) => `${args.join(' ')}${loses === undefined ? '' : ' (loses)'}`),
    advice: findings.flatMap(({ commands }) => commands).join('\n'),
  };
}

test.each<[string, Change[], string, string[]]>([
  ['recovers if two are bare', [survivor, bare(1), bare(2)], 'lost', ['recover (loses)']],
  ['waits if one is bare and one is silent', [survivor, bare(1), agentSilent], 'lost', []],
  ['waits if both are silent', [survivor, agentSilent, agentSilent], 'unseen', []],
  ['waits if both may run an etcd that we cannot find', [survivor, unrecognized, unrecognized], 'unseen', []],
])('with one member left, doctor %s', (_, changes, quorum, remedies) => {
  expect(diagnosisOf(changes)).toMatchObject({ quorum, remedies });
});

test("bare machines at other addresses don't prove that the old ones are gone", () => {
  const known = [{}, { addresses: ['10.0.0.12'] }, { addresses: ['10.0.0.13'] }];
  const elsewhere = [bare(1, '10.9.0.2'), bare(2, '10.9.0.3')];
  expect(diagnosisOf([survivor, ...elsewhere], known)).toMatchObject({ quorum: 'unseen', remedies: [] });
  expect(diagnosisOf([running(0), running(1), bare(2, '10.9.0.3')], known).remedies).toEqual([]);
});

test('a bare machine whose member is listed is replaced, without advice about kubeadm', () => {
  const { remedies, advice } = diagnosisOf([running(0), running(1), bare(2)]);
  expect(remedies).toEqual(['member replace cp3 --ssh ssh-3']);
  expect(advice).not.toContain('kubeadm');
});

test("a bare machine that isn't in --ssh is only advised", () => {
  const { remedies, advice } = diagnosisOf([running(0), running(1), bare(2)], [{}, {}, { sshDestination: undefined }]);
  expect(remedies).toEqual([]);
  expect(advice).toContain('member replace cp3 --ssh');
});

test.each<[string, Pick<FormerMemberRecord, 'operation' | 'isExpectedBack'>, string[]]>([
  ['comes back after a recovery', { operation: 'v-2345' }, ['member replace cp2 --ssh ssh-2']],
  ['comes back after a restore', { operation: 'r-2345' }, ['member replace cp2 --ssh ssh-2']],
  [
    'comes back if --fix removed its member',
    { operation: 'm-2345', isExpectedBack: true },
    ['member replace cp2 --ssh ssh-2'],
  ],
  ['stays out if the user removed its member', { operation: 'm-2345' }, []],
  ['stays out if another node has taken its place', { operation: 'p-2345' }, []],
])('a bare machine without a member %s', (_, removal, expected) => {
  const formerMembers = [
    { ...listed(names)[1], node: 'cp2', name: 'member-2', peerUrls: [], ...removal, at: inDays(0) },
  ];
  const access = { node: 'cp1', listening: true, register: { ...emptyRegistry, formerMembers } };
  const changes = [running(0, ['member-1']), bare(1), bare(2)];
  expect(diagnosisOf(changes, [{ access }]).remedies).toEqual(expected);
});

test('a bare machine whose member the user removed is still told how to come back', () => {
  const formerMembers = [{ node: 'cp2', name: 'member-2', peerUrls: [], operation: 'm-2345', at: inDays(0) }];
  const access = { node: 'cp1', listening: true, register: { ...emptyRegistry, formerMembers } };
  expect(diagnosisOf([running(0, ['member-1']), bare(1)], [{ access }]).advice).toContain('member replace cp2 --ssh');
});

test('a bare machine comes back if only its fence shows that it had a member', () => {
  const fence = { node: 'cp2', operation: 'r-2345', at: inDays(0), by: 'anna' };
  const fences = fencesOfReplacedNode({ fences: [fence] }, 'cp2', new Date());
  const access = { node: 'cp1', listening: true, register: { ...emptyRegistry, fences } };
  const { remedies } = diagnosisOf([running(0, ['member-1']), bare(1), bare(2)], [{ access }]);
  expect(remedies).toEqual(['member replace cp2 --ssh ssh-2']);
});

test('an empty machine that an agent of 0.4.0 keeps fenced has a remedy, for which --fix upgrades the agents', () => {
  const { remedies } = diagnosisOf([running(0, ['member-1']), { ...bare(1), fencedBy: 'v-2345' }, bare(2)]);
  expect(remedies.join()).toContain('member rejoin cp2');
});

test('a fenced kubeadm node that has kept only its data is told to set the data aside', () => {
  const state = { workloads: [], obstacles: [] };
  const { etcd, apiServer } = nodeStateOf('cp1');
  const kubeadmNode = { member: member(0, ['cp1']), state: { ...state, node: 'cp1', etcd, apiServer } };
  const { noEtcd } = unrecognized;
  const reinstalled = { ...unrecognized, fencedBy: 'v-2345', state: { ...state, node: 'cp2', noEtcd } };
  expect(diagnosisOf([kubeadmNode, reinstalled]).advice).toMatch(/kept only its data.*mv \/var\/lib\/etcd\/member/s);
});
