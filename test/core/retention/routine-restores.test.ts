import { expect, test } from '@jest/globals';
import { planRetention } from '../../../core/retention/plan-retention.ts';
import { decisionNow, mergeHistories } from '../../../core/snapshot/lineage.ts';
import { hourMs, startMs, WritingCluster, type NumberedBackup } from '../../support/suites/histories.ts';

const days = 60;

test.each<[string, (day: number) => boolean, number | undefined, number]>([
  ['every day', () => true, undefined, 28],
  ['every fifth day', (day) => day % 5 === 0, undefined, 28],
  ['on each of the last six days', (day) => day >= days - 6, undefined, days],
  ['every day, and has just adopted backups', () => true, days - 7, days],
  ['every day, and adopted backups over a week ago', () => true, days - 8, 28],
  ['in only three of the last four weeks', (day) => day >= days - 21, undefined, days],
])('a cluster that is restored %s', async (_, isRestoredOn, adoptionDay, keptCount) => {
  const owner = new WritingCluster();
  const store: NumberedBackup[] = [];
  for (let day = 0; day < days; day += 1) {
    if (isRestoredOn(day)) {
      owner.history = mergeHistories(owner.history, {
        ...decisionNow(owner.history, startMs + day * 24 * hourMs),
        timeline: { number: owner.history.timeline.number + 1 },
      });
    }
    if (day === adoptionDay) owner.history.answers = [{ id: `ours-${'0'.repeat(20)}`, number: day + 1 }];
    store.push(owner.backUp(`day ${day}`, day * 24 + 1));
  }
  const { keep } = await planRetention(store, {
    rules: { last: 5 },
    owner: {
      cluster: { name: 'prod', uid: 'uid-1' },
      authority: undefined,
      revoked: new Set(),
      history: owner.history,
    },
    inUse: () => false,
    nowMs: Infinity,
    signal: new AbortController().signal,
  });
  expect(keep).toHaveLength(keptCount);
});
