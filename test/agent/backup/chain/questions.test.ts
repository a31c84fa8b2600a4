/** What the agents ask about a store, and what each answer does to `latest` and to retention. */
import { expect, test } from '@jest/globals';
import { reviewStore, type ReviewContext } from '../../../../agent/backup/chain/questions.ts';
import { planRetention } from '../../../../core/backups/retention/plan-retention.ts';
import { keepAfterAllId, setAsideId, shrinkId } from '../../../../core/data/snapshot/answers.ts';
import { emptyHistory, mergeHistories } from '../../../../core/data/snapshot/lineage.ts';
import { currentHistories, readHistories } from '../../../../core/data/snapshot/stored-histories.ts';
import { hourMs, startMs, WritingCluster, type NumberedBackup } from '../../../support/suites/histories.ts';

const cluster = { name: 'prod', uid: 'uid-1' };
/** These clusters have no CA, so any signature is another installation's. */
const foreign = { signature: { certificate: '', at: '', value: '' } };

function scheduleWith(version: number, recipient: string): ReviewContext['schedule'] {
  const settings = { schedule: { name: 'main', store: 's', version, at: '' }, store: { version: 1, at: '' } };
  return { name: 'main', settings, recipients: [recipient] };
}

function review({ history }: WritingCluster, store: readonly NumberedBackup[], more: Partial<ReviewContext> = {}) {
  const schedule = scheduleWith(1, 'age1old');
  const backups = store.map((backup) => ({
    ...backup,
    isSigned: backup.manifest.signature === undefined && backup.name !== 'by hand',
  }));
  return reviewStore(backups, {
    cluster,
    member: undefined,
    history,
    schedule,
    silentNodes: [],
    startedMs: 0,
    nowMs: startMs + 10 * hourMs,
    previousQuestions: [],
    ...more,
  });
}

/** @returns whether the ID matches a question. */
function accept(
  owner: WritingCluster,
  store: readonly NumberedBackup[],
  id: string | undefined,
  more: Partial<ReviewContext> = {},
): boolean {
  const added = review(owner, store, more).offers.get(id ?? '');
  owner.history = mergeHistories(owner.history, added ?? emptyHistory);
  return added !== undefined;
}

/** Does what the agents do without an answer. */
function settle(owner: WritingCluster, store: readonly NumberedBackup[], more: Partial<ReviewContext> = {}) {
  owner.history = mergeHistories(owner.history, review(owner, store, more).settled);
  return review(owner, store, more);
}

function retentionOf({ history }: WritingCluster, store: readonly NumberedBackup[], last: number) {
  const owner = { cluster, authority: undefined, revoked: new Set<string>(), history };
  const { signal } = new AbortController();
  return planRetention(store, { rules: { last }, owner, inUse: () => false, nowMs: Infinity, signal });
}

async function deletedBy(owner: WritingCluster, store: readonly NumberedBackup[], last: number) {
  const { remove } = await retentionOf(owner, store, last);
  return remove.map(({ snapshot }) => snapshot.name).sort();
}

const weekHours = 7 * 24;

function reinstalled() {
  const [old, fresh] = [new WritingCluster(), new WritingCluster()];
  const store = [old.backUp('a1', 0, foreign), old.backUp('a2', 1, foreign), fresh.backUp('b1', 3)];
  return { old, fresh, store, question: review(fresh, store).questions[0] };
}

test('restarts, and snapshots that the backup role has saved, raise no question', () => {
  const owner = new WritingCluster();
  const store = Array.from({ length: 40 }, (_, hour) => {
    owner.restart();
    return owner.backUp(`${hour}`, hour);
  });
  store.push(
    new WritingCluster().backUp('by hand', 41, {
      lineage: undefined,
      schedule: undefined,
      cluster: { ...cluster, name: 'context', etcdClusterId: '0' },
    }),
  );
  expect(review(owner, store)).toEqual({
    questions: [],
    offers: new Map(),
    settled: emptyHistory,
    whyUnrecorded: undefined,
  });
});

