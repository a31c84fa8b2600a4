import { expect, test } from '@jest/globals';
import { emptyRegistry, upsertNodeRecord } from '../../../core/access/register.ts';
import { fencedNodeProblems } from '../../../plugin/status/assess.ts';

test.each([
  ['reports a fenced node', false, ['etcd3']],
  ['leaves out a fenced node that has been retired', true, []],
])('status %s', (_what, removed, reported) => {
  const fences = [{ node: 'etcd3', operation: 'v-1', at: '2026-11-21T10:00:00Z', by: 'anna' }];
  const register = upsertNodeRecord(
    { ...emptyRegistry, fences },
    { name: 'etcd3', addresses: [], port: 2378, removed },
  );
  const problems = fencedNodeProblems({ node: 'etcd1', listening: true, register }, new Map());
  expect(problems.map(({ node }) => node)).toEqual(reported);
});

test('status says that nothing stops a node without an agent, until a new machine has replaced it', () => {
  const fences = [{ node: 'cp3', operation: 'v-1', at: '2026-11-21T10:00:00Z', by: 'anna' }];
  const state = { node: 'cp1', listening: true, register: { ...emptyRegistry, fences } };
  expect(fencedNodeProblems(state, new Map())[0]?.what).toContain('nothing will stop etcd');
  expect(fencedNodeProblems(state, new Map(), [{ node: 'cp3', name: 'cp3' }])).toEqual([]);
});
