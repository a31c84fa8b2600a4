/** Sends snapshots and invalid requests to the agent's real routes, over HTTP/2. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { runStep } from '../../../core/api/coordination/coordinate.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { writeBlocks } from '../../../core/base/protocol/block-writer.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { getNodeByName, openSession } from '../../../plugin/connect/agent/connection.ts';
import { runOperation } from '../../../plugin/operation/run-operation.ts';
import {
  agentConnectionsOf,
  closeOperationOnAgents,
  sendFile,
  openOperationOnAgents,
} from '../../../plugin/operation/session.ts';
import { assumeReviewed } from '../../../plugin/safety/review.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { rawGet } from '../../support/local/raw-endpoints.ts';
import { Agents } from './agents.ts';

const snapshot = readFileSync(resolve(import.meta.dirname, '../../core/data/snapshot/fixtures/etcd-3.5.db'));
const sha256 = createHash('sha256').update(snapshot).digest('hex');
const signal = new AbortController().signal;
const plan: Plan = {
  ...planOf('stage: n1'),
  phases: [
    {
      name: 'stage',
      what: 'stage',
      steps: [
        {
          id: 'stage.n1',
          node: 'n1',
          does: { kind: 'receive', file: 'snapshot.db', sizeBytes: snapshot.length, sha256 },
        },
      ],
    },
  ],
};

let agents: Agents;
beforeEach(async () => {
  agents = await Agents.start('n1');
});
afterEach(() => agents[Symbol.asyncDispose]());

/** Encodes bytes as the plugin does. The stream's trailer describes `announced`. */
function blocksOf(bytes: Buffer, announced = bytes): AsyncIterable<Buffer> {
  async function* read(): AsyncGenerator<Buffer, void, undefined> {
    for (let at = 0; at < bytes.length; at += 10_000) {
      yield Buffer.from(bytes.subarray(at, at + 10_000));
      await new Promise(setImmediate);
    }
  }
  return writeBlocks(read(), {
    compression: 'zstd',
    end: () => ({ lengthBytes: announced.length, sha256: createHash('sha256').update(announced).digest('hex') }),
    failure: (error) => failureToRecord(error, 'here'),
  });
}

const send = async (bytes: AsyncIterable<Buffer>, file = 'snapshot.db') =>
  sendFile({ connection: await agents.connection(), plan, node: 'n1', file, bytes, signal });
const folder = () => readdirSync(agents.store('n1').folderOf(plan.id)).sort();
const takeUpHere = async (of = plan) =>
  openOperationOnAgents(await agents.connection(), of, { nodes: ['n1'], by: 'anna', signal });

test('stores the sent file, and deletes it when the operation closes', async () => {
  let held: string[] = [];
  const code = await runOperation({
    connection: await agents.connection(),
    plan: assumeReviewed(plan),
    context: agents.context(),
    format: 'table',
    prepareStep: async () => {
      await send(blocksOf(snapshot));
      held = folder();
    },
  });
  expect(code).toBe(0);
  expect(held).toEqual(['journal.jsonl', 'plan.json', 'snapshot.db']);
  expect(folder()).toEqual(['journal.jsonl', 'plan.json']);
});

test('the reported total includes the upload, which happens before the first step begins', async () => {
  let uploadMs = 0;
  await runOperation({
    connection: await agents.connection(),
    plan: assumeReviewed(plan),
    context: agents.context(),
    format: 'json',
    prepareStep: async () => {
      const begunMs = performance.now();
      await sleep(500);
      await send(blocksOf(snapshot));
      uploadMs = Math.floor(performance.now() - begunMs);
    },
  });
  await agents.screen.terminal.flush();
  const { wholeMs } = JSON.parse(agents.screen.written.stdout) as { wholeMs: number };
  expect(wholeMs).toBeGreaterThanOrEqual(uploadMs);
});

describe("the agent doesn't store", () => {
  test.each<[what: string, bytes: () => AsyncIterable<Buffer>]>([
    ['a file that differs from the planned snapshot', () => blocksOf(Buffer.concat([snapshot, Buffer.from('x')]))],
    ['a truncated file', () => blocksOf(snapshot.subarray(0, -100))],
    ['a truncated file that is announced as complete', () => blocksOf(snapshot.subarray(0, -100), snapshot)],
    ['an empty file', () => blocksOf(Buffer.alloc(0))],
  ])('%s, and accepts the correct file afterwards', async (_what, bytes) => {
    await takeUpHere();
    await expect(send(bytes())).rejects.toMatchObject({ name: 'Failure' });
    expect(folder()).not.toContain('snapshot.db');
    await send(blocksOf(snapshot));
    expect(folder()).toContain('snapshot.db');
  });

  test('a file whose transfer breaks off half-way', async () => {
    await takeUpHere();
    async function* broken(): AsyncGenerator<Buffer, void, undefined> {
      for await (const block of blocksOf(snapshot)) {
        yield block;
        throw new Error('the file cannot be read');
      }
    }
    await expect(send(broken())).rejects.toThrow();
    expect(folder()).not.toContain('snapshot.db');
  });
});

