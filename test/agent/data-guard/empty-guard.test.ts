/** The guard keeps etcd from starting without its data. It must never take real data for an empty folder. */
import { copyFileSync, globSync, mkdirSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { isStartBlocked, unblockEtcdStart } from '../../../agent/data-guard/block-start.ts';
import { EmptyDataGuard } from '../../../agent/data-guard/empty-guard.ts';
import type { LastKnownMember } from '../../../agent/data-guard/known-member.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { openFile } from '../../../core/base/files/source.ts';
import type { EtcdProcess, EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { fixtures } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
const inData = (path = '') => join(work, 'data', path);
beforeEach(() => {
  work = temporaryFolder();
  mkdirSync(inData());
  mkdirSync(join(work, 'proc/self'), { recursive: true });
});

/** Creates files in the data directory. `db` stands for a database with keys. */
function create(files: Readonly<Record<string, string>>): void {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(inData(path)), { recursive: true });
    if (content === 'db') copyFileSync(fixtures.etcd35, inData(path));
    else writeFileSync(inData(path), content);
  }
}

interface Situation {
  readonly state?: EtcdProcess['state'];
  readonly etcd?: Partial<EtcdSetup>;
  readonly member?: Partial<LastKnownMember>;
  /** The member IDs that each peer lists. Ours is 161. Default: one peer, which gives no list. */
  readonly peers?: readonly (readonly number[] | undefined)[];
}

/** Runs the guard on a node whose log has no entries. */
async function inspect({ state = 'exited', etcd, member, peers = [undefined] }: Situation): Promise<void> {
  const lists = [...peers];
  await using server = createServer((_, response) =>
    response.setHeader('x-etcd-cluster-id', 'c1').end(JSON.stringify(lists.shift()?.map((id) => ({ id })))),
  );
  await listenLocally(server);
  const { uid, gid } = statSync(work);
  const guard = new EmptyDataGuard({
    node: 'n1',
    root: new HostFilesystem(work),
    stateDirectory: work,
    etcd: { process: () => Promise.resolve({ state }) } as never,
    log: () => undefined,
  });
  const setup = { host: 'static-pod', source: '/etcd.yaml', dataDir: '/data', ...etcd } as EtcdSetup;
  const owner = { uid, gid, mode: 0o700 };
  const known = {
    memberId: 'a1',
    clusterId: 'c1',
    dataDir: '/data',
    mountPoint: '/',
    owner,
    seenAt: '',
    otherPeerUrls: peers.map(() => `http://127.0.0.1:${(server.address() as AddressInfo).port}`),
    ...member,
  };
  const open = (file: string) => openFile(inData(`member/wal/${file}`));
  const log = { name: 'wal', files: globSync('*', { cwd: inData('member/wal') }), open };
  await guard.inspect({ etcd: setup, tls: undefined }, known, { log, walEnd: undefined });
}

test.each<[what: string, files: Record<string, string>]>([
  ['the member folder is gone', {}],
  ['a failed start has left only empty files', { 'member/snap/db': '', 'member/wal/0.tmp': '' }],
])("blocks etcd's start if %s", async (_, files) => {
  create(files);
  await inspect({});
  expect(await isStartBlocked(inData())).toBe(true);
});

test.each<[what: string, situation: Situation, isBlocked: boolean]>([
  ['a peer still lists the member', { peers: [[161, 2]] }, true],
  ['the peers no longer list the member', { peers: [[2, 3], undefined] }, false],
  ['a peer lists only itself, as if it had lost its data too', { peers: [[2], undefined] }, true],
  ["the only member's disk is unmounted", { peers: [], member: { mountPoint: '/data' } }, true],
  ["the only member's disk is mounted, and empty", { peers: [] }, false],
])('decides whether etcd stays blocked if %s', async (_, situation, isBlocked) => {
  await inspect(situation);
  expect(await isStartBlocked(inData())).toBe(isBlocked);
});

test.each<[what: string, files: Record<string, string>, situation: Situation]>([
  ['the database has keys', { 'member/snap/db': 'db' }, {}],
  ['the database is unreadable', { 'member/snap/db': 'damaged' }, {}],
  ['the database is large', { 'member/snap/db': 'x'.repeat(2 ** 20 + 1) }, {}],
  ['there is a raft snapshot', { 'member/snap/1.snap': 'x' }, {}],
  ['the log has a later segment', { 'member/wal/0000000000000001-0000000000000009.wal': 'x' }, {}],
  ["the folder holds someone else's file", { 'member/notes.txt': 'x' }, {}],
  ['etcd is running', { 'member/snap/db': '' }, { state: 'running' }],
  ['an installer manages etcd', {}, { etcd: { managedBy: 'k3s' } }],
  ['etcd now has another data directory', {}, { member: { dataDir: '/old' } }],
  ['the log is elsewhere', { 'member/snap/db': '' }, { etcd: { walDir: '/wal' }, member: { walDir: '/wal' } }],
  ['etcd now has a WAL directory of its own', {}, { etcd: { walDir: '/wal' } }],
])('touches nothing if %s', async (_, files, situation) => {
  create(files);
  const before = globSync('**', { cwd: inData() });
  await inspect(situation);
  expect(globSync('**', { cwd: inData() })).toEqual(before);
});

test("unblocking never deletes a file named `member` that isn't ours", async () => {
  create({ member: "someone else's" });
  await unblockEtcdStart(inData());
  expect(globSync('*', { cwd: inData() })).toEqual(['member']);
});
