/** Tests reading a member's log position, from etcd if it answers and otherwise from its files. */
import { renameSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { readWalTail } from '../../../agent/data-dir/member-files.ts';
import { advanceWalCommitIndex } from '../../../agent/data-dir/raise-commit.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { inspectNodeState } from '../../../agent/inspect/inspect-for-operation.ts';
import { readRaftState } from '../../../agent/inspect/inspect-raft.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { realEtcd, startEtcd } from '../etcd-tools/real-etcd.ts';

const look = { root: new HostFilesystem('/'), node: 'n1' };

test('reads the raft log position of a running, a hung and a killed member', async () => {
  const work = temporaryFolder();
  const { folder } = await realEtcd('3.5');
  const dataDirectory = join(work, 'data');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const argv = [join(folder, 'etcd')];
  const etcd = await startEtcd({ argv, folder, dataDirectory, name: 'n1', peerUrl });
  for (let key = 0; key < 5; key += 1) etcd.ctl('put', `/key/${key}`, 'x');
  using client = new MemberClient({ url: etcd.clientUrl, credentials: {} });
  const status = await client.status(2_000);
  const { clusterId, memberId } = status.header;
  const index = status.raftIndex;
  expect(await readRaftState({ dataDir: dataDirectory }, status, look)).toEqual({
    raft: {
      clusterId,
      memberId,
      revision: 6,
      source: 'live',
      commitIndex: index,
      appliedIndex: index,
      lastEntry: { term: status.raftTerm, index },
      entriesAboveCommit: 0,
      writtenAt: expect.any(String) as unknown,
    },
  });

  // Without pre-vote, each failed election raises a partitioned member's term, but its data gets no newer.
  const partitioned = await readRaftState({ dataDir: dataDirectory }, { ...status, raftTerm: 412 }, look);
  expect(partitioned.raft?.lastEntry).toEqual({ term: status.raftTerm, index });

  // While etcd is writing, a read could be inconsistent.
  const write = () => utimesSync(join(dataDirectory, 'member/snap/db'), new Date(), new Date());
  using writes = setInterval(write, 100);
  write();
  process.kill(etcd.pid, 'SIGSTOP');
  expect(await readRaftState({ dataDir: dataDirectory }, undefined, look)).toMatchObject({
    noRaft: { reason: 'data-in-use', node: 'n1' },
  });
  // An etcd that never joined has a database but no log, so there is nothing to wait for.
  renameSync(join(dataDirectory, 'member/wal'), join(work, 'wal'));
  expect(await readRaftState({ dataDir: dataDirectory }, undefined, look)).toMatchObject({
    noRaft: { reason: 'wal-missing' },
  });
  renameSync(join(work, 'wal'), join(dataDirectory, 'member/wal'));
  clearInterval(writes);
  // etcd has the database open but is idle, like one that started without a quorum.
  await sleep(3_500);
  const hanging = await readRaftState({ dataDir: dataDirectory }, undefined, look);
  expect(hanging.raft).toMatchObject({ source: 'disk', lastEntry: { term: status.raftTerm, index } });
  process.kill(etcd.pid, 'SIGCONT');
  await etcd[Symbol.asyncDispose]();
  const { raft } = await readRaftState({ dataDir: dataDirectory }, undefined, look);
  expect(raft).toMatchObject({ clusterId, memberId, source: 'disk', lastEntry: { term: status.raftTerm, index } });
  expect(raft?.commitIndex).toBeLessThanOrEqual(index);
  expect((raft?.commitIndex ?? 0) + (raft?.entriesAboveCommit ?? 0)).toBe(index);

  await raiseTerm(dataDirectory, 412);
  expect(await readRaftState({ dataDir: dataDirectory }, undefined, look)).toMatchObject({
    raft: { source: 'disk', lastEntry: { term: status.raftTerm, index } },
  });

  // The database is unlocked but changes during the read, as with a crash-looping etcd.
  expect((await nodeStateOfSilent(dataDirectory)).members).toBeDefined();
  const writing = writingInto(join(dataDirectory, 'member/snap/db'));
  try {
    expect(await readRaftState({ dataDir: dataDirectory }, undefined, look)).toMatchObject({
      noRaft: { reason: 'data-in-use', what: "cannot read this member's data: it changed in the meantime" },
    });
    expect((await nodeStateOfSilent(dataDirectory)).members).toBeUndefined();
  } finally {
    writing.end();
  }
}, 60_000);

/** Appends a hard state with a higher term and no entry, as a failed election does. */
async function raiseTerm(dataDir: string, term: number): Promise<void> {
  const files = { member: join(dataDir, 'member'), wal: join(dataDir, 'member/wal') };
  const { hardState, ...log } = await readWalTail(files);
  if (hardState === undefined) throw new Error('the log has no hard state');
  await advanceWalCommitIndex(files.wal, { ...log, hardState: { ...hardState, term, commit: 0 } }, hardState.commit);
  expect((await readWalTail(files)).hardState).toEqual({ ...hardState, term });
}

/** Touches the file on every turn of the event loop. */
function writingInto(file: string): { readonly end: () => void } {
  let seconds = 1;
  const write = (): void => {
    utimesSync(file, seconds, seconds);
    seconds += 1;
    next = setImmediate(write);
  };
  let next = setImmediate(write);
  return { end: () => clearImmediate(next) };
}

async function nodeStateOfSilent(dataDir: string): Promise<NodeState> {
  const etcd: EtcdSetup = {
    host: 'process',
    source: '/etcd.json',
    name: 'n1',
    dataDir,
    clientUrl: 'http://127.0.0.1:1',
    advertisedClientUrls: [],
    peerUrls: ['http://127.0.0.1:2'],
    quotaBytes: 1,
  };
  return await inspectNodeState({
    ...look,
    stateDirectory: dataDir,
    endpoint: () => Promise.reject(new Failure({ reason: 'etcd-silent', what: 'etcd does not answer' })),
    find: () => Promise.resolve({ etcd, tls: undefined }),
    run: () => Promise.reject(new Error('there is no systemd here')),
    openOperation: () => Promise.resolve(undefined),
    cacheTools: () => Promise.resolve(undefined),
    log: () => Readable.from([]),
    lastVersion: () => Promise.resolve(undefined),
    stoppedWorkloads: () => Promise.resolve([]),
  });
}

test('reports that a member has no raft log position if its data directory is missing', async () => {
  expect(await readRaftState({ dataDir: '/nonexistent' }, undefined, look)).toMatchObject({
    noRaft: { reason: 'snapshot-not-found' },
  });
});
