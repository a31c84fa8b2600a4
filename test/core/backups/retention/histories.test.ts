/** Retention in a store that clones, rehearsals and wrong clocks have written to. */
import { describe, expect, test } from '@jest/globals';
import { planRetention } from '../../../../core/backups/retention/plan-retention.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import { backupDigest, setAsideId } from '../../../../core/data/snapshot/answers.ts';
import { decisionNow, mergeHistories } from '../../../../core/data/snapshot/lineage.ts';
import { hourMs, startMs, WritingCluster, type NumberedBackup } from '../../../support/suites/histories.ts';

function planFor({ history }: WritingCluster, store: readonly NumberedBackup[], rules: RetentionRules) {
  const owner = { cluster: { name: 'prod', uid: 'uid-1' }, authority: undefined, revoked: new Set<string>(), history };
  const nowMs = Date.parse(store.at(-1)?.modifiedAt ?? '');
  const { signal } = new AbortController();
  return planRetention(store, { rules, owner, schedule: 'main', inUse: () => false, nowMs, signal });
}

async function deletedBy(...given: Parameters<typeof planFor>) {
  const { remove } = await planFor(...given);
  return remove.map(({ snapshot }) => snapshot.name).sort();
}

test('a clone and its original delete nothing, however long the other has been silent', async () => {
  const original = new WritingCluster();
  const store = [original.backUp('shared', 0)];
  const clone = original.clone();
  for (const hour of [1, 2]) store.push(original.backUp(`original ${hour}`, hour), clone.backUp(`clone ${hour}`, hour));
  store.push(original.backUp('much later', 400 * 24));
  for (const [side, last] of [
    [original, 'clone 2'],
    [clone, 'much later'],
  ] as const) {
    expect(await planFor(side, store, { last: 1 })).toMatchObject({ remove: [], unexplained: [{ name: last }] });
  }
});

test("a backup stays while another writer's increment that the owner keeps builds on it", async () => {
  const original = new WritingCluster();
  const [older, base] = [original.backUp('older', 0, { revision: 3 }), original.backUp('base', 1)];
  const reverted = original.clone();
  const increment = { from: 7, after: { name: 'base', sha256: base.manifest.sha256, time: base.manifest.time } };
  const kept = original.backUp('kept', 2, { increment, revision: 9 });
  reverted.history = { ...reverted.history, answers: [{ id: setAsideId(kept), number: 3 }] };
  const store = [older, base, kept, reverted.backUp('new', 400 * 24, { revision: 20 })];
  expect(await deletedBy(reverted, store, { last: 1 })).toEqual(['older']);
});

test('a rebuilt cluster deletes what it has inherited only after a week, and never what came after', async () => {
  const original = new WritingCluster();
  const [first, second] = [original.backUp('first', 0), original.backUp('second', 1)];
  const rebuilt = WritingCluster.rebuiltFrom(second, 2);
  const store = [first, second, rebuilt.backUp('rebuilt 1', 2), rebuilt.backUp('rebuilt 2', 3)];
  expect(await deletedBy(rebuilt, store, { last: 1 })).toEqual(['rebuilt 1']);
  const next = rebuilt.backUp('next week', 9 * 24);
  expect(await deletedBy(rebuilt, [...store, next], { last: 2 })).toEqual(['first', 'rebuilt 1', 'second']);
  const alive = original.backUp('still running', 9 * 24);
  expect(await deletedBy(rebuilt, [...store, alive, next], { last: 2 })).toEqual([]);
});

function restore(cluster: WritingCluster, hours: { readonly planned: number; readonly done?: number }): void {
  const timeline = { number: 2, at: new Date(startMs + hours.planned * hourMs).toISOString() };
  const { history } = cluster;
  const decision = hours.done === undefined ? history : decisionNow(history, startMs + hours.done * hourMs);
  cluster.history = mergeHistories(history, { ...decision, timeline });
}

