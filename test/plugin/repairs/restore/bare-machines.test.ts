/** Tests restores and recoveries while some machines have no etcd. */
import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import { planRecover } from '../../../../plugin/repairs/recover/plan-recover.ts';
import { checkRecoverable } from '../../../../plugin/repairs/recover/refusals.ts';
import { selectNodes } from '../../../../plugin/repairs/restore/node-selection.ts';
import { requireRestorableNodes } from '../../../../plugin/repairs/restore/refusals.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { known, leftOver, raftOf } from '../recover/facts.ts';
import { nodeStateOf, prod, snapshotWith } from './facts.ts';

const withoutEtcd = (node: string, more: Partial<NodeState> = {}): NodeState => ({
  node,
  noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd on this node' },
  workloads: [],
  obstacles: [],
  ...more,
});
const members = known.map(({ name, addresses }, at) => ({
  id: `a00${at + 1}`,
  name,
  peerUrls: [`https://${addresses[0]}:2380`],
}));
const survivor = leftOver('cp1', raftOf('cp1', '5000/7.5000'), { members });
const bare = (node: string, address = `10.0.0.${node.slice(2)}`) =>
  withoutEtcd(node, { bare: { addresses: [address] } });
const recovery = (...others: NodeState[]) =>
  checkRecoverable(
    { from: undefined, dead: [] },
    clusterWith({ nodes: known, nodeStates: [survivor, ...others], unreachableNodes: new Map() }),
  );

test('a recovery needs no --dead for bare machines, and watches their old members instead of fencing them', () => {
  const plan = planRecover({
    ...recovery(bare('cp2'), bare('cp3')),
    id: 'v-2345',
    now: new Date(),
    by: 'a',
    cluster: prod,
  });
  const [fence] = allSteps(plan).flatMap(({ does }) => (does.kind === 'fence' ? does : []));
  expect(fence).toMatchObject({ nodes: [], watch: [{ node: 'cp2' }, { node: 'cp3' }] });
  expect(plan.leftOut).toBeUndefined();
  expect(String(plan.aftermath?.[0]?.next)).toMatch(/doctor --fix --ssh \S+@10\.0\.0\.1,\S+@10\.0\.0\.2$/);
});

test.each([
  ['may run an etcd that we cannot find', [withoutEtcd('cp2'), withoutEtcd('cp3')]],
  ['are bare, but at other addresses', [bare('cp2', '10.9.0.2'), bare('cp3', '10.9.0.3')]],
])('a recovery is refused if two of three machines %s', (_, others) => {
  expect(() => recovery(...others)).toThrow(expect.objectContaining({ reason: 'left-out-quorum' }));
});

test('a bare machine may only share its name with a member that has a DNS name, so that member must stay silent', () => {
  const namedMembers = members.map((member) => ({ ...member, peerUrls: [`https://${member.name}.example:2380`] }));
  const nodeStates = [{ ...survivor, members: namedMembers }, bare('cp2', '10.9.0.2'), bare('cp3', '10.9.0.3')];
  const { presumedDead } = selectNodes({ nodes: undefined, dead: [] }, { knownNodes: known, nodeStates });
  expect(presumedDead).toEqual([
    { node: 'the old cp2', urls: ['https://cp2.example:2380'] },
    { node: 'the old cp3', urls: ['https://cp3.example:2380'] },
  ]);
  expect(recovery(bare('cp2'), bare('cp3')).presumedDead).toEqual([]);
});

function restorableNames(nodeStates: readonly NodeState[], apiServerNodes: readonly NodeState[] = []): string[] {
  const oldMembers = [
    { id: 'a1', name: 'member-1', peerUrls: ['https://10.0.0.11:2380'], clientUrls: [], learner: false },
  ];
  return requireRestorableNodes({
    cluster: prod,
    snapshot: { ...snapshotWith(), members: oldMembers, etcdVersion: '3.5.21' },
    selection: selectNodes({ nodes: undefined, dead: [] }, { knownNodes: known, nodeStates }),
    differentCluster: undefined,
    nodeStates,
    unreachableNodes: new Map(),
    roles: { apiServerNodes, refusals: [] },
  }).map(({ name }) => name);
}

test('a restore leaves out the bare machines', () => {
  expect(restorableNames([nodeStateOf('cp1'), bare('cp2'), bare('cp3')])).toEqual(['cp1']);
});

test('restores to the fenced nodes if all other machines are bare', () => {
  const fenced = ['cp2', 'cp3'].map((node) => nodeStateOf(node, { fencedBy: 'v-2345', status: undefined }));
  expect(restorableNames([bare('cp1'), ...fenced])).toEqual(['cp2', 'cp3']);
});

test('if all etcd machines are bare, a restore lists what one of them needs', () => {
  const workload = { by: 'systemd', component: 'kube-apiserver', unit: 'kube-apiserver.service' } as const;
  const apiServer = withoutEtcd('api1', { etcdServers: { list: 'https://10.0.0.11:2379', workload } });
  expect(() => restorableNames([bare('cp1'), bare('cp2'), bare('cp3')], [apiServer])).toThrow(
    /etcd 3\.5,[^]*https:\/\/10\.0\.0\.11:2379[^]*member-1: peer URL https:\/\/10\.0\.0\.11:2380[^]*certificate/,
  );
});

test('if no API server is left either, a restore advises a rebuild', () => {
  expect(() => restorableNames([bare('cp1'), bare('cp2'), bare('cp3')])).toThrow(
    expect.objectContaining({ exit: 5, next: expect.stringContaining('kubectl etcd rebuild') }),
  );
});
