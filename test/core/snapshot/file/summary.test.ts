import { expect, test } from '@jest/globals';
import { readSummary } from '../../../../core/snapshot/file/summary.ts';
import { writeSnapshot } from '../fixtures/bbolt-writer.ts';
import { inMemory } from '../fixtures/fixtures.ts';

/** The member's record, raft's confState, and whether the member is a learner. */
const cases: readonly [what: string, record: string, confState: string | undefined, learner: boolean][] = [
  ['a learner', '"isLearner":true', '{"voters":[1],"learners":[10]}', true],
  [
    'promoted under etcd 3.5.1 to 3.5.19, whose record was left as it was',
    '"isLearner":true',
    '{"voters":[1,10]}',
    false,
  ],
  ['a voter', '"name":"cp2"', '{"voters":[1,10]}', false],
  ['a learner of 3.4, which keeps no such state', '"isLearner":true', undefined, true],
];
test.each(cases)('tells whether a member is a learner: %s', async (_, record, confState, learner) => {
  const layout = { members: { a: `{"id":10,${record}}` }, meta: confState === undefined ? {} : { confState } };
  const { members } = await readSummary(inMemory(writeSnapshot(layout)));
  expect(members).toMatchObject([{ id: 'a', learner }]);
});
