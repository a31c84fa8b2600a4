import { expect, test } from '@jest/globals';
import { planCompact } from '../../../plugin/plans/plan-compact.ts';

const history = { revision: 900, oldestRevision: 500, dbSizeBytes: 1, dbInUseBytes: 1 };
const known = { ...history, nextRevision: 700 };

test.each([
  ["defaults to the API servers' next compaction", known, undefined, { revision: 700, isMore: false }],
  ['accepts a lower revision', known, '600', { revision: 600, isMore: false }],
  ['flags a higher revision', known, '701', { revision: 701, isMore: true }],
  ['accepts latest', known, 'latest', { revision: 900, isMore: true }],
  ['does nothing for a compacted revision', known, '500', undefined],
  ['does nothing if the default is already compacted', { ...known, nextRevision: 499 }, undefined, undefined],
  ['an etcd that no API server compacts', history, 'latest', { revision: 900, isMore: true }],
])('%s', (_, given, wanted, expected) => {
  expect(planCompact(given, wanted)).toEqual(expected);
});

test('requires --revision if no API server compacts this etcd', () => {
  expect(() => planCompact(history, undefined)).toThrow(expect.objectContaining({ reason: 'no-compaction-known' }));
});

test.each(['901', '0', '-1', '1e2', 'newest', ''])('rejects the revision %j', (wanted) => {
  expect(() => planCompact(known, wanted)).toThrow(expect.objectContaining({ reason: 'unknown-revision', exit: 2 }));
});
