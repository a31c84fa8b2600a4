import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import {
  emptyHistory,
  isInHistory,
  mergeHistories,
  sortByHistory,
  type BackupHistory,
} from '../../../../core/data/snapshot/lineage.ts';
import { findHeads } from '../../../../core/data/snapshot/stored-histories.ts';
import { manifestOf } from '../../../agent/backup/stored-backups.ts';
import { WritingCluster, type NumberedBackup } from '../../../support/suites/histories.ts';

const number = fc.integer({ min: 1, max: 4 });
const time = fc.constantFrom('2027-01-01T00:00:00.000Z', '2027-02-01T00:00:00.000Z');
const history: fc.Arbitrary<BackupHistory> = fc.record(
  {
    timeline: fc.record({ number, operation: fc.constantFrom('r-a', 'r-b') }),
    writers: fc.dictionary(fc.constantFrom('a', 'b', 'c'), number),
    heads: fc.array(
      fc.record({
        store: fc.constantFrom('x', 'y'),
        isIncrement: fc.boolean(),
        name: fc.constantFrom('1', '2'),
        number,
      }),
    ),
    setAside: fc.dictionary(fc.constantFrom('a', 'b', 'c'), number),
    adopted: fc.dictionary(fc.constantFrom('cp1', 'cp2'), time),
    rebuilt: fc.record({ at: time, number }),
  },
  { requiredKeys: ['timeline', 'writers', 'heads', 'adopted'] },
);

test('histories merge to the same result in any order, and any number of times', () => {
  fc.assert(
    fc.property(history, history, history, (a, b, c) => {
      const all = mergeHistories(mergeHistories(a, b), c);
      expect(mergeHistories(c, mergeHistories(b, a))).toEqual(all);
      expect(mergeHistories(mergeHistories(a, c), b)).toEqual(all);
      expect(mergeHistories(all, a)).toEqual(all);
    }),
  );
});

test('a history has exactly the backups that its cluster wrote or was cloned with', () => {
  const steps = fc.array(fc.tuple(fc.constantFrom('back up', 'back up', 'restart', 'clone'), fc.nat()), {
    maxLength: 25,
  });
  fc.assert(
    fc.property(steps, (drawn) => {
      const clusters = [{ cluster: new WritingCluster(), own: [] as NumberedBackup[] }];
      const store: NumberedBackup[] = [];
      for (const [step, which] of drawn) {
        const { cluster, own } = clusters[which % clusters.length] ?? { cluster: new WritingCluster(), own: [] };
        if (step === 'restart') cluster.restart();
        else if (step === 'clone') clusters.push({ cluster: cluster.clone(), own: [...own] });
        else store.push(own[own.push(cluster.backUp(`${store.length}`, store.length)) - 1] as NumberedBackup);
      }
      for (const { cluster, own } of clusters) {
        expect(store.filter(({ manifest }) => isInHistory(manifest, cluster.history))).toEqual(own);
      }
      const isContinued = (backup: NumberedBackup) => clusters.some(({ own }) => own.slice(0, -1).includes(backup));
      expect(new Set(findHeads(store))).toEqual(new Set(store.filter((backup) => !isContinued(backup))));
    }),
  );
});

test('a history with more writers than a manifest holds still has one head', () => {
  const cluster = new WritingCluster();
  const store = Array.from({ length: 100 }, (_, hour) => {
    cluster.restart();
    return cluster.backUp(`${hour}`, hour);
  });
  expect(findHeads(store.filter((_, hour) => hour % 49 === 1)).map(({ name }) => name)).toEqual(['99']);
  expect(JSON.stringify(store.at(-1)?.manifest.lineage).length).toBeLessThan(1_000);
});

test('backups are ordered as they were taken, whatever the clocks said', () => {
  const clocks = fc.array(fc.constantFrom(0, 0, 0.5, -3, 720, -720), { maxLength: 12 });
  fc.assert(
    fc.property(clocks, fc.boolean(), (offsets, isOnNode) => {
      const cluster = new WritingCluster();
      const store = offsets.map((clockHours, hour) => cluster.backUp(`${hour}`, hour, { clockHours, isOnNode }));
      expect(sortByHistory(store).map(({ entry }) => entry)).toEqual(store.toReversed());
    }),
  );
});

test.each<[what: string, time: string, schedule: boolean, expected: boolean]>([
  ['adopts a backup from before the upgrade', '2026-12-31T00:00:00.000Z', true, true],
  ['accepts a snapshot that the plugin has saved', '2027-01-02T00:00:00.000Z', false, true],
  ['rejects the backup of a clone that was not upgraded', '2027-01-02T00:00:00.000Z', true, false],
])('among backups without a number, a history %s', (_what, at, isScheduled, expected) => {
  const manifest = manifestOf('x', { time: at, ...(isScheduled && { schedule: { name: 'main', tick: at } }) });
  expect(isInHistory(manifest, { ...emptyHistory, adopted: { cp1: '2027-01-01T00:00:00.000Z' } })).toBe(expected);
});

test("backups of agents that couldn't reach each other are ordered by time, not by how many each side took", () => {
  const one = new WritingCluster();
  const shared = one.backUp('shared', 0);
  const other = one.clone();
  const store = [shared, one.backUp('a', 1), one.backUp('b', 2), one.backUp('c', 3), other.backUp('newest', 4)];
  expect(sortByHistory(store).map(({ entry }) => entry)).toEqual(store.toReversed());
});
