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
