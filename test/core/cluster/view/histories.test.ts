/** Tests what the model concludes from the data on the nodes' disks. */
import { expect, test } from '@jest/globals';
import type { NodeObservation } from '../../../../core/cluster/view/observation.ts';
import { haveDiverged, isDataSubset } from '../../../../core/cluster/view/compare-data.ts';
import {
  findUnreplicatedWrites,
  unreachablePeerUrls,
  whyUnsafeToStart,
  staleAdvertisedUrls,
} from '../../../../core/cluster/view/hazards.ts';
import { buildClusterView } from '../../../../core/cluster/view/view.ts';
import type { NodeData, WalSummary, MemberDataCopy } from '../../../../core/base/protocol/node-data.ts';
import { member } from '../../../plugin/diagnosis/inspections.ts';

const urlOf = (node: string) => `https://10.0.0.${node.slice(1)}:2380`;
const memberOn = (node: string) => ({ id: `a${node.slice(1)}`, name: node, peerUrls: [urlOf(node)] });

/** A copy whose log has this last write for each term. Every entry but the first ten is a write. */
function copy(
  node: string,
  writes: Record<number, number>,
  more: Partial<MemberDataCopy> = {},
  log: Partial<WalSummary> = {},
): MemberDataCopy {
  const lastWrites = Object.entries(writes).map(([term, index]) => ({ term: Number(term), index }));
  const lastEntry = lastWrites.at(-1) ?? { term: 2, index: 10 };
  const revision = lastEntry.index - 9;
  return {
    folder: '/var/lib/etcd/member',
    clusterId: 'c1',
    memberId: memberOn(node).id,
    uid: 'ours',
    members: ['n1', 'n2', 'n3'].map(memberOn),
    removed: [],
    revision,
    newestRevision: revision,
    lastEntry,
    log: {
      from: 1,
      origin: 'empty',
      firstRequest: 7,
      lastWrites,
      lastCommittedWrite: lastWrites.at(-1),
      writeCount: revision - 1,
      ...log,
    },
    ...more,
  };
}

const alone = { members: [memberOn('n1')] };
const forced = (writes: Record<number, number>) =>
  copy('n1', writes, { ...alone, removed: ['a2', 'a3'] }, { forcedAt: (writes[2] ?? 0) + 1 });
const refounded = (writes: Record<number, number>) =>
  copy('n1', writes, { ...alone, uid: undefined }, { firstRequest: 8 });
const restored = (revision: number, writeCount = 0) =>
  copy('n1', {}, { ...alone, clusterId: 'c2', revision, newestRevision: revision }, { origin: 'restored', writeCount });
const withoutLog = { log: undefined, lastEntry: undefined, clusterId: undefined, memberId: undefined };
const cluster = copy('n2', { 2: 100, 3: 200 });
const old = copy('n2', { 3: 200 }, {}, { from: 150, origin: undefined, firstRequest: undefined });

test.each<[string, boolean, MemberDataCopy, MemberDataCopy?]>([
  ['a member that is behind', true, copy('n1', { 2: 90 })],
  ['a member that is ahead', false, copy('n1', { 2: 100, 3: 201 })],
  [
    'a leader whose last write was never committed',
    true,
    copy('n1', { 2: 101 }, {}, { lastCommittedWrite: { term: 2, index: 100 } }),
  ],
  ['a member whose committed writes were replaced in a later term', false, copy('n1', { 2: 150 })],
  [
    'a member that stopped before the log that is left begins',
    true,
    copy('n1', { 2: 90 }),
    copy('n2', { 3: 200 }, {}, { from: 150 }),
  ],
  ['a forced member that took no write', true, forced({ 2: 100 })],
  ['a forced member that took writes in a term of its own', false, forced({ 2: 100, 4: 110 })],
  ['a forced member that took writes in a term that the others had too', false, forced({ 2: 100, 3: 110 })],
  ['a member that went on after another was forced and overtook it', false, cluster, forced({ 2: 100, 3: 300 })],
  ['a new cluster without writes', true, refounded({})],
  ['a new cluster with the old IDs and terms', false, refounded({ 2: 50 })],
  ['another Kubernetes cluster', false, copy('n1', { 2: 50 }, { uid: 'theirs' })],
  ['an older snapshot that took no write', true, restored(50)],
  ['an older snapshot that took writes', false, restored(53, 3)],
  ['a database without its log', true, copy('n1', { 2: 90 }, withoutLog)],
  [
    'a database that a restored cluster has only overtaken',
    false,
    copy('n2', { 2: 90 }, withoutLog),
    restored(100, 50),
  ],
  [
    'an older snapshot that took writes under the ID of an old cluster',
    false,
    copy('n1', { 2: 20 }, alone, { origin: 'restored' }),
    old,
  ],
  ['a forced member whose split is older than the log that is left', false, forced({ 2: 100, 3: 160 }), old],
  [
    'a removed leader whose last write was never committed',
    true,
    copy('n1', { 2: 101 }, {}, { lastCommittedWrite: { term: 2, index: 100 } }),
    { ...cluster, removed: ['a1'] },
  ],
  [
    'a database from before a restore that raised the revision',
    false,
    copy('n2', { 2: 90 }, withoutLog),
    restored(1e9),
  ],
  ['unreadable files', false, copy('n1', {}, { ...withoutLog, revision: undefined, uid: undefined })],
])('the cluster has every write of %s: %s', (_, expected, one, kept = cluster) => {
  expect(isDataSubset(one, kept)).toBe(expected);
});