test.each<[what: string, hours: Parameters<typeof restore>[1], endHour: number]>([
  ['a restore', { planned: 2, done: 2 }, 170],
  ['a restore that was resumed ten days later', { planned: 2, done: 240 }, 408],
  ['a restore that older agents have recorded', { planned: 2 }, 170],
  ['a restore under clocks that were behind', { planned: -720, done: -720 }, 169],
])('the backups from before %s stay for a week, with their increments', async (_what, hours, endHour) => {
  const cluster = new WritingCluster();
  const full = cluster.backUp('full', 0);
  const increment = { from: 7, after: { name: 'full', sha256: full.manifest.sha256, time: full.manifest.time } };
  const store = [
    cluster.backUp('old', -1, { lineage: undefined }),
    full,
    cluster.backUp('increment', 1, { increment }),
  ];
  restore(cluster, hours);
  store.push(cluster.backUp('after', endHour - 2), cluster.backUp('last day', endHour - 0.5));
  expect(await deletedBy(cluster, store, { last: 1 })).toEqual(['after']);
  store.push(cluster.backUp('next', endHour));
  expect(await deletedBy(cluster, store, { last: 1 })).toEqual(['after', 'full', 'increment', 'last day', 'old']);
});

test('a rebuilt cluster recognizes ancestors from more restarts ago than a manifest holds', async () => {
  const original = new WritingCluster();
  const all = Array.from({ length: 61 }, (_, hour) => {
    original.restart();
    return original.backUp(`${hour}`, hour);
  });
  const store = all.filter((_, hour) => hour % 20 === 0);
  const rebuilt = WritingCluster.rebuiltFrom(store.at(-1) as NumberedBackup, 61);
  expect(await deletedBy(rebuilt, [...store, rebuilt.backUp('new', 400)], { last: 2 })).toEqual(['0', '20', '40']);
});

test.each<[what: string, clockHours: number, isOnNode: boolean]>([
  ['ahead', 720, false],
  ['ahead, in a folder on the node', 720, true],
  ['behind', -720, false],
  ['behind, in a folder on the node', -720, true],
])('the last backups stay if a clock was %s', async (_what, clockHours, isOnNode) => {
  const cluster = new WritingCluster();
  const store = [0, 1, 2, 3].map((hour) =>
    cluster.backUp(`${hour}`, hour, { isOnNode, clockHours: hour === 1 || hour === 3 ? clockHours : 0 }),
  );
  expect(await deletedBy(cluster, store, { last: 2 })).toEqual(['0', '1']);
});

test('a scheduled time that comes twice, because the clock was set back, has no duplicates', async () => {
  const cluster = new WritingCluster();
  const store = [
    cluster.backUp('first', 0),
    cluster.backUp('next day', 24),
    cluster.backUp('again', 48, { clockHours: -48 }),
  ];
  expect(await deletedBy(cluster, store, { daily: 3 })).toEqual([]);
});

test("backups don't expire when a clock is corrected that was behind for all of them", async () => {
  const cluster = new WritingCluster();
  const store = [0, 48, 72].map((hour) => cluster.backUp(`${hour}`, hour, { clockHours: -720 }));
  store.push(cluster.backUp('corrected', 96));
  expect(await deletedBy(cluster, store, { withinSeconds: 3 * 86_400 })).toEqual(['0']);
});

test('a copy whose clock is months behind still protects the backups that it shares', async () => {
  const original = new WritingCluster();
  const shared = original.backUp('shared', 0);
  const clone = original.clone();
  const store = [shared, original.backUp('original', 1, { clockHours: -2_000 }), clone.backUp('clone', 2)];
  expect(await deletedBy(clone, store, { last: 1 })).toEqual([]);
});

test("increments don't expire when a clock is corrected that was behind", async () => {
  const cluster = new WritingCluster();
  const full = cluster.backUp('full', 0, { clockHours: -720 });
  const increment = { from: 7, after: { name: 'full', sha256: full.manifest.sha256, time: full.manifest.time } };
  const store = [
    full,
    cluster.backUp('increment', 0.1, { clockHours: -720, increment }),
    cluster.backUp('next', 1, { revision: 9 }),
  ];
  expect(await deletedBy(cluster, store, { last: 2 })).toEqual([]);
});

test('nor has a scheduled time that comes again within the hour, after another one', async () => {
  const cluster = new WritingCluster();
  const first = cluster.backUp('first', 0);
  const store = [
    first,
    cluster.backUp('next', 0.25),
    cluster.backUp('again', 0.5, { schedule: first.manifest.schedule }),
  ];
  expect(await deletedBy(cluster, store, { last: 3 })).toEqual([]);
});

test('--max-age counts from the newest backup, however late this clock says it is', async () => {
  const cluster = new WritingCluster();
  const store = [cluster.backUp('first', 0), cluster.backUp('newest', 1.5)];
  const byClone = cluster.clone().backUp('a day later', 24, { schedule: undefined });
  expect(await deletedBy(cluster, [...store, byClone], { withinSeconds: 7_200 })).toEqual([]);
});

