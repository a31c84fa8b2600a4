/** Simulates what agents use besides the running member: etcd's tools, a private etcd, and the member's data files. */
import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import type { DataDirBuildOptions, DataDirBuildResult } from '../../../agent/etcd-tools/build-data.ts';
import type { StandaloneMember } from '../../../agent/etcd-tools/standalone-member.ts';
import type { MemberClient, MemberEndpoint, LinearizableReadResult } from '../../../core/cluster/etcd/member-client.ts';
import type { SnapshotStream } from '../../../core/cluster/etcd/snapshot.ts';
import type { SnapshotSummary } from '../../../core/data/database/summary.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { RandomAccessSource } from '../../../core/base/files/source.ts';
import { restoredClusterIdentity } from '../../../core/cluster/operation/identity.ts';
import type { ApiServerEndpoint } from '../../../core/cluster/operation/locations.ts';
import type { WalReadResult, WalFolder } from '../../../core/data/wal/read-wal.ts';
import { forceNewCluster, genesis, initialMembers } from './boot.ts';
import { SimulatedClient } from './etcd-client.ts';
import { isFolder, type File } from './files.ts';
import { touchedBy, voters, type Entry, type Held } from './log.ts';
import { current, isOperation, outside, outsideWithin } from './programs.ts';
import type { Etcd } from './raft.ts';
import { world } from './stage.ts';

const etcdVersion = '3.5.16';

/** An open file, with access to its simulated content. */
export interface OpenedFile extends RandomAccessSource {
  readonly file: File;
}

export const openFile = outside((path: string): OpenedFile => {
  const file = world().files.find(path);
  if (file === undefined || isFolder(file)) {
    throw new Failure({ reason: 'snapshot-not-found', what: `cannot read ${path}`, why: 'there is no such file' });
  }
  const read = () => Promise.reject(new Error('nobody reads bytes here'));
  const done = () => Promise.resolve();
  return { name: path, sizeBytes: file.bytes.length, file, read, assertUnchanged: done, [Symbol.asyncDispose]: done };
});

export const readSummary = outside((source: RandomAccessSource): SnapshotSummary => {
  const { file } = source as OpenedFile;
  const held = file.held;
  const entry = held === undefined ? world().snapshots.in(file.bytes) : held.commit;
  const ids = (all: readonly { readonly id: string }[]) => all.map(({ id }) => id);
  return {
    revision: entry?.revision ?? 0,
    compactedRevision: undefined,
    scheduledCompactRevision: undefined,
    consistentIndex: entry?.index ?? 0,
    term: entry?.term,
    storageVersion: undefined,
    clusterVersion: '3.5.0',
    confState: {
      voters: ids(entry === undefined ? [] : voters({ commit: entry })),
      learners: ids(entry?.members.filter(({ learner }) => learner) ?? []),
      votersOutgoing: [],
      learnersNext: [],
      autoLeave: false,
    },
    members: entry?.members ?? [],
    removedMembers: [...(entry?.removed ?? [])],
    alarms: (entry?.alarms ?? []).map((memberId) => ({ memberId, alarm: 'CORRUPT' })),
    authEnabled: entry?.wantsUser ?? false,
    pageBytes: 4096,
    databaseBytes: file.bytes.length,
  };
});

export const readWal = outside(({ name, files }: WalFolder): WalReadResult => {
  if (files.length === 0) throw new Failure({ reason: 'wal-missing', what: `there is no write-ahead log in ${name}` });
  const { clusterId, memberId, head, commit, term } = heldAt(posix.dirname(name));
  return {
    clusterId,
    memberId,
    torn: false,
    end: { file: '0.wal', offset: 0, crc: 0 },
    hardState: head === undefined ? undefined : { term, vote: BigInt(`0x${memberId}`), commit: commit?.index ?? 0 },
    last: { term: head?.term ?? 0, index: head?.index ?? 0 },
  };
});

