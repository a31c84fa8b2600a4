/** Tests the finding for a node whose etcd is in no member list. */
import { expect, test } from '@jest/globals';
import { emptyRegistry, type FormerMemberRecord } from '../../../core/cluster/access/register.ts';
import type { InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { copy } from '../repairs/nodes-with-data.ts';
import { diagnose } from './checked.ts';
import { exits, found, inDays, inspected, listed, member } from './inspections.ts';

const add = 'unless you are retiring this node: kubectl etcd member add cp3';
const correct = 'on cp3: correct that setting in /etc/kubernetes/manifests/etcd.yaml';

test.each([
  ['discovery failed: unexpected TLS cipher suite "TLS_MISSPELT"', [correct, add]],
  ['flag provided but not defined: -quota', [correct, add]],
  ['the member has been permanently removed from the cluster', [add]],
])('names the error only if it would stop a new member too: %s', (error, commands) => {
  const members = listed(['cp1', 'cp2']);
  const nodes = [...[0, 1].map((at) => ({ member: { ...member(at), members } })), exits(error)];
  const finding = diagnose(inspected(nodes)).diagnosis.findings.find(({ rule }) => rule === 'node-without-member');
  expect(finding?.commands).toEqual(commands);
  expect(finding?.evidence.includes(`etcd exits: "${error}"`)).toBe(commands.includes(correct));
});

const [oldData, noData] = [copy(2, { 2: 25 }), { setAside: [], listenPeerUrls: [], peers: [] }];

const byFix = { operation: 'm-2345', isExpectedBack: true } as const;

test.each<[string, Pick<FormerMemberRecord, 'operation' | 'isExpectedBack'>, Partial<InspectedNode>, boolean]>([
  ['--fix removed while it was away', byFix, { data: { ...noData, own: oldData } }, true],
  ['the user removed while it was away', { operation: 'm-2345' }, { data: { ...noData, own: oldData } }, false],
  ['was set up after a recovery, but has failed to join', { operation: 'v-2345' }, { data: noData }, true],
  ['is not named in --ssh', byFix, { data: { ...noData, own: oldData }, sshDestination: undefined }, false],
  ['was replaced by another node', { operation: 'p-2345' }, { data: { ...noData, own: oldData } }, false],
  ['came back once, and was retired later', byFix, { data: { ...noData, setAside: [oldData] } }, false],
  ['has had another member since', byFix, { data: { ...noData, own: { ...oldData, memberId: 'b007' } } }, false],
])('decides whether --fix adds a node that %s', (_, removal, facts, isAdded) => {
  const formerMembers = [{ node: 'cp3', name: 'cp3', id: oldData.memberId, peerUrls: [], ...removal, at: inDays(0) }];
  const access = { node: 'cp1', listening: true, register: { ...emptyRegistry, formerMembers } };
  const nodes = [...[0, 1].map((at) => ({ member: member(at, ['cp1', 'cp2']) })), exits('removed from the cluster')];
  const cluster = inspected(nodes, { ofNodes: [{ access }, {}, { sshDestination: 'root@cp3', ...facts }] });
  expect(found(cluster, 'node-without-member').remedies).toEqual(isAdded ? [{ kind: 'add', node: 'cp3' }] : []);
});
