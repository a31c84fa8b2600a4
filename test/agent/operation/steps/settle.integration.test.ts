/**
 * Tests that apply and rollback both wait for the other members before they stop a member. Uses three real etcd
 * members.
 */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { isOwnMemberOut, waitForMembersStep } from '../../../../agent/operation/steps/settle.ts';
import { startWorkloadsStep } from '../../../../agent/operation/steps/start.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { scaledDelayMs } from '../../../../core/base/time/time-scale.ts';
import { testAll } from '../../../support/local/tier.ts';
import { names, ThreeEtcds } from './three-etcds.ts';
import { reachWithoutAgents } from '../../../support/local/reach.ts';

jest.setTimeout(60_000);

let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.5');
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

const waiting: string[] = [];
const context = () =>
  ({
    node: 'n1',
    signal: new AbortController().signal,
    progress: (text: string) => waiting.push(text),
    etcd: () => Promise.resolve({ url: cluster.place('n1').clientUrl, credentials: {} }),
    reach: reachWithoutAgents(),
  }) as unknown as ConnectedStepContext;
const step = (more: Partial<StepOfKind<'settle'>> = {}): StepOfKind<'settle'> => ({
  kind: 'settle',
  endpoints: names.map((name) => ({ name, url: cluster.place(name).clientUrl })),
  ...more,
});

test.each([
  ['the settle step waits for a member that is down', () => waitForMembersStep.apply(step(), context()), true],
  [
    'undoing the settle step also waits for that member if the rollback stops members one by one',
    () => waitForMembersStep.undo(step({ whenUndone: true }), context()),
    true,
  ],
  [
    "undoing the settle step doesn't wait for a member that is down by default",
    () => waitForMembersStep.undo(step(), context()),
    false,
  ],
])('%s', async (_, run, waits) => {
  await cluster.kill('n3');
  waiting.length = 0;
  const ended = run().then(() => 'ended');
  const first = await Promise.race([ended, new Promise((resolve) => setTimeout(resolve, 1_500, 'waits'))]);
  expect(first).toBe(waits ? 'waits' : 'ended');
  // The remaining members may hold an election first.
  while (waits && !/^waiting for the members: n3 does not answer/.test(waiting.at(-1) ?? '')) await sleep(50);
  cluster.launch('n3');
  await ended;
  await cluster.untilHealthy('n3');
});

test('never accepts a wiped member that serves its own cluster at the same address', async () => {
  await cluster.kill('n3');
  const { peerUrl } = cluster.place('n3');
  // Start it with the flags of kubeadm's manifest, on an empty disk.
  cluster.launch('n3', [`--data-dir=${cluster.work}/empty`, `--initial-cluster=n3=${peerUrl}`]);
  await cluster.untilHealthy('n3');
  waiting.length = 0;
  const ended = waitForMembersStep.apply(step(), context()).then(() => 'ended');
  expect(await Promise.race([ended, new Promise((resolve) => setTimeout(resolve, 3_000, 'waits'))])).toBe('waits');
  expect(waiting.at(-1)).toMatch(/n3 has a different member list from /);
  await expect(waitForMembersStep.apply(step({ quorum: { size: 2, including: [] } }), context())).rejects.toMatchObject(
    { what: 'two clusters may be accepting writes', why: expect.stringMatching(/^n3 has a different member list/) },
  );
  await cluster.kill('n3');
  cluster.launch('n3');
  expect(await ended).toBe('ended');
});

testAll('with a quorum as its goal, waits for a member that served before', async () => {
  await cluster.kill('n3');
  const ended = waitForMembersStep.apply(step({ quorum: { size: 2, including: ['n3'] } }), context());
  const afterGraceMs = scaledDelayMs(20_000) + 4_000;
  expect(await Promise.race([ended, sleep(afterGraceMs, 'waits')])).toBe('waits');
  cluster.launch('n3');
  expect(await ended).toBeUndefined();
});

test('if only a quorum is needed, names the member that stays down and skips its API server', async () => {
  await cluster.kill('n1');
  const apiServer = { url: cluster.place('n1').clientUrl };
  const [settled] = await Promise.all([
    waitForMembersStep.apply(step({ quorum: { size: 2, including: [] } }), context()),
    startWorkloadsStep.apply({ kind: 'start', workloads: [], apiServer, unlessMemberIsOut: true }, context()),
  ]);
  expect(settled).toEqual({ warning: expect.stringMatching(/^quorum is back, but n1 does not answer/) });
  cluster.launch('n1');
  await cluster.untilHealthy('n1');
  expect(await isOwnMemberOut(context())).toBe(false);
});