export const advanceWalCommitIndex = outside((wal: string): void => {
  const held = heldAt(posix.dirname(wal));
  held.commit = held.head;
});

/** @param member the directory `DATA-DIR/member`. */
function heldAt(member: string): Held {
  const database = world().files.find(posix.join(member, 'snap/db'));
  if (database === undefined || isFolder(database) || database.held === undefined) {
    throw new Failure({ reason: 'wal-damaged', what: `there is no database in ${member}` });
  }
  return database.held;
}

export async function* readAsSnapshot(source: RandomAccessSource): AsyncGenerator<Buffer, void, undefined> {
  const entry = (source as OpenedFile).file.held?.commit;
  if (entry === undefined) throw new Failure({ reason: 'not-a-database', what: `${source.name} has no data` });
  yield await outside(() => world().snapshots.take(entry))();
}

/** Every simulated snapshot is valid. */
export const verifySnapshot = outside(({ source }: { readonly source: RandomAccessSource }) => {
  const { bytes } = (source as OpenedFile).file;
  return { sound: true, sha256: createHash('sha256').update(bytes).digest('hex'), problems: [] };
});

export function isReadConfirmedByQuorum(readCheck: LinearizableReadResult): boolean {
  return 'revision' in readCheck;
}

/** Returns a PID if a running etcd holds the lock on this database. */
export const holderOf = outside((path: string): number | undefined => {
  const found = world().files.find(path);
  if (found === undefined || isFolder(found)) return undefined;
  return [...world().raft.running].some(({ held }) => held === found.held) ? 4242 : undefined;
});

export const findRestoreTool = outside(() => ({
  program: 'etcdutl',
  version: etcdVersion,
  path: '/usr/local/bin/etcdutl',
  argvPrefix: [],
  canBump: true,
}));

export const findEtcdProgram = outside(() => ({ version: etcdVersion, path: '/usr/local/bin/etcd', argvPrefix: [] }));

/** Simulates `etcdutl snapshot restore`. */
export const buildDataDirFromSnapshot = outsideWithin(
  async (options: DataDirBuildOptions): Promise<DataDirBuildResult> => {
    const { snapshot, targetDir, name, initialCluster, token, bumpRevision = 0 } = options;
    const { clock, random, files, snapshots } = world();
    await clock.sleep(500 + random.below(2_000));
    const file = files.find(snapshot);
    // A member's database file also works as a snapshot.
    const before = file === undefined || isFolder(file) ? undefined : (file.held?.commit ?? snapshots.in(file.bytes));
    if (before === undefined) throw new Failure({ reason: 'restore-failed', what: `${snapshot} is no snapshot` });
    const { clusterId, members } = restoredClusterIdentity(initialMembers(initialCluster), token);
    const revision = before.revision + bumpRevision;
    const listed = members.map((member) => ({ ...member, clientUrls: [], learner: false }));
    const [operations, founders] = [touchedBy(before.operations, token), touchedBy(before.founders, token)];
    const { alarms, wantsUser } = before;
    const head = genesis(listed, { before, revision, operations, founders, alarms, wantsUser, atMs: clock.nowMs });
    const memberId = members.find((member) => member.name === name)?.id ?? '';
    putMember(targetDir, { clusterId, memberId, head, commit: head, term: 1, changedMs: clock.nowMs });
    return { memberId, members, revision, sizeBytes: 0 };
  },
);

export const removeBuiltDataDirs = outside((places: readonly string[]): void => {
  for (const place of places) world().files.delete(place);
});

function putMember(dataDirectory: string, held: Held): void {
  const { files } = world();
  files.write(posix.join(dataDirectory, 'member/snap/db'), 'database', { held });
  files.write(posix.join(dataDirectory, 'member/wal/0.wal'), 'log');
}