test.each<[string, boolean, MemberDataCopy, MemberDataCopy]>([
  ['a member whose committed writes were replaced in a later term', true, copy('n1', { 2: 150 }), cluster],
  ['a member that was left out of a restore', true, copy('n2', { 2: 90 }), restored(1e9)],
  [
    "a wiped first node that then got the leader's entries",
    false,
    copy('n1', { 2: 90 }, {}, { firstRequest: 8 }),
    cluster,
  ],
])('the cluster has lost writes of %s: %s; either way, its data is not known to be kept', (_, isAhead, one, kept) => {
  expect(findUnreplicatedWrites({ ...one, node: 'one' }, [{ ...kept, node: 'kept' }])).toMatchObject({ isAhead });
});

const inTerm3 = (node: string, last: number, start: { index: number; firstRequest?: number }) =>
  copy(node, { 2: 100, 3: last }, {}, { termStarts: [{ term: 3, ...start }] });
const elected = inTerm3('n2', 200, { index: 101, firstRequest: 1 });

test.each([
  ['with the same request', true, { index: 101, firstRequest: 1 }],
  ['with an unreadable request', true, { index: 101 }],
  ['with another request', false, { index: 101, firstRequest: 2 }],
  ['at another index', false, { index: 111 }],
])('a term that begins %s is the same term: %s', (_, isSame, start) => {
  const own = inTerm3('n1', 150, start);
  expect([isDataSubset(own, elected), haveDiverged(own, elected)]).toEqual([isSame, !isSame]);
});

test.each([
  [2, 100, true],
  [2, 101, false],
  [3, 150, true],
])('a database without a log, in term %d at entry %d, is kept: %s', (appliedTerm, appliedIndex, expected) => {
  expect(isDataSubset(copy('n1', { 2: 90 }, { ...withoutLog, appliedTerm, appliedIndex }), elected)).toBe(expected);
});

test('reports a missing write even if one log is too short to show it', () => {
  const kept = [cluster, copy('n3', { 3: 200 }, {}, { from: 180 })].map((each) => ({ ...each, node: 'kept' }));
  expect(findUnreplicatedWrites({ ...copy('n1', { 2: 150 }), node: 'n1' }, kept)).toMatchObject({ isAhead: true });
});

function stopped(node: string, own: MemberDataCopy, more: Partial<NodeData> = {}): NodeObservation {
  const data = { own, setAside: [], listenPeerUrls: [urlOf(node)], peers: [], ...more };
  return { node, name: node, peerUrls: [urlOf(node)], data, etcd: { state: 'stopped', holds: 'data' } };
}

function serving(node: string, own: MemberDataCopy, more?: Partial<NodeData>): NodeObservation {
  const { clusterId = '', memberId = '', members = [], revision = 0 } = own;
  const status = { ...member(0).status, revision };
  return { ...stopped(node, own, more), etcd: { state: 'answering', clusterId, memberId, members, status } };
}

const others = (state: typeof stopped) => ['n2', 'n3'].map((node) => state(node, copy(node, { 2: 100 })));

test.each<[string, NodeObservation, string]>([
  ['stopped too', stopped('n1', copy('n1', { 2: 100 })), 'n1,n2,n3'],
  ['serves a new cluster', serving('n1', refounded({ 2: 20 })), 'n2,n3'],
  ['was forced with all the data, and serves', serving('n1', forced({ 2: 100, 3: 120 })), 'n1'],
  ['was forced, took no write and is stopped', stopped('n1', forced({ 2: 100 })), 'n2,n3'],
  ['was forced while it was behind', serving('n1', forced({ 2: 90, 3: 120 })), 'divided'],
  ['serves an older snapshot', serving('n1', restored(50)), 'divided'],
])('finds the cluster if two members are stopped, and the first %s', (_, first, expected) => {
  const view = buildClusterView([first, ...others(stopped)]);
  expect(view.cluster?.holders.join() ?? view.verdict).toBe(expected);
});

const [longAgo, today] = ['2026-01-01T00:00:00Z', '2026-04-01T00:00:00Z'];
const earlierOn = (node: string, writtenAt = longAgo, more: Partial<MemberDataCopy> = {}) =>
  copy(node, { 2: 900 }, { uid: 'earlier', createdAt: '2025-01-01T00:00:00Z', writtenAt, ...more });
const laterOn = (node: string, more: Partial<MemberDataCopy> = {}) =>
  copy(node, { 2: 50 }, { uid: 'later', createdAt: today, writtenAt: today, ...more }, { firstRequest: 8 });
