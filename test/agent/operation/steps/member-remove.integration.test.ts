/** Removes members from a cluster of three real etcds. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { disarmAlarmsStep } from '../../../../agent/operation/steps/disarm.ts';
import { memberRemoveStep, removeMember } from '../../../../agent/operation/steps/member-remove.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { type Name, names, ThreeEtcds } from './three-etcds.ts';
import { reachWithoutAgents } from '../../../support/local/reach.ts';

let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.5');
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

function contextOn(node: Name, more: Partial<ConnectedStepContext> = {}): ConnectedStepContext {
  const etcd = () => Promise.resolve({ url: cluster.place(node).clientUrl, credentials: {} });
  return {
    node,
    signal: new AbortController().signal,
    progress: () => undefined,
    etcd,
    reach: reachWithoutAgents(),
    ...more,
  } as ConnectedStepContext;
}

test('refuses to remove a healthy member while another one is down', async () => {
  const leader = cluster.leader();
  const [down = 'n1', healthy = 'n1'] = names.filter((name) => name !== leader);
  const before = cluster.members(leader).members;
  await cluster.kill(down);
  const id = before.find(({ name }) => name === healthy)?.id ?? '';
  // etcd would refuse too, but only with --strict-reconfig-check, and under another reason.
  const context = contextOn(leader, { signal: AbortSignal.timeout(10_000) });
  await expect(removeMember({ id, name: healthy }, context)).rejects.toMatchObject({ reason: 'would-lose-quorum' });
  expect(cluster.members(leader).members).toEqual(before);
  cluster.launch(down);
  await cluster.untilHealthy(down);
}, 60_000);

test('never clears the CORRUPT alarm of a current member, but clears it when the member is removed', async () => {
  const { clientUrl } = cluster.place('n1');
  const id = cluster.members('n1').members.find(({ name }) => name === 'n3')?.id ?? '';
  const body = JSON.stringify({ action: 'ACTIVATE', memberID: BigInt(`0x${id}`).toString(), alarm: 'CORRUPT' });
  await fetch(`${clientUrl}/v3/maintenance/alarm`, { method: 'POST', body });
  expect(await cluster.put('n1', 'refused')).toBe(false);
  const context = contextOn('n1');
  await disarmAlarmsStep.apply({ kind: 'disarm', all: true }, context);
  expect(cluster.ctl('n1', 'alarm', 'list')).toContain('CORRUPT');
  const member = { id, name: 'n3', peerUrls: [cluster.place('n3').peerUrl] };
  expect(await memberRemoveStep.apply({ kind: 'member-remove', member }, context)).toEqual({ id, removed: true });
  expect(cluster.ctl('n1', 'alarm', 'list')).toBe('');
  expect(await cluster.put('n1', 'taken')).toBe(true);
}, 60_000);
