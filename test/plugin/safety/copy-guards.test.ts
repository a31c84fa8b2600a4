/** Tests the guards for a member that copies its data from the cluster, on both sides of each condition. */
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import * as copyGuards from '../../../plugin/safety/copy-guards.ts';
import { members } from '../repairs/nodes-with-data.ts';
import { describeGuard, nothing } from './describe-guard.ts';
import { alone, inStep, up, down, withData, withEtcd, peerUrl, probed, unknown } from './states.ts';

const damaged = { damage: { foundAt: '2026-11-21T08:00:00Z', why: 'page 7 is torn' } };
const forced = (state: NodeState) => withEtcd(state, { initial: { forcesNewCluster: true } });

const joining = { 'copy-from': ['cp1'], 'replace-data': ['cp3'] };
const closed = (at: number) => probed(up(at), 'closed');
const twoUrls = members.map((member) => ({ ...member, peerUrls: [...member.peerUrls, 'https://10.9.9.9:2380'] }));
const noUrls = members.map((member) => ({ ...member, peerUrls: [] }));
/** cp1 as the only member, with this URL in its flags. */
const onlyVoterAt = (url: string) =>
  withEtcd(up(0, { members: alone }, { ...inStep(0), members: alone }), { peerUrls: [url] });
describeGuard('clusterReachable', copyGuards.clusterReachable, [
  ['no voter listens at its peer URL', [closed(0), closed(1)], /^refuse peer-url-dead: /, joining],
  ['the only voter that listens leaves', [closed(0), closed(1), up(2)], /^refuse peer-url-dead: /, { leave: ['cp3'] }],
  [
    "the only voter is listed at another node's URL",
    [onlyVoterAt(peerUrl(1)), withEtcd(down(1), { peerUrls: [peerUrl(0)] })],
    /^refuse peer-url-dead: /,
    joining,
  ],
  [
    'the only voter is listed at a URL that no node has, as behind NAT',
    [onlyVoterAt('https://10.9.9.9:2380')],
    nothing,
    joining,
  ],
  [
    "another node has a copy of the only voter's configuration",
    [onlyVoterAt(peerUrl(0)), withEtcd(down(1), { peerUrls: [peerUrl(0)] })],
    nothing,
    joining,
  ],
  ['one voter listens', [closed(0), probed(up(1), 'answers')], nothing, joining],
  [
    "only another member's port is closed",
    [closed(0), withData(up(1), { peers: [{ url: peerUrl(2), result: 'closed' }] })],
    nothing,
    joining,
  ],
  ['a second peer URL may be open', [0, 1].map((at) => ({ ...closed(at), members: twoUrls })), nothing, joining],
  ['the peer URLs are unknown', [0, 1].map((at) => ({ ...closed(at), members: noUrls })), nothing, joining],
  ["a voter's disk wasn't read", [closed(0), up(1, { data: undefined })], nothing, joining],
  ["a voter's agent doesn't answer", [closed(0)], nothing, joining],
  ['the members are unknown', [unknown(0)], nothing, joining],
]);

const dropping = (at: number) => withData(up(at), { writes: 'dropped' });
describeGuard('writesApplied', copyGuards.writesApplied, [
  ['most voters drop writes', [up(0), dropping(2), dropping(1)], /^refuse writes-dropped: etcd on cp2, cp3 /],
  ['one of two drops writes, but not the leader', [up(0), dropping(1)], nothing, joining],
  ["the leader's agent doesn't answer", [down(1)], nothing],
]);

const leaderLeaves = { leave: ['cp1'] };
describeGuard('leaderUndamaged', copyGuards.leaderUndamaged, [
  [
    'the leader is damaged',
    [up(0, damaged), up(1, damaged), up(2)],
    /^refuse member-damaged: the database on cp1 is.*kubectl etcd member move-leader cp3\]$/,
  ],
  ['no undamaged member is known', [up(0, damaged), up(1, damaged)], /kubectl etcd doctor\]$/],
  ['the only undamaged member is down', [up(0, damaged), up(1, damaged), down(2)], /kubectl etcd doctor\]$/],
  [
    'the leader leaves, and a successor is damaged',
    [up(0), up(1), up(2, damaged)],
    /on cp3 is damaged.*move-leader cp2\]$/,
    leaderLeaves,
  ],
  ['the leader leaves, and only a stopped member is damaged', [up(0), up(1), down(2, damaged)], nothing, leaderLeaves],
  ['only a follower is damaged', [up(0), up(1, damaged), up(2)], nothing],
  ["the leader's agent doesn't answer", [up(1), up(2, damaged)], nothing],
]);

describeGuard('peersNotForced', copyGuards.peersNotForced, [
  ['a running voter has the flag', [up(0), forced(up(1))], /^refuse setting-not-editable: cp2/],
  ['that voter is stopped', [up(0), forced(down(1))], nothing],
  ["that voter's data is discarded", [up(0), forced(up(1))], nothing, { 'discard-data': ['cp2'] }],
  ["a voter's flags are unknown", [up(0), withEtcd(up(1), { initial: undefined })], nothing],
]);