const laterPair = (state: typeof stopped) => ['n1', 'n2'].map((node) => state(node, laterOn(node)));
const laterAlone = stopped('n1', laterOn('n1', alone));
const earlier = stopped('n3', earlierOn('n3'));
const earlierAlone = serving('n3', earlierOn('n3', today, { clusterId: 'c0', members: [memberOn('n3')] }));

test.each<[string, installedFor: string | undefined, NodeObservation[], string]>([
  ['both are stopped', 'later', [...laterPair(stopped), earlier], 'n1,n2'],
  ['both are stopped', 'earlier', [...laterPair(stopped), earlier], 'n3'],
  ['both are stopped', undefined, [...laterPair(stopped), earlier], 'divided'],
  [
    'the earlier one was in use until then',
    undefined,
    [...laterPair(stopped), stopped('n3', earlierOn('n3', today))],
    'n3',
  ],
  ['the later one has one member', 'later', [laterAlone, earlier], 'n1'],
  ['the later one may be a wiped node', 'later', [laterAlone, stopped('n3', earlierOn('n3', today))], 'divided'],
  [
    'the later one may be two wiped nodes',
    'later',
    [...laterPair(stopped), stopped('n3', earlierOn('n3', today))],
    'divided',
  ],
  [
    'a node was wiped on the second day of an outage',
    'later',
    [laterAlone, stopped('n3', earlierOn('n3', '2026-03-30T12:00:00Z'))],
    'divided',
  ],
  ['the later one is empty', undefined, [stopped('n1', refounded({})), earlier], 'n3'],
  ['only the earlier one serves', 'later', [...laterPair(stopped), earlierAlone], 'divided'],
  ['both serve', 'later', [...laterPair(serving), earlierAlone], 'n1,n2'],
])(
  'chooses between two clusters if %s, and the agents are for the %s one',
  (_, installedUid, observations, expected) => {
    const view = buildClusterView(observations, installedUid);
    expect(view.cluster?.holders.join() ?? view.verdict).toBe(expected);
  },
);

test.each<[string, MemberDataCopy, RegExp]>([
  ['is only behind', copy('n1', { 2: 90 }), /^none$/],
  ['was forced', forced({ 2: 100 }), /lists n2, n3 as removed/],
  ['is ahead', copy('n1', { 2: 150 }), /would overwrite/],
  ["has another member's data", copy('n2', { 2: 90 }), /copy of the data on n2/],
  ['was restored alone', restored(50), /belong to different clusters/],
])('tells the harm of starting a member that %s', (_, own, expected) => {
  expect(whyUnsafeToStart('n1', buildClusterView([stopped('n1', own), ...others(serving)])) ?? 'none').toMatch(
    expected,
  );
});

test.each([
  ['the listed URL', urlOf('n1'), [urlOf('n1')]],
  ['the advertised URL', 'https://10.0.0.1:2390', undefined],
])('blames the flag only if etcd does not answer there: it listens at %s', (_, listener, expected) => {
  const peerUrls = ['https://10.0.0.1:2390'];
  const peers = [urlOf('n1'), ...peerUrls].map(
    (url) => ({ url, result: url === listener ? 'answers' : 'closed' }) as const,
  );
  const first = { ...serving('n1', copy('n1', { 2: 100 }), { peers, listenPeerUrls: [listener] }), peerUrls };
  expect(staleAdvertisedUrls('n1', buildClusterView([first, ...others(serving)]))).toEqual(expected);
});

test.each([
  ['running', serving, ['n1 n2']],
  ['stopped', stopped, []],
])('reports an unreachable peer URL of a member that is %s as %j', (_, state, expected) => {
  const first = serving('n1', copy('n1', { 2: 100 }), { peers: [{ url: urlOf('n2'), result: 'unreachable' }] });
  expect(
    unreachablePeerUrls(buildClusterView([first, ...others(state)])).map(({ from, to }) => `${from} ${to}`),
  ).toEqual(expected);
});

test.each<[string, typeof stopped, boolean, number]>([
  ['serve', serving, false, 2],
  ['are stopped', stopped, false, 2],
  ['report on the same external etcd', serving, true, 1],
])('counts the clusters if two nodes with the same lone member %s', (_, state, isRemote, expected) => {
  const own = { ...restored(50, 3), members: [{ id: 'a1', name: '', peerUrls: ['http://localhost:2380'] }] };
  const view = buildClusterView(['n1', 'n2'].map((node) => ({ ...state(node, own), isRemote })));
  expect([view.cluster ?? [], view.others, view.stopped].flat()).toHaveLength(expected);
});

test('a revision that is estimated from a log proves nothing, and is shown as an estimate', () => {
  // The log's last 40 entries may all be failed transactions.
  const kept = copy('n2', { 2: 100 }, { revision: 51 });
  const database = (appliedIndex: number) => copy('n1', { 2: 80 }, { ...withoutLog, appliedIndex });
  expect(isDataSubset(database(100), kept)).toBe(true);
  expect(isDataSubset(restored(71), kept)).toBe(false);
  const lost = findUnreplicatedWrites({ ...database(120), node: 'n1' }, [{ ...kept, node: 'n2' }]);
  expect(lost?.text).toContain('is at revision 71, and n2 at about 91');
});
