/** A removed member can leave an alarm behind that blocks all writes. Uses three real etcd members. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { memberRemoveStep } from '../../../../agent/operation/steps/member-remove.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { ThreeEtcds } from './three-etcds.ts';

let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.5');
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

test("clears a removed member's CORRUPT alarm, so that the others accept writes again", async () => {
  const { clientUrl } = cluster.place('n1');
  const id = cluster.members('n1').members.find(({ name }) => name === 'n3')?.id ?? '';
  const body = JSON.stringify({ action: 'ACTIVATE', memberID: BigInt(`0x${id}`).toString(), alarm: 'CORRUPT' });
  await fetch(`${clientUrl}/v3/maintenance/alarm`, { method: 'POST', body });
  expect(await cluster.put('n1', 'refused')).toBe(false);
  const context = {
    node: 'n1',
    signal: new AbortController().signal,
    progress: () => undefined,
    etcd: () => Promise.resolve({ url: clientUrl, credentials: {} }),
  } as unknown as StepContext;
  const member = { id, name: 'n3', peerUrls: [cluster.place('n3').peerUrl] };
  expect(await memberRemoveStep.apply({ kind: 'member-remove', member }, context)).toEqual({ id, removed: true });
  expect(cluster.ctl('n1', 'alarm', 'list')).toBe('');
  expect(await cluster.put('n1', 'taken')).toBe(true);
}, 60_000);
