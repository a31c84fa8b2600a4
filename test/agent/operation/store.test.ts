import { beforeEach, describe, expect, test } from '@jest/globals';
import { appendFileSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as v from 'valibot';
import type { JournalRecord } from '../../../core/cluster/operation/journal.ts';
import { plan as planSchema } from '../../../core/cluster/operation/plan.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { Killed, stoppable } from './steps/stoppable-files.ts';

const stop = stoppable();
const { OperationStore, closedOperationsFileName } = await import('../../../agent/operation/store.ts');

const work = temporaryFolder();

let count = 0;
let stateDirectory = '';
let store = new OperationStore({ stateDirectory: work, node: 'n1' });
const plan = planOf('stage: n1', 'stop!: n1 n2');
const other: Plan = { ...plan, id: 'r-00000', title: 'restore other.db', createdAt: '2026-11-21T09:00:00.000Z' };
const begun: JournalRecord = { event: 'begun', step: 'stage.n1', at: '2026-11-21T08:00:01.000Z' };
const closed: JournalRecord = { event: 'closed', at: '2026-11-21T08:00:02.000Z', outcome: 'withdrawn', by: 'anna' };
const folder = (id = plan.id) => join(stateDirectory, 'operations', id);
const journalFile = (id = plan.id) => join(folder(id), 'journal.jsonl');

beforeEach(() => {
  Object.assign(stop, { after: Infinity, done: [] });
  stateDirectory = join(work, String((count += 1)));
  store = new OperationStore({ stateDirectory, node: 'n1' });
});

test('stores an operation unchanged, readable only by root', async () => {
  expect(await store.open()).toBeUndefined();
  expect(await store.all()).toEqual([]);
  await store.begin(plan);
  expect(await store.read(plan.id)).toEqual({ plan, journal: [], closed: false });
  expect((await store.open())?.plan).toEqual(plan);
  expect(statSync(folder()).mode & 0o777).toBe(0o700);
  expect(statSync(join(folder(), 'plan.json')).mode & 0o777).toBe(0o600);
  expect(statSync(journalFile()).mode & 0o777).toBe(0o600);
});

test('keeps the journal when the same plan is opened again', async () => {
  await store.begin(plan);
  await store.append(plan.id, begun);
  await store.begin(structuredClone(plan));
  expect((await store.read(plan.id)).journal).toEqual([begun]);
});

describe('opening an operation', () => {
  test.each<[what: string, before: Plan, isClosed: boolean, wanted: Plan, reason: Reason | undefined]>([
    ['is refused while another operation is open', plan, false, other, 'operation-open'],
    ['succeeds once the previous operation is closed', plan, true, other, undefined],
    ['is refused if the same operation was already closed', plan, true, plan, 'operation-differs'],
    [
      'is refused if its ID exists with a different plan',
      plan,
      false,
      { ...plan, title: 'restore another.db' },
      'operation-differs',
    ],
  ])('%s', async (_what, before, isClosed, wanted, reason) => {
    await store.begin(before);
    if (isClosed) await store.append(before.id, closed);
    const kept = readdirSync(join(stateDirectory, 'operations'));
    if (reason === undefined) {
      await store.begin(wanted);
      expect((await store.all()).map((each) => each.plan.id)).toEqual([wanted.id, before.id]);
    } else {
      await expect(store.begin(wanted)).rejects.toMatchObject({ reason, exit: 5, node: 'n1' });
      expect(readdirSync(join(stateDirectory, 'operations'))).toEqual(kept);
      expect((await store.read(before.id)).plan).toEqual(before);
    }
  });

  test('names the operation that is already open, and who started it', async () => {
    await store.begin(plan);
    await expect(store.begin(other)).rejects.toMatchObject({
      what: 'operation r-7kq2m is not finished',
      why: 'restore demo.db, started by anna@laptop; only one operation can run at a time',
      next: 'kubectl etcd operation show r-7kq2m; then resume, roll back or abandon the operation',
    });
  });

  test.each(['..', '../../etc', 'r-7kq2m/..', 'R-7KQ2M', ''])('rejects an ID that could be a path: %j', async (id) => {
    await expect(store.read(id)).rejects.toThrow('it is not an operation ID');
  });
});

test('opens an operation atomically, and can retry after an interruption at any file operation', async () => {
  for (let after = 0, ended = false; !ended; after += 1) {
    stateDirectory = join(work, `stopped-${after}`);
    store = new OperationStore({ stateDirectory, node: 'n1' });
    Object.assign(stop, { after, done: [] });
    ended = await store.begin(plan).then(
      () => true,
      (error: unknown) => {
        if (!(error instanceof Killed)) throw error;
        return false;
      },
    );
    stop.after = Infinity;
    const kept = await store.all();
    expect([[], [{ plan, journal: [], closed: false }]]).toContainEqual(kept);
    if (ended) expect(kept).toHaveLength(1);
    else expect(after).toBeLessThan(20);
    await store.begin(plan);
    expect(await store.all()).toHaveLength(1);
    expect(readdirSync(join(stateDirectory, 'operations'))).toEqual([plan.id]);
  }
});

test('opens an operation even if a killed agent left its directory half written', async () => {
  const part = join(stateDirectory, 'operations', `.${plan.id}.part`);
  mkdirSync(part, { recursive: true });
  writeFileSync(join(part, 'plan.json'), '{"format":');
  await store.begin(plan);
  expect(await store.read(plan.id)).toEqual({ plan, journal: [], closed: false });
});

test('keeps earlier journal records and can still append after a write is cut off at any byte', async () => {
  await store.begin(plan);
  await store.append(plan.id, begun);
  const torn = JSON.stringify({ event: 'done', step: 'stage.n1', at: begun.at, tookMs: 3, result: { ü: 'ß' } });
  const bytes = Buffer.from(torn);
  for (let length = 0; length <= bytes.length; length += 1) {
    writeFileSync(journalFile(), `${JSON.stringify(begun)}\n`);
    appendFileSync(journalFile(), bytes.subarray(0, length));
    expect((await store.read(plan.id)).journal).toEqual([begun]);
    await store.append(plan.id, closed);
    expect(await store.read(plan.id)).toEqual({ plan, journal: [begun, closed], closed: true });
  }
  expect(readFileSync(journalFile(), 'utf8').split('\n')).toHaveLength(3);
});

test('reports a journal that is corrupt in the middle, and opens no other operation', async () => {
  await store.begin(plan);
  await store.append(plan.id, begun);
  writeFileSync(journalFile(), `{"event":"clo\n${readFileSync(journalFile(), 'utf8')}`);
  await expect(store.read(plan.id)).rejects.toMatchObject({ reason: 'operation-unreadable' });
  await expect(store.begin(other)).rejects.toMatchObject({ reason: 'operation-unreadable' });
});

test('reports an unknown operation', async () => {
  await expect(store.read('r-99999')).rejects.toMatchObject({ reason: 'unknown-operation', exit: 2 });
});

describe('an operation from another version, with unknown steps', () => {
  const unknownSteps = (id: string) =>
    writeFileSync(join(folder(id), 'plan.json'), JSON.stringify({ ...plan, id, kind: 'of-tomorrow' }));

  test('blocks nothing if it is closed', async () => {
    await store.begin(other);
    await store.append(other.id, begun);
    await store.append(other.id, closed);
    unknownSteps(other.id);
    expect(await store.all()).toEqual([]);
    await store.begin(plan);
    expect((await store.open())?.plan.id).toBe(plan.id);
  });

  test('blocks new operations if it is open', async () => {
    await store.begin(other);
    await store.append(other.id, begun);
    unknownSteps(other.id);
    await expect(store.all()).rejects.toMatchObject({ reason: 'operation-unreadable' });
    await expect(store.begin(plan)).rejects.toMatchObject({ reason: 'operation-unreadable' });
  });
});

describe('closed operations', () => {
  const numbered = (number: number): Plan => ({
    ...plan,
    id: `r-${String(number).padStart(5, '0')}`,
    createdAt: new Date(Date.UTC(2026, 0, 1, number)).toISOString(),
  });
  const saved: JournalRecord = {
    event: 'done',
    step: 'stage.n1',
    at: begun.at,
    tookMs: 1,
    result: { file: 'before.db', revision: 7, clusterId: 'c0ffee' },
  };
  const end = async ({ id, createdAt }: Plan, outcome: 'done' | 'abandoned' = 'done') =>
    store.append(id, { event: 'closed', at: createdAt, outcome, by: 'anna' });
  const indexFile = () => join(stateDirectory, closedOperationsFileName);
  const anew = () => new OperationStore({ stateDirectory, node: 'n1' });
  const ids = (operations: readonly { readonly plan: Plan }[]) => operations.map((operation) => operation.plan.id);

  test("aren't read again to find the open operation or list snapshots", async () => {
    for (const each of [numbered(1), numbered(2)]) {
      await store.begin(each);
      await store.append(each.id, saved);
      await end(each);
    }
    await store.begin(plan);
    await store.append(plan.id, saved);
    writeFileSync(join(folder(plan.id), 'before.db'), 'open');
    writeFileSync(join(folder('r-00001'), 'before.db'), 'closed');
    const snapshots = [
      { path: join(folder(plan.id), 'before.db'), sizeBytes: 4 },
      { path: join(folder('r-00001'), 'before.db'), sizeBytes: 6, takenAt: saved.at, revision: 7, clusterId: 'c0ffee' },
    ];
    expect(await store.snapshots()).toMatchObject(snapshots);
    for (const id of ['r-00001', 'r-00002']) {
      for (const file of ['plan.json', 'journal.jsonl']) rmSync(join(folder(id), file));
    }
    for (const each of [store, anew()]) {
      expect((await each.open())?.plan.id).toBe(plan.id);
      expect(await each.snapshots()).toMatchObject(snapshots);
      expect(ids(await each.all())).toEqual([plan.id]);
    }
  });

  test.each([
    ['gone', () => rmSync(indexFile())],
    ['truncated', () => writeFileSync(indexFile(), readFileSync(indexFile()).subarray(0, 60))],
    ['garbage', () => writeFileSync(indexFile(), '\0{"id":"r-00001"}\n[]\n')],
    [
      'a folder',
      () => {
        rmSync(indexFile());
        mkdirSync(indexFile());
      },
    ],
  ])('are read from their journals if the index is %s', async (_what, spoil) => {
    await store.begin(numbered(1));
    await end(numbered(1), 'abandoned');
    expect(await store.open()).toBeUndefined();
    spoil();
    const outcomes: string[] = [];
    await anew().all(({ outcome }) => outcomes.push(outcome) > 0);
    expect(outcomes).toEqual(['abandoned']);
    // An operation whose directory was deleted disappears, even if the index lists it.
    rmSync(folder('r-00001'), { recursive: true });
    expect(await anew().all()).toEqual([]);
  });

  test('are read only once to find out which cluster IDs they replaced', async () => {
    for (const each of [numbered(1), numbered(2)]) {
      await store.begin(each);
      await end(each);
    }
    const read: string[] = [];
    const of = (operation: { readonly plan: Plan }) => [{ from: String(read.push(operation.plan.id)), to: 'c0ffee' }];
    const first = await store.clusterReplacements(of);
    expect(first).toHaveLength(2);
    for (const each of [store, anew()]) expect(await each.clusterReplacements(of)).toEqual(first);
    expect(read.sort()).toEqual(['r-00001', 'r-00002']);
  });

  test('include an operation that another process closed', async () => {
    await store.begin(plan);
    expect((await store.open())?.plan.id).toBe(plan.id);
    await anew().append(plan.id, closed);
    expect(await store.open()).toBeUndefined();
  });

  test('are listed page by page after the open operation, without duplicates even if that closes between pages', async () => {
    const all = Array.from({ length: 230 }, (_, at) => numbered(at));
    for (const each of all) {
      mkdirSync(folder(each.id), { recursive: true });
      writeFileSync(join(folder(each.id), 'plan.json'), JSON.stringify(each));
      writeFileSync(journalFile(each.id), `${JSON.stringify({ ...closed, at: each.createdAt })}\n`);
    }
    await store.begin(plan);
    const first = await store.page('');
    await store.append(plan.id, { ...closed, at: '2027-01-01T00:00:00.000Z' });
    const second = await store.page(first.next ?? '');
    const third = await store.page(second.next ?? '');
    expect([first, second, third].map(({ operations }) => operations.length)).toEqual([101, 100, 30]);
    expect(third.next).toBeUndefined();
    const newestFirst = all.map(({ id }) => id).reverse();
    expect([first, second, third].flatMap(({ operations }) => ids(operations))).toEqual([plan.id, ...newestFirst]);
    expect(ids(await store.all())).toEqual([plan.id, ...newestFirst]);
  });
});

describe('changing the plan of an open operation', () => {
  const begin = async (step: string) => store.append(plan.id, { ...begun, step });
  const newer = v.parse(planSchema, { ...plan, version: 2, nodes: ['n1'], phases: plan.phases.slice(0, 2) });

  test('replaces the plan idempotently, and keeps the previous one', async () => {
    await store.begin(plan);
    await begin('stage.n1');
    await store.replacePlan(newer);
    await store.replacePlan(newer);
    expect((await store.read(plan.id)).plan).toEqual(newer);
    expect(JSON.parse(readFileSync(join(folder(), 'plan-1.json'), 'utf8'))).toEqual(plan);
    expect((await store.read(plan.id)).journal).toHaveLength(1);
  });

  test.each<[string, () => Promise<void>, Plan]>([
    ["that isn't newer", () => store.replacePlan(newer), { ...plan, title: 'another' }],
    ['that drops a started step', () => begin('stop.n1'), { ...newer, phases: plan.phases.slice(0, 1) }],
    ['for a closed operation', () => store.append(plan.id, closed), newer],
  ])('refuses a plan %s', async (_, first, wanted) => {
    await store.begin(plan);
    await first();
    await expect(store.replacePlan(wanted)).rejects.toMatchObject({ reason: 'operation-differs', exit: 5 });
    expect((await store.read(plan.id)).plan).not.toEqual(wanted);
  });

  test('leaves either the old or the new plan when killed at any point', async () => {
    for (let after = 0; after < 40; after += 1) {
      stateDirectory = join(work, String((count += 1)));
      store = new OperationStore({ stateDirectory, node: 'n1' });
      Object.assign(stop, { after: Infinity, done: [] });
      await store.begin(plan);
      Object.assign(stop, { after, done: [] });
      const ended = await store.replacePlan(newer).then(
        () => true,
        (error: unknown) => {
          if (error instanceof Killed) return false;
          throw error;
        },
      );
      Object.assign(stop, { after: Infinity, done: [] });
      expect([plan, newer]).toContainEqual((await store.read(plan.id)).plan);
      await store.replacePlan(newer);
      expect((await store.read(plan.id)).plan).toEqual(newer);
      if (ended) return;
    }
    throw new Error('it does not end');
  });
});

test('lets only a repair run during a stalled operation, which then waits for it', async () => {
  const steps = [{ id: 'start', node: 'n1', does: { kind: 'start' as const, workloads: [] } }];
  const repair: Plan = { ...plan, id: 'f-23456', kind: 'config-repair' };
  const refused = { reason: 'operation-open' } as const;
  await store.begin({ ...plan, phases: [{ name: 'start', what: '', steps }] });
  await store.append(plan.id, { ...begun, step: 'start' });
  await expect(store.begin(repair)).rejects.toMatchObject(refused);
  const failure = { reason: 'not-started', what: 'etcd keeps exiting' } as const;
  await store.append(plan.id, { event: 'failed', step: 'start', at: begun.at, tookMs: 1, failure });
  await expect(store.begin(other)).rejects.toMatchObject(refused);
  await store.begin(repair);
  await expect(store.begin({ ...repair, id: 'f-34567' })).rejects.toMatchObject(refused);
  await expect(store.assertMayContinue(plan.id)).rejects.toMatchObject(refused);
  await store.append(repair.id, closed);
  await store.assertMayContinue(plan.id);
});
