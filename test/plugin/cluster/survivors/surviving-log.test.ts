import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import {
  bestNodeToSalvage,
  whyLogMayBeIncomplete,
  hasAllAcknowledgedWrites,
  hasNewestLog,
  findLogNewerThanBackup,
} from '../../../../plugin/cluster/survivors/surviving-log.ts';
import { leftOver, unread, wiped } from '../../repairs/recover/facts.ts';

function damaged(node: string, term: number, index: number, clusterId = 'c0ffee'): NodeState {
  return { ...unread(node, 'member-damaged'), remains: { log: { clusterId, last: { term, index } } } };
}

const entry = { term: 7, index: 6000 };
const backup = {
  displayName: 'b',
  clusterId: 'c0ffee',
  revision: 3000,
  entry,
  takenAt: '2026-11-21T10:00:00Z',
  restoreCommand: '',
};

test.each<[string, NodeState[], string | undefined]>([
  [
    'replays the longest log on top of the backup if no member can start',
    [wiped('cp1'), damaged('cp2', 7, 6500), damaged('cp3', 7, 6400)],
    'cp2',
  ],
  [
    "replays a damaged member's log if the survivor is older than the backup",
    [leftOver('cp1', '5000/7.5000'), damaged('cp2', 7, 6500)],
    'cp2',
  ],
  [
    'replays no log if the survivor is newer than the backup',
    [leftOver('cp1', '6200/7.6200'), damaged('cp2', 7, 6500)],
    undefined,
  ],
  ['does not replay a log that ends before the backup', [damaged('cp2', 7, 5500)], undefined],
  ['does not replay a log from another cluster', [damaged('cp2', 7, 6500, 'beef')], undefined],
  [
    'replays no log while a member has not been read yet',
    [unread('cp1', 'data-in-use'), damaged('cp2', 7, 6500)],
    undefined,
  ],
])('recover %s', (_, nodeStates, node) => {
  expect(findLogNewerThanBackup(nodeStates, [backup])?.node).toBe(node);
});

test('prefers a later term to a longer log', () => {
  const nodeStates = [damaged('cp1', 6, 7000), damaged('cp2', 7, 6500), damaged('cp3', 7, 6500)];
  expect(bestNodeToSalvage(nodeStates)?.node).toBe('cp2');
  expect(['cp1', 'cp2', 'cp3'].map((node) => hasNewestLog(node, nodeStates))).toEqual([false, true, true]);
});

const log = { clusterId: 'c0ffee', last: { term: 7, index: 6500 } };
const salvaged = { isExact: true, mayLackOthers: false, exact: 9, possiblyStale: 0, possiblyDeleted: 0, lost: 0, log };
const unreadable = unread('cp1', 'member-damaged');

test.each<[string, NodeState[], boolean]>([
  ['a quorum of logs ends no later', [damaged('cp1', 7, 6500), leftOver('cp2', '6200/7.6200')], true],
  ['the log that was just salvaged completes the quorum', [unreadable, damaged('cp2', 6, 7000)], true],
  ['too few logs are readable', [damaged('cp1', 7, 6500), unread('cp2', 'member-damaged'), wiped('cp3')], false],
  [
    'the second log is from a member that was wiped and never elected',
    [damaged('cp1', 7, 6500), damaged('cp2', 1, 3)],
    false,
  ],
  ['a log is longer', [damaged('cp1', 7, 6501), damaged('cp2', 7, 6500)], false],
  ['a log has a later term', [damaged('cp1', 7, 6500), damaged('cp2', 8, 6400)], false],
  ['the cluster was restored since', [damaged('cp1', 2, 9, 'beef'), damaged('cp2', 2, 9, 'beef')], false],
])('judges whether an exact salvage has every write of a three-member cluster if %s', (_, nodeStates, expected) => {
  const cluster = { nodeStates, memberCount: 3, salvagedNode: 'cp1' };
  expect(hasAllAcknowledgedWrites(salvaged, cluster)).toBe(expected);
  expect(hasAllAcknowledgedWrites({ ...salvaged, isExact: false }, cluster)).toBe(false);
});

test('a single log does not vouch for a salvage if it lists members that have no agent', () => {
  const members = ['cp1', 'cp2', 'cp3'].map((name, at) => ({ id: `a00${at + 1}`, name, peerUrls: [] }));
  const listing = (count: number) => ({
    nodeStates: [{ ...damaged('cp1', 7, 6500), members: members.slice(0, count) }],
    memberCount: 1,
  });
  expect(hasAllAcknowledgedWrites(salvaged, listing(1))).toBe(true);
  expect(hasAllAcknowledgedWrites(salvaged, listing(3))).toBe(false);
});

test.each<[what: string, others: NodeState[], unreached: string[], doubt: string | undefined]>([
  ['one member is unreachable', [damaged('cp2', 7, 6400)], ['cp3'], undefined],
  ['one member was wiped', [damaged('cp2', 7, 6500), wiped('cp3')], [], undefined],
  ['two are unreachable', [], ['cp2', 'cp3'], 'cp2, cp3 cannot be reached'],
  ['two were wiped', [wiped('cp2'), wiped('cp3')], [], 'no complete log on cp2, cp3'],
  ['one was wiped, and one is unreachable', [wiped('cp2')], ['cp3'], 'cp3 cannot be reached and there is no'],
  ['two logs are unreadable', [unread('cp2', 'wal-damaged'), unread('cp3', 'wal-damaged')], [], 'no complete log'],
  ['two were wiped and restarted', [damaged('cp2', 1, 3), damaged('cp3', 1, 3)], [], 'no complete log'],
  ['two logs are of another cluster', [damaged('cp2', 7, 9, 'b0'), damaged('cp3', 7, 9, 'b0')], [], 'no complete log'],
  ['two members have no agent', [], [], 'on no known node'],
  ['another log ends later', [damaged('cp2', 7, 6501), damaged('cp3', 7, 6400)], [], 'there is newer data on cp2 than'],
])('whether a salvage of cp1 can be exact if %s', (_, others, unreachableNodes, doubt) => {
  const found = whyLogMayBeIncomplete('cp1', { nodeStates: [damaged('cp1', 7, 6500), ...others], unreachableNodes });
  expect(found).toEqual(doubt === undefined ? undefined : expect.stringContaining(doubt));
});