/** Runs the agent's private etcd, which has its own data and is unreachable from outside. */
export const withStandaloneMember = outsideWithin(
  async <Result>(
    { data, dataDir, name, peerUrls, clientUrls }: StandaloneMember,
    use: (client: MemberClient, endpoint: MemberEndpoint) => Promise<Result>,
  ): Promise<Result> => {
    const { clock, raft } = world();
    const held = heldAt(posix.join(dataDir, 'member'));
    if (data === 'copy') forceNewCluster(held, operationAt(dataDir), clock.nowMs);
    const etcd: Etcd = {
      node: `${current()?.node ?? ''}#alone`,
      name,
      peerUrls,
      clientUrls,
      held,
      leader: undefined,
      hasServed: true,
      seen: new Map(),
    };
    etcd.leader = etcd;
    raft.running.add(etcd);
    const url = `unix:${dataDir}`;
    const end = world().runAlone(url, etcd);
    try {
      await clock.sleep(1_000);
      return await use(new SimulatedClient({ url }) as unknown as MemberClient, { url, credentials: {} });
    } finally {
      raft.running.delete(etcd);
      end();
    }
  },
);

/**
 * Returns the ID of the operation that a path belongs to. An operation keeps its data in a directory named after its
 * ID.
 */
function operationAt(path: string): string | undefined {
  return path.split('/').find(isOperation);
}

/** Ends a private etcd that outlived its agent. */
export const stopStandaloneMember = outside((dataDir: string): void => {
  const found = world().files.find(posix.join(dataDir, 'member/snap/db'));
  if (found === undefined || isFolder(found)) return;
  for (const etcd of world().raft.running) if (etcd.held === found.held) world().raft.running.delete(etcd);
});

/** Streams a snapshot from a running member. */
export const openSnapshot = outsideWithin(async ({ url }: MemberEndpoint, node: string): Promise<SnapshotStream> => {
  const { clock, snapshots } = world();
  await clock.sleep(5);
  const etcd = world().etcdAt(url, current()?.node ?? '');
  const entry = typeof etcd === 'object' && etcd.hasServed ? etcd.held.commit : undefined;
  if (typeof etcd !== 'object' || entry === undefined) {
    throw new Failure({ reason: 'etcd-silent', what: 'etcd does not answer', node });
  }
  return snapshotOf(etcd, entry, snapshots.take(entry));
});

function snapshotOf({ name, held, node }: Etcd, entry: Entry, file: Buffer): SnapshotStream {
  const { clusterId, memberId, term } = held;
  const hash = file.subarray(-32).toString('hex');
  return {
    source: {
      node,
      etcdClusterId: clusterId,
      memberId,
      memberName: name,
      etcdVersion,
      role: 'follower',
      raftTerm: term,
      raftIndex: entry.index,
      dbSizeBytes: file.length,
      unconfirmed: 'nobody was asked',
      members: entry.members.map((member) => ({
        ...member,
        peerUrls: [...member.peerUrls],
        clientUrls: [...member.clientUrls],
      })),
    },
    bytes: (async function* () {
      await Promise.resolve();
      yield file;
    })(),
    end: () => ({ lengthBytes: file.length, sha256: hash }),
  };
}

const readyTimeoutMs = 180_000;

/** Waits for the calling node's API server, which is ready when its etcd is. */
export const untilReady = outsideWithin(async (): Promise<void> => {
  const { clock } = world();
  const node = current()?.node ?? '';
  for (const endMs = clock.nowMs + readyTimeoutMs; !world().isServing(node); await clock.sleep(1_000)) {
    if (clock.nowMs > endMs) {
      throw new Failure({
        reason: 'api-server-not-ready',
        what: 'the API server is not ready after 180 s',
        node,
        why: '[-]etcd failed: reason withheld',
      });
    }
  }
});

/** Simulates the test request that a restore sends to an API server. It counts as an ordinary write. */
export const sendApiServerRequest = outside(
  (_place: ApiServerEndpoint, { method, path }: { readonly method?: string; readonly path: string }) => {
    const isDone = world().write(current()?.node ?? '') !== undefined;
    const successStatus = method === 'POST' ? 201 : 200;
    return { status: isDone ? successStatus : 500, body: path };
  },
);
