/** Tests that a different member answering at a member's address is detected, such as when all advertise 127.0.0.1. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import * as v from 'valibot';
import { inspectMembers } from '../../../../core/cluster/etcd/inspect-member.ts';
import { memberListReply } from '../../../../core/cluster/etcd/messages.ts';
import { directoryOfDebianEtcd } from '../../../lab/etcd-packages.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { testAll } from '../../../support/local/tier.ts';
import { realEtcd, startEtcd } from '../../../agent/etcd-tools/real-etcd.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let work = '';
beforeEach(() => void (work = temporaryFolder()));

test("doesn't report a member as healthy if another member answers at its address", async () => {
  const { folder } = await realEtcd('3.5');
  const argv = [join(folder, 'etcd')];
  const [one, other] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`];
  await using n1 = await startEtcd({ argv, folder, dataDirectory: join(work, 'n1'), name: 'n1', peerUrl: one });
  n1.ctl('member', 'add', 'n2', `--peer-urls=${other}`);
  await using n2 = await startEtcd({
    argv,
    folder,
    dataDirectory: join(work, 'n2'),
    name: 'n2',
    peerUrl: other,
    flags: [
      `--advertise-client-urls=${n1.clientUrl}`,
      `--initial-cluster=n1=${one},n2=${other}`,
      '--initial-cluster-state=existing',
    ],
  });
  const seen = async (url: string) =>
    Object.fromEntries(
      (await inspectMembers({ url, credentials: {} }, 'n1')).members.map(({ name, status, error }) => [
        name,
        status === undefined ? error : 'well',
      ]),
    );
  expect(await seen(n1.clientUrl)).toEqual({ n1: 'well', n2: `member n1 answers at ${n1.clientUrl} instead` });
  // A member's own agent knows its real address.
  expect(await seen(n2.clientUrl)).toEqual({ n1: 'well', n2: 'well' });
}, 60_000);

testAll(
  'detects a wiped member that founded its own cluster with the old IDs',
  async () => {
    const { folder } = await realEtcd('3.5');
    const [one, other] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`];
    const first = {
      argv: [join(folder, 'etcd')],
      folder,
      dataDirectory: join(work, 'n1'),
      name: 'n1',
      peerUrl: one,
      clientUrl: `http://127.0.0.1:${await freePort()}`,
    };
    await using before = await startEtcd(first);
    before.ctl('member', 'add', 'n2', `--peer-urls=${other}`);
    await using n2 = await startEtcd({
      ...first,
      dataDirectory: join(work, 'n2'),
      name: 'n2',
      peerUrl: other,
      clientUrl: `http://127.0.0.1:${await freePort()}`,
      flags: [`--initial-cluster=n1=${one},n2=${other}`, '--initial-cluster-state=existing'],
    });
    const ids = async (url: string) => {
      const { etcdClusterId, memberId } = await inspectMembers({ url, credentials: {} }, 'n1');
      return { etcdClusterId, memberId };
    };
    const old = await ids(first.clientUrl);
    await before[Symbol.asyncDispose]();
    rmSync(first.dataDirectory, { recursive: true });
    await using after = await startEtcd(first);
    expect(await ids(after.clientUrl)).toEqual(old);
    const { members } = await inspectMembers({ url: n2.clientUrl, credentials: {} }, 'n2');
    expect(members.find(({ name }) => name === 'n1')).toMatchObject({ error: 'it answers, but has its own cluster' });
  },
  60_000,
);

test('reports the status of an older etcd with authentication enabled, and notes that it asks for a user', async () => {
  const folder = await directoryOfDebianEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const own = { argv: [join(folder, 'etcd')], folder, dataDirectory: join(work, 'n1'), name: 'n1', peerUrl };
  await using etcd = await startEtcd(own);
  etcd.ctl('user', 'add', 'root:only-for-this-test');
  etcd.ctl('user', 'grant-role', 'root', 'root');
  etcd.ctl('auth', 'enable');
  const { members } = await inspectMembers({ url: etcd.clientUrl, credentials: {} }, 'n1');
  // etcd refuses the read only after a quorum has confirmed it, so the latency is still known.
  expect(members[0]?.status?.readMs).toBeDefined();
  expect(members[0]?.status?.wantsUser).toContain('user name is empty');
}, 60_000);

test("sorts a member's non-loopback client URLs first", () => {
  const clientUrls = ['https://127.0.0.1:2379', 'https://192.168.0.2:2379', 'https://[::1]:2379', 'https://cp2:2379'];
  const header = { clusterId: '1', memberId: '1', revision: '1', raftTerm: '1' };
  const member = { id: '2', name: 'cp2', peerUrls: [], clientUrls, learner: false };
  const { members } = v.parse(memberListReply, { header, members: [member] });
  expect(members[0]?.clientUrls.slice(0, 2)).toEqual(['https://192.168.0.2:2379', 'https://cp2:2379']);
});