test.each([
  ['ours', ['a1']],
  ['intended', []],
] as const)('the answer %s about an earlier installation lets %j expire after a week', async (answer, deleted) => {
  const { fresh, store, question } = reinstalled();
  expect(question).toMatchObject({ kind: 'rival', name: 'a2', count: 2 });
  expect(await deletedBy(fresh, store, 2)).toEqual([]);
  expect(accept(fresh, store, question?.[answer])).toBe(true);
  expect(review(fresh, store).questions).toEqual([]);
  store.push(fresh.backUp('b2', 9 + weekHours));
  expect(await deletedBy(fresh, store, 3)).toEqual([]);
  store.push(fresh.backUp('b3', 11 + weekHours));
  expect(await deletedBy(fresh, store, 4)).toEqual(deleted);
});

test('an answer covers no backup that was added or changed after its ID was printed', async () => {
  const { old, fresh, store, question } = reinstalled();
  const added = [...store, old.backUp('a3', 2, foreign)];
  const changed = store.map((backup) =>
    backup.name === 'a1' ? { ...backup, manifest: { ...backup.manifest, node: 'x' } } : backup,
  );
  expect([added, changed, store].map((each) => accept(fresh, each, question?.ours))).toEqual([false, false, true]);
  const later = fresh.backUp('b2', 6 * weekHours);
  expect(await deletedBy(fresh, [...added, later], 2)).toEqual([]);
  expect(await deletedBy(fresh, [...changed, later], 2)).toEqual(['a2']);
});

test('ignores an answer that another writer has put in the store', async () => {
  const { fresh, store, question } = reinstalled();
  const copy = fresh.clone();
  accept(copy, store, question?.ours);
  store.push(copy.backUp('x1', 4, foreign));
  expect(review(fresh, store).questions.map(({ name }) => name)).toEqual(['x1', 'a2']);
  expect(await deletedBy(fresh, store, 1)).toEqual([]);
});

test("adopted backups never push out the cluster's own", async () => {
  const { old, fresh, store } = reinstalled();
  store.push(old.backUp('a3', 9, foreign));
  const later = { nowMs: startMs + 2 * weekHours * hourMs };
  expect(accept(fresh, store, review(fresh, store, later).questions[0]?.ours, later)).toBe(true);
  store.push(fresh.backUp('b2', 4 * weekHours));
  expect(await deletedBy(fresh, store, 2)).toEqual(['a1', 'a2']);
});

function rebuiltAfterAdoption() {
  const { fresh: production, store, question } = reinstalled();
  accept(production, store, question?.ours);
  const source = production.backUp('b2', 11);
  const rebuilt = WritingCluster.rebuiltFrom(source, 12);
  store.push(source, rebuilt.backUp('r1', 13));
  return { production, rebuilt, store, firstQuestion: question };
}

test.each([
  ['no', ['a1', 'a2']],
  ['a1', ['a2']],
] as const)(
  'a rebuilt cluster inherits an adoption without a question, if %s backup has expired',
  async (gone, deleted) => {
    const { rebuilt, store: all } = rebuiltAfterAdoption();
    const store = all.filter(({ name }) => name !== gone);
    expect(review(rebuilt, store).questions).toEqual([]);
    settle(rebuilt, store);
    expect(await deletedBy(rebuilt, store, 1)).toEqual([]);
    store.push(rebuilt.backUp('r2', 2 * weekHours));
    expect(await deletedBy(rebuilt, store, 4)).toEqual(deleted);
  },
);

test('an adoption that the owner took back under an earlier release is not inherited', async () => {
  const { rebuilt, store } = rebuiltAfterAdoption();
  const answers = [{ id: keepAfterAllId(store[1] as NumberedBackup), number: 3 }];
  rebuilt.history = mergeHistories(rebuilt.history, { ...emptyHistory, answers });
  expect(settle(rebuilt, store).questions).toEqual([]);
  expect(await deletedBy(rebuilt, [...store, rebuilt.backUp('r2', 2 * weekHours)], 4)).toEqual([]);
});

