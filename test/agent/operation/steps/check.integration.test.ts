/**
 * The last check before an API server sees the new data, against three members of etcd 3.4, whose HashKV is the strictest.
 */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { createServer } from 'node:net';
import { MemberClient } from '../../../../core/cluster/etcd/member-client.ts';
import { checkClusterStep } from '../../../../agent/operation/steps/check.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { names, ThreeEtcds } from './three-etcds.ts';
import { reachWithoutAgents } from '../../../support/local/reach.ts';

const written = 10;
let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.4');
  for (let index = 0; index < written; index += 1) await cluster.put('n1', `key-${index}`);
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

const context = {
  node: 'n1',
  signal: new AbortController().signal,
  progress: () => undefined,
  etcd: () => Promise.resolve({ url: cluster.place('n1').clientUrl, credentials: {} }),
  reach: reachWithoutAgents(),
} as unknown as ConnectedStepContext;

function identity(): StepOfKind<'check'>['identity'] {
  const { clusterId, members } = cluster.members('n1');
  return { clusterId, members: members.map((member) => ({ ...member, peerUrls: [] })) };
}

function step(more: Partial<StepOfKind<'check'>> = {}): StepOfKind<'check'> {
  const endpoints = names.map((name) => ({ name, url: cluster.place(name).clientUrl }));
  // The first write makes revision 2.
  return { kind: 'check', identity: identity(), endpoints, revisionAtLeast: written + 1, liveKeys: written, ...more };
}

test('the check after a restore passes if the key count matches, and fails if a key is missing', async () => {
  expect(await checkClusterStep.apply(step(), context)).toMatchObject({ revision: written + 1, keys: written });
  await expect(checkClusterStep.apply(step({ liveKeys: written + 1 }), context)).rejects.toMatchObject({
    reason: 'keys-differ',
  });
}, 30_000);

test("the check after a restore fails if the revision is too low or a member isn't in the plan", async () => {
  await expect(checkClusterStep.apply(step({ revisionAtLeast: 1_000 }), context)).rejects.toMatchObject({
    why: expect.stringContaining('below 1000') as unknown,
  });
  const { clusterId, members } = identity();
  await expect(
    checkClusterStep.apply(step({ identity: { clusterId, members: members.slice(1) } }), context),
  ).rejects.toMatchObject({ reason: 'members-not-healthy' });
}, 30_000);

test.each([
  [10, 100],
  [1_000_000, 200],
])(
  'with %d keys, the check gives up on a member that is still starting after %d s',
  async (liveKeys, seconds) => {
    await using starting = createServer((socket) => socket.destroy());
    const endpoints = [{ name: 'n2', url: `http://127.0.0.1:${await listenLocally(starting)}` }];
    let waitedMs = 0;
    using _clock = jest.spyOn(performance, 'now').mockImplementation(() => waitedMs);
    const progress = () => void (waitedMs += 50_000);
    await expect(checkClusterStep.apply(step({ endpoints, liveKeys }), { ...context, progress })).rejects.toMatchObject(
      { reason: 'members-not-healthy' },
    );
    expect(waitedMs).toBe(seconds * 1000);
  },
  30_000,
);

test('passes if the newest revision is also the compacted one, as after a bump', async () => {
  cluster.ctl('n1', 'compact', String(written + 1));
  expect(await checkClusterStep.apply(step(), context)).toMatchObject({ revision: written + 1, keys: written });
}, 30_000);

test('hashes a newer revision if a write overtakes the compacted one during the check', async () => {
  using _write = jest.spyOn(MemberClient.prototype, 'hashKv').mockImplementationOnce(async function (
    this: MemberClient,
    ...request
  ) {
    await cluster.put('n1', 'later');
    return await this.hashKv(...request);
  });
  expect(await checkClusterStep.apply(step(), context)).toMatchObject({ revision: written + 2, keys: written });
}, 30_000);

test('skips the key count if etcd has already compacted the restored revision, as when an operation is resumed late', async () => {
  for (let index = 0; index < 2; index += 1) await cluster.put('n1', 'later');
  cluster.ctl('n1', 'compact', String(written + 3));
  expect(await checkClusterStep.apply(step(), context)).toMatchObject({ revision: written + 4, keys: undefined });
}, 30_000);
