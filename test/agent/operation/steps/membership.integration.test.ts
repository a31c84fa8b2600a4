/** Lists and changes the members of three real etcd processes. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { MemberClient } from '../../../../core/cluster/etcd/member-client.ts';
import { GrpcError } from '../../../../core/cluster/grpc/session.ts';
import { changeMembership, listMembersWithRetry } from '../../../../core/api/member/membership.ts';
import { ThreeEtcds } from './three-etcds.ts';

let cluster: ThreeEtcds;
beforeAll(async () => {
  cluster = await ThreeEtcds.start('3.5');
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

test("doesn't repeat a change that got no answer, and fails if the members stay the same", async () => {
  const send = jest.fn(() => Promise.reject(new GrpcError(14, 'etcdserver: request timed out')));
  // Each look at the members moves the clock by 4 s, so that the test needn't wait for the deadline.
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  using _clock = jest.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs);
  const isDone = (members: readonly unknown[]) => {
    skippedMs += 4_000;
    return members.length === 2;
  };
  const context = {
    node: 'n1',
    etcd: () => Promise.resolve({ url: cluster.place('n1').clientUrl, credentials: {} }),
    signal: new AbortController().signal,
    progress: () => undefined,
  };
  await expect(changeMembership({ what: 'removing n3', send, isDone }, context)).rejects.toMatchObject({
    reason: 'membership-unclear',
  });
  expect(send).toHaveBeenCalledTimes(1);
}, 60_000);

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
