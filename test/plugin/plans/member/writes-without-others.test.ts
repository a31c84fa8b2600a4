import { describe, expect, test } from '@jest/globals';
import { writesWithoutOthers, writesWithoutOthersLine } from '../../../../plugin/plans/member/writes-without-others.ts';
import { planRecover } from '../../../../plugin/plans/recover/plan-recover.ts';
import type { Raft } from '../../../../plugin/plans/recover/rank.ts';
import { recoverable } from '../../../../plugin/plans/recover/refusals.ts';
import { known, leftOver, raftOf } from '../recover/facts.ts';
import { prod } from '../restore/facts.ts';

/** cp1 was recovered alone, with 5000 entries known to be committed. */
const survivor = leftOver('cp1', raftOf('cp1', '5000/7.5003', { source: 'live' }));
const may = recoverable(
  { from: undefined, dead: ['cp2', 'cp3'] },
  { known, nodeStates: [survivor], unreached: new Map(), live: [], snapshots: [], now: new Date() },
);
const now = new Date('2026-11-21T08:00:00.000Z');
const recovery = planRecover({ ...may, id: 'v-7kq2m', now, by: 'anna@laptop', cluster: prod });

describe('the extra entries on cp2 when it returns', () => {
  test.each<[string, Raft | undefined, number | undefined]>([
    ['it was behind', raftOf('cp2', '4990/7.4990'), undefined],
    ['it had the same entries', raftOf('cp2', '5000/7.5000'), undefined],
    ['it kept writing with cp3', raftOf('cp2', '5120/8.5123'), 123],
    ['it applied entries that its log no longer has', raftOf('cp2', '5120/8.5110'), 120],
    ['it belongs to another cluster', raftOf('cp2', '9000/9.9000', { clusterId: 'dead' }), undefined],
    ['its data is gone', undefined, undefined],
  ])('are reported correctly when %s', (_, raft, entries) => {
    const apart = writesWithoutOthers(raft === undefined ? {} : { raft }, recovery);
    expect(apart?.entries).toBe(entries);
    if (apart !== undefined)
      expect(writesWithoutOthersLine('cp2', apart)).toContain(
        `cp2 has up to ${String(entries)} entries of the old cluster's log`,
      );
  });

  test('are not reported for a node fenced by a restore, whose history is unrelated', () => {
    const phases = recovery.phases.filter(({ name }) => name !== 'force-new-cluster');
    expect(writesWithoutOthers({ raft: raftOf('cp2', '9000/9.9000') }, { ...recovery, phases })).toBeUndefined();
  });
});
