import { expect, test } from '@jest/globals';
import { planCompact } from '../../../plugin/plans/plan-compact.ts';

const history = { revision: 900, oldestRevision: 500, dbSizeBytes: 1, dbInUseBytes: 1 };
const known = { ...history, nextRevision: 700 };

test.each([
  ['what the API servers do next', known, undefined, { revision: 700, isMore: false }],
  ['less', known, '600', { revision: 600, isMore: false }],
  ['more, which is said', known, '701', { revision: 701, isMore: true }],
  ['all of it', known, 'latest', { revision: 900, isMore: true }],
  ['gone already', known, '500', undefined],
  ['gone already, by the API servers', { ...known, nextRevision: 499 }, undefined, undefined],
  ['an etcd that no API server compacts', history, 'latest', { revision: 900, isMore: true }],
])('%s', (_, given, wanted, expected) => {
  expect(planCompact(given, wanted)).toEqual(expected);
});

test('nobody knows what the clients of an etcd without API servers need', () => {
  expect(() => planCompact(history, undefined)).toThrow(expect.objectContaining({ reason: 'no-compaction-known' }));
});

test.each(['901', '0', '-1', '1e2', 'newest', ''])('%j is no revision', (wanted) => {
  expect(() => planCompact(known, wanted)).toThrow(expect.objectContaining({ reason: 'unknown-revision', exit: 2 }));
});
