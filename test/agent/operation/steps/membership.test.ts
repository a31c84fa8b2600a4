/** Lists the members of three real etcd processes while quorum is lost and regained. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { MemberClient } from '../../../../core/etcd/member-client.ts';
import { listMembersWithRetry } from '../../../../agent/operation/steps/membership.ts';
import { ThreeEtcds } from './three-etcds.ts';

let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.5');
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

test('listing the members waits until a lost quorum returns', async () => {
  await Promise.all([cluster.kill('n2'), cluster.kill('n3')]);
  using client = new MemberClient({ url: cluster.place('n1').clientUrl, credentials: {} });
  const told: string[] = [];
  const progress = (text: string) => {
    if (told.length === 0) for (const name of ['n2', 'n3'] as const) cluster.launch(name);
    told.push(text);
  };
  const members = await listMembersWithRetry(client, { node: 'n1', signal: new AbortController().signal, progress });
  expect(members).toHaveLength(3);
  expect(told[0]).toMatch(/^waiting for quorum: /);
}, 60_000);
