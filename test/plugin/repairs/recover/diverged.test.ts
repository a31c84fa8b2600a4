/** Recovers from data whose histories have parted, after disks were reset or --force-new-cluster was used. */
import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import type { MemberDataCopy, WalSummary } from '../../../../core/base/protocol/node-data.ts';
import { uncomparedData } from '../../../../plugin/repairs/recover/method.ts';
import { needsRestoreMethod } from '../../../../plugin/repairs/recover/method.ts';
import { planRecover } from '../../../../plugin/repairs/recover/plan-recover.ts';
import { chooseSurvivor } from '../../../../plugin/cluster/survivors/choose-survivor.ts';
import { checkRecoverable } from '../../../../plugin/repairs/recover/refusals.ts';
import { review } from '../../../../plugin/safety/review.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { prod } from '../restore/facts.ts';
import { healthy, known, leftOver } from './facts.ts';

/** A stopped member whose log ends with a committed write. */
function endingAt(
  node: string,
  term: number,
  index: number,
  more: Partial<MemberDataCopy> = {},
  log: Partial<WalSummary> = {},
): NodeState {
  const state = leftOver(node, `${index}/${term}.${index}`);
  const last = { term, index };
  const own = {
    folder: '/var/lib/etcd/member',
    clusterId: state.raft?.clusterId,
    memberId: state.raft?.memberId,
    members: state.members,
    removed: [],
    revision: index,
    newestRevision: index,
    lastEntry: last,
    log: { from: 1, lastWrites: [last], lastCommittedWrite: last, writeCount: index, ...log },
    ...more,
  };
  return { ...state, data: { own, setAside: [], peers: [], listenPeerUrls: [] } };
}

function planned(...nodeStates: NodeState[]) {
  const inspection = { nodes: known, nodeStates, unreachableNodes: new Map() };
  const dead = known.slice(nodeStates.length).map(({ name }) => name);
  const may = checkRecoverable({ from: undefined, dead }, clusterWith(inspection));
  const plan = planRecover({ ...may, id: 'v-7kq2m', now: new Date(), by: 'root@laptop', cluster: prod });
  const losses = uncomparedData(may).losses.map((loss) => `this loses ${loss}`);
  return { may, plan, shown: [...review(plan, may.inspection).warnings, ...losses].join('\n') };
}

test('warns about writes from a later term, and assumes that no more are added', () => {
  const { plan, shown } = planned(endingAt('cp1', 2, 80), endingAt('cp2', 3, 78));
  expect(shown).toContain('this loses the writes that only cp2 has');
  expect(JSON.stringify(plan)).toContain('"newestAtMost":{"term":3,"index":78}');
});

test("warns of a later term if the survivor's disk could not be read", () => {
  const { shown } = planned({ ...endingAt('cp1', 2, 80), data: undefined }, endingAt('cp2', 3, 78));
  expect(shown).toContain('this loses any writes that cp2 took in a later term than cp1');
});

test('announces no loss for a member that is behind, and assumes that it stays so', () => {
  const { plan, shown } = planned(endingAt('cp1', 2, 80), endingAt('cp2', 2, 78));
  expect(shown).not.toContain('this loses');
  expect(JSON.stringify(plan)).toContain('"newestAtMost":{"term":2,"index":80}');
});

test.each<[string, boolean, Partial<MemberDataCopy>]>([
  ['lists none of the removed members', false, {}],
  ['still lists a removed member', true, { hasGhostMembers: true }],
])('forced data whose database %s needs a restore: %s', (_, expected, more) => {
  expect(needsRestoreMethod(planned(endingAt('cp1', 2, 80, more, { forcedAt: 70 })).may)).toBe(expected);
});

test('recovers from a member without corrupt values if it has the same writes', () => {
  const { may, shown } = planned(endingAt('cp1', 2, 80, { alteredCount: 1 }), endingAt('cp2', 2, 80));
  expect(may.survivor.name).toBe('cp2');
  expect(shown).not.toContain('corrupt');
});

test("warns about the survivor's corrupt values, and gives the salvage that corrects them", () => {
  const { shown } = planned(endingAt('cp1', 2, 80, { alteredCount: 2 }), endingAt('cp2', 2, 78));
  expect(shown).toMatch(
    /this keeps 2 corrupt values .* cp1; .*: kubectl etcd salvage --node cp1 --restore --dead=cp3$/m,
  );
});

test("doesn't replace the running cluster that the agents were installed for with an older cluster's data", () => {
  const ofNewCluster = (node: string) => ({
    ...endingAt(node, 2, 2_000, { uid: '91fe22b0', createdAt: '2026-04-01T00:00:00Z' }, { origin: 'empty' }),
    status: healthy(node).status,
  });
  const leftover = endingAt('cp1', 7, 9_000, { uid: 'older', writtenAt: '2026-01-01T00:00:00Z' });
  const nodeStates = [leftover, ofNewCluster('cp2'), ofNewCluster('cp3')];
  const cluster = clusterWith({ nodes: known, nodeStates, unreachableNodes: new Map() });
  expect(() => checkRecoverable({ from: undefined, dead: [] }, cluster)).toThrow('quorum is not lost');
});

test.each([
  ['the later cluster', '91fe22b0', 'older', 'cp2'],
  ['the earlier cluster', 'later', '91fe22b0', 'cp1'],
  ['neither cluster', 'later', 'older', undefined],
])('of two stopped clusters, if the agents were installed for %s', (_, laterUid, earlierUid, survivor) => {
  const [createdAt, writtenAt] = ['2026-04-01T00:00:00Z', '2026-01-01T00:00:00Z'];
  const later = (node: string) => endingAt(node, 2, 2_000, { uid: laterUid, createdAt }, { origin: 'empty' });
  const states = [endingAt('cp1', 7, 9_000, { uid: earlierUid, writtenAt }), later('cp2'), later('cp3')];
  const { nodeStates } = clusterWith({ nodes: known, nodeStates: states, unreachableNodes: new Map() });
  expect(chooseSurvivor(nodeStates, undefined).survivor?.node).toBe(survivor);
});
