/** A node does not join members that drop writes. */
import { expect, test } from '@jest/globals';
import { checkRejoin } from '../../../../plugin/plans/member/check-rejoin.ts';
import { inspectionOf } from './inspections.ts';

function rejoinLast(nodes: number, dropping: readonly string[]) {
  const data = { writes: 'dropped' as const, setAside: [], peers: [], listenPeerUrls: [] };
  const nodeStates = Object.fromEntries(dropping.map((node) => [node, { data }]));
  return checkRejoin(`cp${nodes}`, inspectionOf({ nodes, nodeStates, leader: 'cp1' }));
}

test.each<[string, number, string[]]>([
  ['both other members', 3, ['cp1', 'cp2']],
  ['the leader', 5, ['cp1']],
  ['most followers', 5, ['cp2', 'cp3', 'cp4']],
])('refuses a rejoin if writes are dropped by %s', (_, nodes, dropping) => {
  expect(() => rejoinLast(nodes, dropping)).toThrow(`etcd on ${dropping.join(', ')} drops every write`);
});

test.each<[number, string[]]>([
  [3, ['cp3']],
  [5, ['cp4', 'cp5']],
])('rejoins one of %i members if the leader and a quorum apply writes', (nodes, dropping) => {
  expect(rejoinLast(nodes, dropping).facts.stale.map(({ name }) => name)).toEqual([`cp${nodes}`]);
});