test('a rehearsal deletes no adopted backup while production runs', async () => {
  const { production, rebuilt, store } = rebuiltAfterAdoption();
  settle(rebuilt, store);
  store.push(production.backUp('b3', 24), rebuilt.backUp('r2', 2 * weekHours));
  expect(await deletedBy(rebuilt, store, 4)).toEqual([]);
});

test('backups that a rebuild has left behind stop no deletions, but keep the inherited ones until the answer', async () => {
  const original = new WritingCluster();
  const source = original.backUp('source', 0);
  const rebuilt = WritingCluster.rebuiltFrom(source, 2);
  const store = [source, original.backUp('bad', 1), rebuilt.backUp('r1', 3), rebuilt.backUp('r2', 52 * weekHours)];
  const { questions, whyUnrecorded } = settle(rebuilt, store);
  expect([questions, whyUnrecorded]).toMatchObject([[{ kind: 'left-behind', name: 'bad' }], undefined]);
  expect(await deletedBy(rebuilt, store, 1)).toEqual(['r1']);
  // `snapshot prune` offers the same answer, as long as it makes a difference.
  const { leftBehind } = await retentionOf(rebuilt, store, 1);
  expect(leftBehind.map(setAsideId)).toEqual([questions[0]?.intended]);
  expect((await retentionOf(rebuilt, store.slice(1), 1)).leftBehind).toEqual([]);
  accept(rebuilt, store, questions[0]?.intended);
  expect(await deletedBy(rebuilt, store, 1)).toEqual(['r1', 'source']);
});

test('agents whose backups have forked agree on one node to take the next', () => {
  const one = new WritingCluster();
  const store = [one.backUp('shared', 0)];
  const other = one.clone();
  store.push(one.backUp('a', 1, { node: 'cp2' }), other.backUp('b', 1, { node: 'cp3' }));
  one.history = other.history = mergeHistories(one.history, other.history);
  expect(review(one, store)).toMatchObject({ questions: [], whyUnrecorded: expect.any(String), recorder: 'cp2' });
  store.push(one.backUp('c', 2));
  expect(review(other, store).recorder).toBeUndefined();
});

test('a new CA leaves our earlier backups behind, and stops nothing', () => {
  const owner = new WritingCluster();
  const store = [owner.backUp('a1', 0, foreign)];
  for (const backups of [store, [...store, owner.backUp('a2', 1)]]) {
    expect(review(owner, backups).questions).toMatchObject([{ kind: 'left-behind', name: 'a1' }]);
  }
});

test('a second reinstall needs no answer about the installation that the first one has answered for', () => {
  const { fresh, store, question } = reinstalled();
  accept(fresh, store, question?.intended);
  const third = new WritingCluster();
  const backups = [...store.slice(0, 2), fresh.backUp('b2', 4, foreign), third.backUp('c1', 5)];
  expect(review(third, backups).questions).toMatchObject([
    { kind: 'rival', name: 'b2' },
    { kind: 'left-behind', name: 'a2' },
  ]);
});

test('adopted backups stay if their cluster turns out to be running', async () => {
  const { old, fresh, store, question } = reinstalled();
  accept(fresh, store, question?.ours);
  store.push(old.backUp('a3', 24, foreign), fresh.backUp('b2', 2 * weekHours));
  expect(await deletedBy(fresh, store, 1)).toEqual(['b1']);
});

