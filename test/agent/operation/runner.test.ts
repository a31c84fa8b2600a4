/**
 * Tests the runner with real steps and a real journal. The test controls when a download from another node finishes.
 */
import { beforeEach, expect, jest, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import { ReceivedFileHashes } from '../../../agent/operation/received-file-hashes.ts';
import { StepRunner } from '../../../agent/operation/runner.ts';
import type { ConnectedStepContext } from '../../../agent/operation/steps/step.ts';
import { OperationStore } from '../../../agent/operation/store.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { StepEvent } from '../../../core/cluster/operation/messages.ts';
import type { Plan, NodeStep } from '../../../core/cluster/operation/plan.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { until } from '../../support/local/until.ts';

const snapshot = readFileSync(resolve(import.meta.dirname, '../../core/data/snapshot/fixtures/etcd-3.5.db'));
const receive = (file: string): NodeStep => ({
  id: file,
  node: 'n1',
  does: {
    kind: 'receive',
    file,
    sizeBytes: snapshot.length,
    sha256: createHash('sha256').update(snapshot).digest('hex'),
    from: 'n2',
  },
});
const one = receive('one.db');
const two = receive('two.db');
const plan: Plan = { ...planOf('stage: n1'), phases: [{ name: 'stage', what: 'stage', steps: [one, two] }] };

const work = temporaryFolder();
let count = 0;
let store = new OperationStore({ stateDirectory: work, node: 'n1' });
let runner = runnerOf();
/** The downloads requested from the other node, each with a callback that completes or fails it. */
let fetched: { file: string; answer: (failure?: Error) => void }[] = [];

function runnerOf(): StepRunner {
  return new StepRunner({
    node: 'n1',
    store,
    contextFor: ({ id: operation }, progress) =>
      ({
        node: 'n1',
        operation,
        progress,
        receivedFiles: new ReceivedFileHashes(),
        folder: store.folderOf(operation),
        signal: new AbortController().signal,
        fetch: (_from, file) => {
          const { promise, resolve: answer, reject } = Promise.withResolvers<undefined>();
          fetched.push({ file, answer: (failure) => (failure === undefined ? answer(undefined) : reject(failure)) });
          return pieces(promise);
        },
      }) as Partial<ConnectedStepContext> as ConnectedStepContext,
  });
}

async function* pieces(whole: Promise<undefined>): AsyncGenerator<Buffer, void, undefined> {
  yield snapshot.subarray(0, 1000);
  await whole;
  yield snapshot.subarray(1000, 2000);
  yield snapshot.subarray(2000);
}

beforeEach(async () => {
  store = new OperationStore({ stateDirectory: join(work, String((count += 1))), node: 'n1' });
  runner = runnerOf();
  fetched = [];
  await store.begin(plan);
});

const journal = async () =>
  (await store.read(plan.id)).journal.map((record) =>
    'step' in record ? `${record.event} ${record.step}` : record.event,
  );

async function lastOf(events: AsyncIterable<StepEvent>): Promise<StepEvent | undefined> {
  let last: StepEvent | undefined;
  for await (const event of events) last = event;
  return last;
}

/** Yields to the event loop long enough for any unwanted action to happen. */
async function meanwhile(): Promise<void> {
  for (let turns = 0; turns < 200; turns += 1) await turn();
}

test('writes a journal record before and after a step', async () => {
  const ended = lastOf(runner.run(plan.id, one, 'do'));
  await until(() => fetched.length === 1);
  expect(await journal()).toEqual(['begun one.db']);
  fetched[0]?.answer();
  expect(await ended).toMatchObject({ event: 'done' });
  expect(await journal()).toEqual(['begun one.db', 'done one.db']);
  expect(readFileSync(join(store.folderOf(plan.id), 'one.db'))).toEqual(snapshot);
});

test('runs a step once for concurrent requests, and reports the result to all of them', async () => {
  const asked = [runner.run(plan.id, one, 'do'), runner.run(plan.id, one, 'do')].map(lastOf);
  await until(() => fetched.length > 0);
  asked.push(lastOf(runner.run(plan.id, one, 'do')));
  await meanwhile();
  expect(fetched).toHaveLength(1);
  fetched[0]?.answer(new Failure({ reason: 'link-lost', what: 'the other node has gone' }));
  const [first, ...others] = await Promise.all(asked);
  expect(first).toMatchObject({ event: 'failed', failure: { what: 'the other node has gone' } });
  for (const other of others) expect(other).toEqual(first);
  expect(await journal()).toEqual(['begun one.db', 'failed one.db']);
});

test('continues a step when the client disconnects, and reports the result to a client that connects later', async () => {
  for await (const event of runner.run(plan.id, one, 'do')) {
    expect(event).toMatchObject({ event: 'progress', text: 'from n2', doneBytes: 1000 });
    break;
  }
  const late = lastOf(runner.run(plan.id, one, 'do'));
  fetched[0]?.answer();
  expect(await late).toMatchObject({ event: 'done' });
  expect(fetched).toHaveLength(1);
});

test('skips byte counts that follow each other closely, but reports the last one', async () => {
  using _clock = jest.spyOn(performance, 'now').mockReturnValue(0);
  const counts = [];
  for await (const event of runner.run(plan.id, one, 'do')) {
    if (event.event === 'progress') counts.push(event.doneBytes);
    fetched[0]?.answer();
  }
  expect(counts).toEqual([1000, snapshot.length]);
});

test('returns the recorded result of a completed step without running it again', async () => {
  const first = lastOf(runner.run(plan.id, one, 'do'));
  await until(() => fetched.length === 1);
  fetched[0]?.answer();
  const done = await first;
  rmSync(join(store.folderOf(plan.id), 'one.db'));
  expect(await lastOf(runnerOf().run(plan.id, one, 'do'))).toEqual(done);
  expect(fetched).toHaveLength(1);
});

test('runs a step again after an agent crash or a failure', async () => {
  await store.append(plan.id, { event: 'begun', step: one.id, at: new Date().toISOString() });
  for (const failure of [new Error('the other node has gone'), undefined]) {
    fetched = [];
    const ended = lastOf(runner.run(plan.id, one, 'do'));
    await until(() => fetched.length === 1);
    fetched[0]?.answer(failure);
    expect(await ended).toMatchObject({ event: failure === undefined ? 'done' : 'failed' });
  }
  expect(await journal()).toEqual(['begun one.db', 'begun one.db', 'failed one.db', 'begun one.db', 'done one.db']);
});

test('runs one step at a time', async () => {
  const ended = [runner.run(plan.id, one, 'do'), runner.run(plan.id, two, 'do')].map(lastOf);
  await until(() => fetched.length > 0);
  await meanwhile();
  expect(fetched.map(({ file }) => file)).toEqual(['one.db']);
  expect(await journal()).toEqual(['begun one.db']);
  fetched[0]?.answer();
  await until(() => fetched.length > 1);
  expect(await journal()).toEqual(['begun one.db', 'done one.db', 'begun two.db']);
  expect(runner.isBusy).toBe(true);
  fetched[1]?.answer();
  expect(await Promise.all(ended)).toMatchObject([{ event: 'done' }, { event: 'done' }]);
  expect(runner.isBusy).toBe(false);
});

test('the step runner counts as busy from the moment a step is queued', async () => {
  expect(runner.isBusy).toBe(false);
  const ended = lastOf(runner.run(plan.id, one, 'do'));
  expect(runner.isBusy).toBe(true);
  await until(() => fetched.length === 1);
  fetched[0]?.answer();
  await ended;
  expect(runner.isBusy).toBe(false);
});

test('skips the undo of a step that never began, and undoes a started step once', async () => {
  expect(await lastOf(runner.run(plan.id, one, 'undo'))).toEqual({ event: 'done', tookMs: 0 });
  expect(await journal()).toEqual([]);
  const ended = lastOf(runner.run(plan.id, one, 'do'));
  await until(() => fetched.length === 1);
  // An undo requested while the step runs waits for it to end.
  const undone = lastOf(runner.run(plan.id, one, 'undo'));
  await meanwhile();
  expect(await journal()).toEqual(['begun one.db']);
  fetched[0]?.answer();
  expect(await ended).toMatchObject({ event: 'done' });
  expect(await undone).toMatchObject({ event: 'done' });
  expect(existsSync(join(store.folderOf(plan.id), 'one.db'))).toBe(false);
  expect(await lastOf(runner.run(plan.id, one, 'undo'))).toEqual({ event: 'done', tookMs: 0 });
  expect(await journal()).toEqual(['begun one.db', 'done one.db', 'undoing one.db', 'undone one.db']);
});

test('refuses to run steps of an operation that is being rolled back', async () => {
  for (const event of ['begun', 'undoing'] as const) {
    await store.append(plan.id, { event, step: one.id, at: new Date().toISOString() });
  }
  for (const step of [one, two]) {
    expect(await lastOf(runner.run(plan.id, step, 'do'))).toMatchObject({
      event: 'failed',
      failure: { reason: 'being-rolled-back', exit: 5 },
    });
  }
  expect(fetched).toEqual([]);
});

test("doesn't start a queued step after the operation was closed", async () => {
  const ended = lastOf(runner.run(plan.id, one, 'do'));
  await until(() => fetched.length === 1);
  const waiting = lastOf(runner.run(plan.id, two, 'do'));
  await store.append(plan.id, { event: 'closed', at: new Date().toISOString(), outcome: 'abandoned', by: 'anna' });
  fetched[0]?.answer();
  await ended;
  expect(await waiting).toMatchObject({ event: 'failed', failure: { reason: 'operation-closed' } });
  expect(fetched).toHaveLength(1);
});

test("fails a step if the journal can't be written, and still runs the next one", async () => {
  const folder = store.folderOf(plan.id);
  const ended = lastOf(runner.run(plan.id, one, 'do'));
  await until(() => fetched.length === 1);
  renameSync(folder, `${folder}-away`);
  fetched[0]?.answer();
  expect(await ended).toMatchObject({ event: 'failed' });
  renameSync(`${folder}-away`, folder);
  writeFileSync(join(folder, 'two.db'), snapshot);
  expect(await lastOf(runner.run(plan.id, two, 'do'))).toMatchObject({ event: 'done' });
});