test('an unnumbered backup gets the week of grace only if it is no newer than the last backup before the restore', async () => {
  const cluster = new WritingCluster();
  const unnumbered = (name: string, hour: number) =>
    cluster.clone().backUp(name, hour, { lineage: undefined, schedule: { name: 'main', tick: name } });
  const store = [cluster.backUp('before', 1), unnumbered('as old', 1), unnumbered('newer', 3)];
  cluster.history = mergeHistories(cluster.history, decisionNow(cluster.history, startMs + 2 * hourMs));
  store.push(
    cluster.backUp('after, by a slow clock', 4, { clockHours: -4, isOnNode: true }),
    cluster.backUp('last', 5),
  );
  expect(await deletedBy(cluster, store, { last: 1 })).toEqual(['after, by a slow clock', 'newer']);
});

test('handles a restore that has no earlier backups', async () => {
  const cluster = new WritingCluster();
  restore(cluster, { planned: 0, done: 0 });
  expect(await deletedBy(cluster, [], { last: 1 })).toEqual([]);
  expect(await deletedBy(cluster, [cluster.backUp('a', 1), cluster.backUp('b', 2)], { last: 1 })).toEqual(['a']);
});

test('the last backup before a loss of data stays until the owner releases it', async () => {
  const cluster = new WritingCluster();
  const large = cluster.backUp('large', 0, { keys: 1_000 });
  const store = [large, cluster.backUp('small', 1, { keys: 3 })];
  expect(await deletedBy(cluster, store, { last: 1 })).toEqual([]);
  cluster.history.answers = [{ id: `intended-${'0'.repeat(20)}`, number: 3, released: [backupDigest(large)] }];
  expect(await deletedBy(cluster, store, { last: 1 })).toEqual(['large']);
});

describe("an earlier installation's backups, once adopted,", () => {
  const answerId = (kind: string) => `${kind}-${'0'.repeat(20)}`;
  function adopt(hours: readonly number[], more = {}) {
    const [earlier, cluster] = [new WritingCluster(), new WritingCluster()];
    const adopted = hours.map((hour) => earlier.backUp(`adopted ${hour}`, hour, more));
    const answers = [
      { id: answerId('ours'), number: 1, adopted: adopted.map(backupDigest) },
      { id: answerId('intended'), number: 1 },
    ];
    cluster.history = { ...cluster.history, answers };
    return { earlier, cluster, store: [...adopted, cluster.backUp('own 10', 10), cluster.backUp('own 11', 11)] };
  }

  test('expire by the rules, unlike those that were not adopted', async () => {
    const { cluster, store } = adopt([0, 1]);
    const others = [
      new WritingCluster().backUp('stranger', 0, { signature: { certificate: '', at: '', value: '' } }),
      cluster.clone().backUp('unnumbered', 0, { lineage: undefined, outside: 'left' }),
    ];
    expect(await deletedBy(cluster, [...others, ...store], { last: 3 })).toEqual(['adopted 0']);
    expect(await deletedBy(cluster, [...others, ...store], { last: 1 })).toEqual(['adopted 0', 'adopted 1', 'own 10']);
  });

  test('still expire if there is an unnumbered backup, which is no evidence of a running clone', async () => {
    const unnumbered = { lineage: undefined, outside: 'left' };
    const { earlier, cluster, store } = adopt([0], unnumbered);
    const all = [...store, earlier.backUp('not adopted', 1, unnumbered)];
    expect(await deletedBy(cluster, all, { last: 2 })).toEqual(['adopted 0']);
  });

  test("never cause one of the cluster's own backups to be deleted", async () => {
    const { cluster, store } = adopt([20, 21]);
    const { keep, remove } = await planFor(cluster, store, { last: 2 });
    expect(keep.map(({ snapshot }) => snapshot.name)).toEqual(['adopted 21', 'adopted 20', 'own 11', 'own 10']);
    expect(remove).toEqual([]);
  });

  test('get a week of grace', async () => {
    const { cluster, store } = adopt([0, 1]);
    cluster.history = { ...cluster.history, decided: { at: new Date(startMs + 5 * hourMs).toISOString(), number: 0 } };
    expect(await deletedBy(cluster, store, { last: 1 })).toEqual(['own 10']);
  });

  test('stay if their cluster turns out to be running', async () => {
    const { earlier, cluster, store } = adopt([0, 1]);
    expect(await deletedBy(cluster, [...store, earlier.backUp('alive', 12)], { last: 2 })).toEqual([]);
  });
});