test.each([
  ['prod', ['the etcd cluster ID ab instead of cd']],
  ['staging', ['the name prod instead of staging', 'the etcd cluster ID ab instead of cd']],
])("a copy named %s is told what differs, before it can adopt production's backups", (name, differences) => {
  const [production, staging] = [new WritingCluster(), new WritingCluster()];
  const store = [
    production.backUp('a1', 0, { ...foreign, cluster: { ...cluster, etcdClusterId: 'ab' } }),
    staging.backUp('s1', 1, { cluster: { ...cluster, name, etcdClusterId: 'cd' } }),
  ];
  const { questions } = review(staging, store, { cluster: { ...cluster, name } });
  expect(questions).toMatchObject([{ kind: 'rival', differences }]);
});

function cloned() {
  const owner = new WritingCluster();
  const store = [owner.backUp('a1', 0)];
  const clone = owner.clone();
  store.push(clone.backUp('x1', 1), clone.backUp('x2', 2), owner.backUp('a2', 3), owner.backUp('a3', 52 * weekHours));
  return { owner, clone, store };
}

test("a clone's backups stop all deletions a year later, until the owner answers once", async () => {
  const { owner, store } = cloned();
  const { questions } = settle(owner, store, { nowMs: startMs + 52 * weekHours * hourMs });
  expect(questions).toMatchObject([{ kind: 'rival', name: 'x2', count: 2 }]);
  expect(await deletedBy(owner, store, 1)).toEqual([]);
  accept(owner, store, questions[0]?.intended);
  expect(await deletedBy(owner, store, 1)).toEqual(['a1', 'a2']);
  // The answer outlasts the backup that its ID names.
  const withoutHead = store.filter(({ name }) => name !== 'x2');
  expect(await deletedBy(owner, withoutHead, 1)).toEqual(['a1', 'a2']);
  expect(settle(owner, withoutHead).questions).toEqual([]);
});

test('adopting the backups of a clone that still runs deletes nothing', async () => {
  const { owner, clone, store } = cloned();
  const how = { nowMs: startMs + 52 * weekHours * hourMs };
  expect(accept(owner, store, review(owner, store).questions[0]?.ours, how)).toBe(true);
  expect(await deletedBy(owner, store, 1)).toEqual([]);
  store.push(clone.backUp('x3', 52.5 * weekHours), owner.backUp('a4', 60 * weekHours));
  expect(await deletedBy(owner, store, 1)).toEqual([]);
});

test.each(['a reinstall', 'a clone'])('an upgrade does not reopen %s that an earlier release had settled', (what) => {
  const { fresh, store: afterReinstall } = reinstalled();
  const { owner: cluster, store } = what === 'a clone' ? cloned() : { owner: fresh, store: afterReinstall };
  const [question] = review(cluster, store).questions;
  const previousQuestions =
    question === undefined ? [] : [{ ...question, kind: 'left-behind' as const, isAhead: undefined }];
  expect(review(cluster, store, { previousQuestions }).questions).toEqual([]);
  settle(cluster, store, { previousQuestions });
  store.push(cluster.backUp('next', 53 * weekHours));
  expect(review(cluster, store)).toMatchObject({ questions: [], whyUnrecorded: undefined });
  expect(accept(cluster, store, question?.ours)).toBe(true);
});

test("an earlier release's answer covers a schedule's backups, although it names another schedule's", async () => {
  const { owner, store } = cloned();
  owner.history = { ...owner.history, answers: [{ id: setAsideId(store[2] as NumberedBackup), number: 3 }] };
  expect(settle(owner, store).questions).toEqual([]);
  expect(await deletedBy(owner, store.toSpliced(2, 1), 1)).toEqual(['a1', 'a2']);
});

test('the next backup records that a clone has stopped, until the clone writes again', () => {
  const owner = new WritingCluster();
  const store = [owner.backUp('a1', 0)];
  const clone = owner.clone();
  store.push(clone.backUp('x1', 1), owner.backUp('a2', 2));
  const [question] = review(owner, store).questions;
  expect(question?.kind).toBe('rival');
  accept(owner, store, question?.intended);
  expect(review(owner, store)).toMatchObject({ questions: [], whyUnrecorded: expect.any(String) });
  store.push(owner.backUp('a3', 3));
  expect(review(owner, store).whyUnrecorded).toBeUndefined();
  expect(currentHistories(readHistories(store))).toMatchObject([{ head: { name: 'a3' } }]);
  store.push(clone.backUp('x2', 4));
  expect(review(owner, store).questions).toMatchObject([{ kind: 'rival', name: 'x2' }]);
  expect(currentHistories(readHistories(store))).toHaveLength(2);
});

