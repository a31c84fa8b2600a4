/** Tests the moves that `readdress` refuses. */
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { review } from '../../../../plugin/safety/review.ts';
import { describe, expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import type { NodeDetails } from '../../../../core/base/protocol/inspection.ts';
import type { EtcdSetup } from '../../../../core/base/protocol/messages.ts';
import { inspectAddressChanges } from '../../../../plugin/repairs/readdress/inspect-moves.ts';
import { parseAddresses } from '../../../../plugin/repairs/readdress/moves.ts';
import { planReaddress } from '../../../../plugin/repairs/readdress/plan-readdress.ts';
import { certificate } from '../../diagnosis/inspections.ts';
import { copy } from '../nodes-with-data.ts';
import { raftOf, wiped } from '../recover/facts.ts';
import { prod } from '../restore/facts.ts';
import { connectTo, peerUrl, serving, type Agent } from './agents.ts';

async function plan(words: string, agents: readonly Agent[]) {
  const newAddresses = parseAddresses(words.split(' ').filter(Boolean));
  const asked = { newAddresses, dead: [], ignoreSnapshots: true, fetchBackups: () => Promise.resolve([]) };
  const found = await inspectAddressChanges(connectTo(agents), asked, { signal: new AbortController().signal });
  const facts = { id: 'a-7kq2m', now: new Date(0), by: 'anna@laptop', cluster: prod };
  return found && review(planReaddress({ ...found, ...facts }), found.inspection).plan;
}

const withState = (agent: Agent, more: Partial<NodeState>): Agent => ({ ...agent, state: { ...agent.state, ...more } });
const withDetails = (agent: Agent, more: Partial<NodeDetails>): Agent => ({
  ...agent,
  details: { ...agent.details, ...more },
});
const withEtcd = (agent: Agent, more: Partial<EtcdSetup>) =>
  withState(agent, { etcd: agent.state.etcd && { ...agent.state.etcd, ...more } });
const stopped = (agent: Agent) =>
  withDetails(withState(agent, { status: undefined, raft: raftOf(agent.state.node, '5000/7.5000') }), {
    member: undefined,
  });

const [cp1, cp2, cp3] = [serving(1), serving(2), serving(3)];
const move = 'cp3=10.1.0.3';
/** Someone has changed cp3's peer URL, but the member list still has the old one. */
const edited = withEtcd(cp3, { peerUrls: [peerUrl('10.1.0.3')] });
const listeningAtOldUrl: Agent['data'] = {
  setAside: [],
  listenPeerUrls: [peerUrl('10.0.0.3')],
  peers: [
    { url: peerUrl('10.0.0.3'), result: 'answers' },
    { url: peerUrl('10.1.0.3'), result: 'closed' },
  ],
};
const server = certificate('etcd-server', { names: ['10.0.0.3'] });

async function updatingNodes(agents: readonly Agent[]) {
  const planned = await plan(move, agents);
  return planned && allSteps(planned).flatMap(({ node, does }) => (does.kind === 'member-update' ? [node] : []));
}

test('moves a member of a healthy cluster, and updates the member list through another node', async () => {
  expect(await updatingNodes([cp1, cp2, cp3])).toEqual(['cp1']);
});

describe('if cp1 has started its own cluster with the same IDs', () => {
  const alone = serving(1, [1]);

  test("doesn't update the member list through cp1", async () => {
    expect(await updatingNodes([alone, cp2, cp3])).toEqual(['cp2']);
  });

  test('refuses to move cp1', async () => {
    await expect(plan('cp1=10.1.0.1', [alone, cp2, cp3])).rejects.toMatchObject({
      reason: 'etcd-not-found',
      node: 'cp1',
      exit: 5,
    });
  });

  test('refuses any move while only cp1 serves', async () => {
    await expect(plan(move, [alone, stopped(cp2), stopped(cp3)])).rejects.toMatchObject({
      reason: 'cluster-unclear',
      next: 'stop etcd on cp1, and try again',
      exit: 5,
    });
  });
});

test('refuses any move if two clusters of the same size serve', async () => {
  const agents = [serving(1, [1, 2]), serving(2, [1, 2]), serving(3, [3, 4]), serving(4, [3, 4])];
  await expect(plan(move, agents)).rejects.toMatchObject({
    reason: 'cluster-unclear',
    next: 'kubectl etcd doctor',
    exit: 5,
  });
});

test.each<[what: string, words: string, cp3: Agent, reason: Reason, text: string]>([
  ['while an operation is open', move, withState(cp3, { openOperation: 'r-2345' }), 'operation-open', 'r-2345'],
  ["if etcd's version is unknown", move, withState(cp3, { etcdVersion: undefined }), 'etcd-version-unknown', 'version'],
  ["if the node's agent is silent", move, { ...cp3, isSilent: true }, 'agent-unreachable', '--dead cp3'],
  ['if the node is fenced', move, withState(cp3, { fencedBy: 'r-2345' }), 'etcd-not-found', 'fenced'],
  ["to an address that the node doesn't have", 'cp3=10.9.9.9', cp3, 'address-missing', '10.9.9.9'],
  [
    "to another member's address",
    'cp3=10.0.0.2',
    { ...cp3, addresses: ['10.0.0.2'] },
    'address-unclear',
    'etcd on cp2',
  ],
  [
    'to an address that another machine has too',
    'cp3=10.1.0.2',
    { ...cp3, addresses: ['10.1.0.2'] },
    'address-unclear',
    'cp2 has the address',
  ],
  [
    'if etcd advertises two addresses',
    move,
    withEtcd(cp3, { peerUrls: [peerUrl('10.2.0.3')] }),
    'address-unclear',
    'which address 10.1.0.3 replaces',
  ],
  [
    'if the node has two new addresses and none is given',
    '',
    withDetails(cp3, {
      lostAddresses: { missing: ['10.0.0.3'], unused: ['10.1.0.3', '10.2.0.3'], isListenedOn: true },
    }),
    'address-unclear',
    'kubectl etcd readdress cp3=10.2.0.3',
  ],
  [
    'if the agent reports an obstacle',
    move,
    withState(cp3, { obstacles: [{ reason: 'host-not-supported', what: 'k3s runs this etcd' }] }),
    'host-not-supported',
    'k3s',
  ],
  [
    'while etcd has --force-new-cluster',
    move,
    withEtcd(cp3, { initial: { forcesNewCluster: true } }),
    'setting-not-editable',
    '--force-new-cluster',
  ],
  [
    'if the node has the data of a removed member',
    move,
    withState(stopped(cp3), { raft: raftOf('cp9', '10/2.10') }),
    'not-a-survivor',
    'member rejoin cp3',
  ],
  [
    "to a peer URL where etcd doesn't listen",
    '',
    { ...edited, data: listeningAtOldUrl },
    'peer-url-dead',
    'does not listen',
  ],
  ["to a peer URL that wasn't probed", '', edited, 'peer-url-dead', 'cannot confirm'],
  [
    "if a certificate must change and the CA's key is missing",
    move,
    withDetails(cp3, { certificates: [server, certificate('etcd-ca')] }),
    'authority-unusable',
    'server.crt',
  ],
])('refuses a move %s', async (_, words, changed, reason, text) => {
  const refusal: unknown = await plan(words, [cp1, cp2, changed]).catch((error: unknown) => error);
  expect(refusal).toMatchObject({ reason, node: 'cp3', exit: 5 });
  expect(JSON.stringify(refusal)).toContain(text);
});

test('refuses a move without a quorum if another node is silent and not declared dead', async () => {
  const agents = [{ ...cp1, isSilent: true }, stopped(cp2), stopped(cp3)];
  await expect(plan(move, agents)).rejects.toMatchObject({ reason: 'agent-unreachable', node: 'cp1', exit: 5 });
});

test('refuses a move if an API server runs on a node without a member', async () => {
  const noEtcd = { reason: 'etcd-external', what: 'etcd runs elsewhere' } as const;
  const cp4 = withState(stopped(serving(4)), { etcd: undefined, raft: undefined, members: undefined, noEtcd });
  await expect(plan(move, [cp1, cp2, cp3, cp4])).rejects.toMatchObject({
    reason: 'host-not-supported',
    node: 'cp4',
    exit: 5,
  });
});

test('refuses to swap the addresses of two members while the cluster has quorum', async () => {
  const agents = [cp1, { ...cp2, addresses: ['10.0.0.3'] }, { ...cp3, addresses: ['10.0.0.2'] }];
  await expect(plan('cp2=10.0.0.3 cp3=10.0.0.2', agents)).rejects.toMatchObject({
    reason: 'addresses-swapped',
    exit: 5,
  });
});

test("doesn't wait for a moved member whose data is damaged", async () => {
  const noRaft = { reason: 'database-stale', what: 'the database is older than the log', exit: 1 } as const;
  const kindsFor = async (agent: Agent) => {
    const planned = await plan('', [cp1, cp2, agent]);
    return planned && allSteps(planned).map(({ does }) => does.kind);
  };
  expect(await kindsFor(stopped(edited))).toContain('settle');
  expect(await kindsFor(withState(stopped(edited), { raft: undefined, noRaft }))).toEqual(['member-update']);
});

test("doesn't give a member the peer URL of a node that has a copy of its data", async () => {
  const copy = withState(stopped(cp3), { raft: raftOf('cp1', '5000/7.5000') });
  expect(await plan('', [cp1, cp2, copy])).toBeUndefined();
});

test.each([
  ['the others serve', [cp1, cp2], undefined],
  ['it is the only node', [], [{ from: '10.0.0.3', to: '10.1.0.3' }]],
])('moves a node without data, but leaves its etcd stopped, if %s', async (_, others, unrecordedMoves) => {
  const planned = await plan(move, [...others, { ...stopped(cp3), state: wiped('cp3') }]);
  const own = planned && allSteps(planned).filter(({ node }) => node === 'cp3');
  expect(own).toMatchObject([{ does: { kind: 'stop', startsAgain: false } }]);
  expect(planned?.unrecordedMoves).toEqual(unrecordedMoves);
});

test.each([
  ['updates the list of a lone member', [], true],
  [
    'recovers a lone member whose log has a failed join',
    [{ id: 'b', name: '', peerUrls: [peerUrl('10.0.0.2')] }],
    false,
  ],
])('%s', async (_, added, isUpdated) => {
  const alone = stopped(serving(1, [1]));
  const { memberId, clusterId } = raftOf('cp1', '5000/7.5000');
  const members = [...(alone.state.members ?? []), ...added];
  const own = { ...copy(0, { 7: 5000 }), memberId, clusterId, members };
  const planned = await plan('cp1=10.1.0.1', [
    { ...alone, data: { own, setAside: [], listenPeerUrls: [], peers: [] } },
  ]);
  expect(planned?.phases.map(({ name }) => name)).toContain(isUpdated ? 'update-member-cp1' : 'force-new-cluster');
});

test('refuses to recover from a member whose database lists removed members', async () => {
  const { memberId, clusterId } = raftOf('cp1', '5000/7.5000');
  const own = { ...copy(0, { 7: 5000 }), memberId, clusterId, members: cp1.state.members, hasGhostMembers: true };
  const survivor = { ...stopped(cp1), data: { own, setAside: [], listenPeerUrls: [], peers: [] } };
  await expect(plan('cp1=10.1.0.1 cp2=10.1.0.2 cp3=10.1.0.3', [survivor, stopped(cp2), stopped(cp3)])).rejects.toThrow(
    'has left removed members',
  );
});