describe('the agent refuses', () => {
  const ask = async (target: string, send_?: { method: 'POST' | 'PUT'; json: unknown }) => {
    const connection = await agents.connection();
    using session = await openSession(connection, getNodeByName(connection, 'n1'), signal);
    const { bytes } = await session.stream({ ...rawGet(target), ...send_ }, signal);
    const rest = bytes[Symbol.asyncIterator]();
    while ((await rest.next()).done !== true);
  };
  const applyStepPath = (id: string, step: string) =>
    operationApi.applyStep.request({ params: { id, step }, body: {} }).target;
  const undoStepPath = (id: string, step: string) =>
    operationApi.undoStep.request({ params: { id, step }, body: {} }).target;
  const operationFilePath = (id: string, file: string) =>
    operationApi.downloadFile.request({ params: { id, file } }).target;
  const post = { method: 'POST', json: {} } as const;

  test.each<
    [what: string, target: string, send: { method: 'POST' | 'PUT'; json: unknown } | undefined, reason: string]
  >([
    ['to run an unknown step', applyStepPath(plan.id, 'stage.n2'), post, 'unknown-step'],
    ['to undo an unknown step', undoStepPath(plan.id, ''), post, 'unknown-step'],
    [
      'a file that no step expects',
      operationFilePath(plan.id, 'journal.jsonl'),
      { method: 'PUT', json: {} },
      'unknown-file',
    ],
    [
      'a file name that is a path',
      operationFilePath(plan.id, '../../other'),
      { method: 'PUT', json: {} },
      'unknown-file',
    ],
    ['to serve the plan as a file', operationFilePath(plan.id, 'plan.json'), undefined, 'unknown-file'],
    ['to run a step of an unknown operation', applyStepPath('r-99999', 'stage.n1'), post, 'unknown-operation'],
    ['an invalid plan', operationApi.open.path, { method: 'POST', json: { format: 1 } }, 'protocol-mismatch'],
    [
      'a plan for other nodes',
      operationApi.open.path,
      { method: 'POST', json: { ...plan, nodes: ['n2'] } },
      'wrong-node',
    ],
    [
      'a plan whose id is a path',
      operationApi.open.path,
      { method: 'POST', json: { ...plan, id: '../r-2222' } },
      'protocol-mismatch',
    ],
    ['an unknown request', `${operationApi.open.path}/${plan.id}/burn`, post, 'unknown-request'],
  ])('%s', async (_what, target, sent, reason) => {
    await takeUpHere();
    await expect(ask(target, sent)).rejects.toMatchObject({ reason });
    expect(folder()).toEqual(['journal.jsonl', 'plan.json']);
  });

  test('any request for a closed operation', async () => {
    await takeUpHere();
    expect(await closeOperationOnAgents(await agents.connection(), plan, ['n1'], 'withdrawn', 'anna')).toEqual(
      new Map(),
    );
    for (const target of [applyStepPath(plan.id, 'stage.n1'), undoStepPath(plan.id, 'stage.n1')]) {
      await expect(ask(target, post)).rejects.toMatchObject({ reason: 'operation-closed', exit: 5 });
    }
    await expect(send(blocksOf(snapshot))).rejects.toMatchObject({ reason: 'operation-closed' });
    await expect(takeUpHere()).rejects.toMatchObject({ reason: 'operation-differs' });
  });

  test('to run a step whose file was never sent, without reporting a lost connection', async () => {
    await takeUpHere();
    const [step] = plan.phases[0]?.steps ?? [];
    if (step === undefined) throw new Error('no step');
    const ran = runStep({
      agents: agentConnectionsOf(await agents.connection()),
      plan,
      step,
      direction: 'do',
      onProgress: () => undefined,
      interruptSignal: signal,
    });
    await expect(ran).rejects.toMatchObject({ reason: 'file-not-sent', node: 'n1' });
  });
});