test("another cluster's backups can be set aside, but not adopted", () => {
  const owner = new WritingCluster();
  const other = { cluster: { name: 'prod', uid: 'uid-0', etcdClusterId: 'ab' } };
  const [question] = review(owner, [owner.backUp('a1', 0, other), owner.backUp('b1', 1)]).questions;
  expect([question?.kind, question?.ours]).toEqual(['other-cluster', undefined]);
});

test('a reverted machine knows that its key is withdrawn, and keeps reporting its outdated settings', () => {
  const original = new WritingCluster();
  const first = original.backUp('a1', 0);
  const reverted = original.clone();
  const stored = { name: 'a2', sizeBytes: 4, sha256: '', compress: 'none' as const, encryptTo: ['age1new'] };
  const versions = { schedule: 2, store: 1, storeName: 's' };
  const store = [first, original.backUp('a2', 1, { stored, schedule: { name: 'main', tick: '', versions } })];
  const startedMs = startMs + 2 * hourMs;
  const previousQuestions = review(reverted, store, { startedMs }).questions;
  expect(previousQuestions).toMatchObject([{ kind: 'set-back', newerKey: { recipients: ['age1new'] } }]);
  expect(review(reverted, store, { nowMs: startMs }).questions).toEqual(previousQuestions);
  const schedule = scheduleWith(2, 'age1third');
  // An agent that saw a2 appear reports a clone, even after a restart.
  const watched = review(reverted, store).questions;
  expect(review(reverted, store, { startedMs, previousQuestions: watched }).questions).toMatchObject([
    { kind: 'rival' },
  ]);
  store.push(reverted.backUp('r1', 2_000));
  const [later] = review(reverted, store, { previousQuestions, schedule }).questions;
  expect([later?.kind, later?.newerKey]).toEqual(['set-back', undefined]);
});

test('accepting a loss lets the larger backups expire, but covers no other loss', async () => {
  const owner = new WritingCluster();
  const holdsLess = { than: 'large 2', why: '', since: 'small' };
  const store = [
    owner.backUp('huge', 0, { keys: 9_000 }),
    owner.backUp('large 1', 1, { keys: 900 }),
    owner.backUp('large 2', 2, { keys: 900 }),
    owner.backUp('small', 3, { keys: 90, holdsLess }),
  ];
  expect(await deletedBy(owner, store, 1)).toEqual(['large 1']);
  expect(accept(owner, store, shrinkId({ ...holdsLess, since: 'another' }))).toBe(false);
  expect(accept(owner, store, shrinkId(holdsLess))).toBe(true);
  expect(review(owner, store).whyUnrecorded).toBeDefined();
  store.push(owner.backUp('tiny', 4, { keys: 9 }));
  expect(await deletedBy(owner, store, 1)).toEqual(['large 1', 'large 2']);
});

test("neither a planted answer nor a restore ends the question about backups that the agents don't remember", () => {
  const original = new WritingCluster();
  const store = [original.backUp('a1', 0)];
  const reverted = original.clone();
  store.push(original.backUp('a2', 1, { revision: 50 }), reverted.backUp('r1', 3));
  const how = { startedMs: startMs + 2 * hourMs };
  const [question] = review(reverted, store, how).questions;
  const planter = new WritingCluster({ ...emptyHistory, answers: [{ id: question?.intended ?? '', number: 1 }] });
  store.push(planter.backUp('planted', -2_000, foreign));
  reverted.history = { ...reverted.history, timeline: { number: 2, revision: 50, at: '2027-01-02T00:00:00Z' } };
  expect(review(reverted, store, how)).toMatchObject({
    questions: [{ kind: 'set-back' }, { name: 'planted' }],
    settled: emptyHistory,
  });
});

test('accepting a loss releases no backup if more data has been lost since its ID was printed', async () => {
  const owner = new WritingCluster();
  const first = { than: 'large', why: '', since: 'small' };
  const second = { ...first, since: 'tiny' };
  const store = [
    owner.backUp('large', 0, { keys: 900 }),
    owner.backUp('small', 1, { keys: 90, holdsLess: first }),
    owner.backUp('tiny', 2, { keys: 9, holdsLess: second }),
  ];
  expect(accept(owner, store, shrinkId(first))).toBe(true);
  expect(await deletedBy(owner, store, 1)).toEqual([]);
  expect(accept(owner, store, shrinkId(second))).toBe(true);
  expect(await deletedBy(owner, store, 1)).toEqual(['large', 'small']);
});

test.each([
  [49, true],
  [50, false],
])('at revision %i, forgotten backups of revision 50 count as later data: %s', (revision, isAhead) => {
  const original = new WritingCluster();
  const store = [original.backUp('a1', 0)];
  const reverted = original.clone();
  store.push(original.backUp('a2', 1, { revision: 50 }));
  const how = { startedMs: startMs + 2 * hourMs, member: { etcdClusterId: 'ab', revision } };
  expect(review(reverted, store, how).questions).toMatchObject([{ kind: 'set-back', isAhead }]);
});

test('a revert is reported however many other clusters share the folder', () => {
  const original = new WritingCluster();
  const store = [original.backUp('a1', 0)];
  const reverted = original.clone();
  store.push(original.backUp('a2', 1));
  for (const name of 'bcdefghijklm') {
    store.push(new WritingCluster().backUp(name, 2, { ...foreign, cluster: { name, uid: name, etcdClusterId: '1' } }));
  }
  expect(review(reverted, store, { startedMs: startMs + 3 * hourMs }).questions[0]?.kind).toBe('set-back');
});

test("our next backup doesn't answer the question about another CA's snapshot without a number", () => {
  const owner = new WritingCluster();
  const first = owner.backUp('a1', 0);
  const numbered = new WritingCluster().backUp('theirs', 1, foreign);
  const theirs = { ...numbered, manifest: { ...numbered.manifest, lineage: undefined } };
  const previousQuestions = review(owner, [first, theirs]).questions;
  expect(previousQuestions.map(({ kind }) => kind)).toEqual(['rival']);
  const later = review(owner, [first, theirs, owner.backUp('a2', 2)], { previousQuestions });
  expect(later.questions.map(({ kind }) => kind)).toEqual(['rival']);
});

test('backups that are no longer explained raise a question, although they were left behind before', () => {
  const { fresh, store, question } = reinstalled();
  accept(fresh, store, question?.intended);
  const third = new WritingCluster();
  const [withAnswer, ours] = [fresh.backUp('b2', 4, foreign), third.backUp('c1', 5)];
  const previousQuestions = review(third, [...store.slice(0, 2), withAnswer, ours]).questions;
  expect(settle(third, [...store.slice(0, 2), ours], { previousQuestions }).questions).toMatchObject([
    { kind: 'rival', name: 'a2' },
  ]);
});

test("renaming a rehearsal doesn't release the backups that it shares with production", async () => {
  const production = new WritingCluster();
  const source = production.backUp('source', 0);
  const rehearsal = WritingCluster.rebuiltFrom(source, 2);
  const store = [source, production.backUp('later', 1), rehearsal.backUp('r1', 52 * weekHours)];
  const previousQuestions = review(rehearsal, store).questions;
  settle(rehearsal, store, { previousQuestions, cluster: { ...cluster, name: 'staging' } });
  expect(await deletedBy(rehearsal, store, 1)).toEqual([]);
});
