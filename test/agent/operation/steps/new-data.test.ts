/**
 * What the agent's changes leave on disk: nothing that a power cut would undo, and no data that differs from the plan.
 * `force-new-cluster` gets a stand-in for etcd here, and the real one in its own test.
 */
import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { appendFileSync, fstatSync, lstatSync, readdirSync, type Stats, truncateSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { AccessStateStore } from '../../../../agent/access/store.ts';
import { editFileWithBackup } from '../../../../agent/control/edit-file.ts';
import { blockEtcdStart } from '../../../../agent/data-guard/block-start.ts';
import { readMemberFileState } from '../../../../agent/data-dir/member-files.ts';
import { buildDataDirFromSnapshot } from '../../../../agent/etcd-tools/build-data.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { installAgentProgram } from '../../../../agent/install/program.ts';
import { OperationStore } from '../../../../agent/operation/store.ts';
import { DirectoryStore } from '../../../../core/backups/store/directory/directory-store.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../../core/cluster/access/register.ts';
import { restoredClusterIdentity } from '../../../../core/cluster/operation/identity.ts';
import type { Step } from '../../../../core/cluster/operation/steps.ts';
import {
  encodeWalRecords,
  hardStateRecord,
  recordType,
  type WalRecordInput,
} from '../../../../core/data/wal/record.ts';
import { writeFields } from '../../../../core/base/encoding/protobuf.ts';
import { planOf } from '../../../core/cluster/operation/plans.ts';
import { fixtures } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

/** What the stand-in reports once it has started on the copied data. */
let standIn: { ids: string[]; clusterId: string; memberId: string; revision: number };
const client = {
  members: () => Promise.resolve({ members: standIn.ids.map((id) => ({ id, peerUrls })) }),
  status: () => Promise.resolve({ header: standIn }),
  removeMember: () => Promise.resolve(),
};
jest.unstable_mockModule('../../../../agent/etcd-tools/find-etcd.ts', () => ({ findEtcdProgram: () => ({}) }));
jest.unstable_mockModule('../../../../agent/etcd-tools/standalone-member.ts', () => ({
  stopStandaloneMember: () => undefined,
  withStandaloneMember: (_: unknown, use: (given: typeof client) => unknown) => use(client),
}));
const { forceNewClusterStep } = await import('../../../../agent/operation/steps/force-new-cluster.ts');
const { swapDataDirStep } = await import('../../../../agent/operation/steps/exchange.ts');
const { moveOldMemberDataStep } = await import('../../../../agent/operation/steps/set-aside.ts');
const { safetySnapshotStep } = await import('../../../../agent/operation/steps/safeguard.ts');
const { swapInStagedFilesStep } = await import('../../../../agent/operation/steps/exchange-certificates.ts');

let work: string;
const at = (path: string) => join(work, path);
/** Describes each file and directory entry as it was at its last sync, by inode. */
const synced = new Map<number, string[]>();

const tree = () => ['.', ...readdirSync(work, { recursive: true, encoding: 'utf8' })];
function stateOf(path: string, stats: Stats): string[] {
  if (!stats.isDirectory()) return stats.isFile() ? [`${stats.size} ${stats.mtimeMs} ${stats.mode}`] : [];
  return readdirSync(at(path)).map((name) => `${name} ${lstatSync(at(join(path, name))).ino}`);
}
function markSynced(inode?: number): void {
  for (const path of tree()) {
    const stats = lstatSync(at(path));
    if (stats.ino === (inode ?? stats.ino)) synced.set(stats.ino, stateOf(path, stats));
  }
}
/** The files whose content a power cut could lose, and the names that it could remove (+) or bring back (-). */
function unsynced(): string[] {
  return tree().flatMap((path) => {
    const stats = lstatSync(at(path));
    const [now, onDisk] = [stateOf(path, stats), synced.get(stats.ino) ?? []];
    const changes = [...now, ...onDisk].filter((entry) => now.includes(entry) !== onDisk.includes(entry));
    if (!stats.isDirectory()) return changes.length > 0 ? path : [];
    return changes.map((entry) => `${now.includes(entry) ? '+' : '-'}${join(path, entry.split(' ')[0] ?? '')}`);
  });
}

beforeEach(async () => {
  work = temporaryFolder();
  synced.clear();
  putFile(at('proc/locks'), '');
  await using handle = await open(work);
  for (const method of ['sync', 'datasync'] as const) {
    jest.spyOn(Object.getPrototypeOf(handle) as FileHandle, method).mockImplementation(function (this: FileHandle) {
      markSynced(fstatSync(this.fd).ino);
      return Promise.resolve();
    });
  }
});
afterEach(() => void jest.restoreAllMocks());

const { signal } = new AbortController();
const root = () => new HostFilesystem(work);
const etcd = () => Promise.reject(new Failure({ reason: 'etcd-silent', what: 'etcd does not answer' }));
const context = () =>
  ({
    node: 'n1',
    operation: 'r-2345',
    root: root(),
    folder: work,
    stateDirectory: work,
    signal,
    etcd,
    progress: () => undefined,
  }) as never;
const places = { dataDir: '/data', besideData: '/beside', walDir: '/wal', besideWal: '/beside' };
const exchange = { kind: 'exchange', places, hadMember: true } as const;
const setAside = { ...exchange, kind: 'set-aside', places: { dataDir: '/data', besideData: '/kept/r-2345' } } as const;
const swapKey = { kind: 'exchange-files', files: [{ file: '/pki/key', had: true }] } satisfies Step;
const oldData = 'data/member/db wal/0.wal';
const openStore = () => DirectoryStore.open({ url: 'file://s', directory: at('store'), locality: 'node' });
const peerUrls = ['http://n1:2380'];
const build = (targetDir: string, snapshot: string = fixtures.etcd34) =>
  buildDataDirFromSnapshot({
    tool: { path: '', program: 'built-in', version: '3.5.21', argvPrefix: [], canBump: true },
    snapshot,
    targetDir: at(targetDir),
    name: 'n1',
    token: 'old',
    initialCluster: `n1=${peerUrls.join()}`,
    peerUrls,
  });

test.each<[what: string, files: string, change: () => Promise<unknown>, emptyFolders?: string[]]>([
  ['building new data', '', () => build('kubectl-etcd-new')],
  [
    'swapping the data',
    `${oldData} beside/kubectl-etcd-new/member/db beside/kubectl-etcd-new-wal/0.wal`,
    () => swapDataDirStep.apply(exchange, context()),
    ['-beside/kubectl-etcd-new'],
  ],
  [
    'swapping the data back',
    `${oldData} beside/old/member/db beside/old-wal/0.wal`,
    () => swapDataDirStep.undo(exchange, context()),
    ['-beside/old-wal'],
  ],
  ['setting the data aside', oldData, () => moveOldMemberDataStep.apply(setAside, context())],
  [
    'copying the data for safety',
    oldData,
    () => safetySnapshotStep.apply({ kind: 'safeguard', file: 'before.db', places }, context()),
  ],
  [
    'replacing a key',
    'pki/key pki/.kubectl-etcd/r-2345/new/key',
    () => swapInStagedFilesStep.apply(swapKey, context()),
  ],
  [
    'editing a unit',
    'etc/unit',
    () => editFileWithBackup({ file: '/etc/unit', aside: '/etc/kubectl-etcd/r-2345/unit' }, () => 'new', root()),
  ],
  ["blocking etcd's start", 'data/notes', () => blockEtcdStart(at('data'), { owner: { mode: 0o700 } } as never, 'n1')],
  [
    'opening an operation and recording a step',
    'operations/notes',
    async () => {
      const [store, plan] = [new OperationStore({ stateDirectory: work, node: 'n1' }), planOf('all: n1')];
      await store.begin(plan);
      await store.append(plan.id, { event: 'begun', step: 'all.n1', at: plan.createdAt });
    },
  ],
  [
    "saving the agents' CA",
    '',
    () => new AccessStateStore(at('access')).writeAll(createCertificateAuthority({ clusterName: 'a' }), emptyRegistry),
  ],
  [
    'installing the agent',
    'image/node image/kubectl-etcd-agent program/.arriving.1',
    () => installAgentProgram({ folder: at('image'), node: at('image/node'), libraryFolders: [] }, work),
  ],
  [
    'writing to a new directory store',
    '',
    async () => (await openStore()).write('a.db', ReadableStream.from([Buffer.from('new')]), {}, signal),
  ],
  ['deleting from a directory store', 'store/a.db', async () => (await openStore()).delete('a.db', signal)],
])('%s survives a power cut', async (_, files, change, emptyFolders = []) => {
  for (const file of files.split(' ').filter(Boolean)) putFile(at(file), 'old');
  markSynced();
  await change();
  expect(unsynced()).toEqual(emptyFolders);
});

test("never builds data in a directory that isn't named as ours", async () => {
  putFile(at('data/member/db'), 'old');
  await expect(build('data')).rejects.toThrow('does not belong');
  expect(readdirSync(at('data/member'))).toEqual(['db']);
});

describe('forcing a new cluster', () => {
  const filesIn = (folder: string) => ({ member: at(`${folder}/member`), wal: at(`${folder}/member/wal`) });
  const uncommittedEntry = { type: recordType.entry, data: writeFields([1, 0], [2, 1], [3, 2]) };

  /** Creates a stopped member whose log ends with these records. @returns the step that was planned for it. */
  async function stoppedMember(records: WalRecordInput[] = [], snapshot?: string) {
    const { revision } = await build('kubectl-etcd-data', snapshot);
    const { clusterId, memberId, end } = (await readMemberFileState(filesIn('kubectl-etcd-data'))).wal;
    const segment = at(`kubectl-etcd-data/member/wal/${end.file}`);
    truncateSync(segment, end.offset);
    appendFileSync(segment, encodeWalRecords(records, end.crc));
    markSynced();
    standIn = { ids: [memberId], clusterId, memberId, revision };
    return {
      kind: 'force-new-cluster',
      places: { dataDir: '/kubectl-etcd-data', besideData: '/beside' },
      etcdVersion: '3.5.21',
      clusterId,
      member: { id: memberId, name: 'n1', peerUrls },
      clientUrls: [],
      commitAtLeast: 1,
      revisionAtLeast: revision,
    } satisfies Step;
  }

  test('keeps the writes that the log has not marked as committed, and syncs the copy', async () => {
    await forceNewClusterStep.apply(await stoppedMember([uncommittedEntry]), context());
    expect((await readMemberFileState(filesIn('beside/kubectl-etcd-new'))).commitIndex).toBe(2);
    expect(unsynced()).toEqual([]);
  });

  const raised = { by: 1, token: 'new', identity: restoredClusterIdentity([{ name: 'n1', peerUrls }], 'another') };
  test.each<[when: string, reason: string, { step?: object; etcd?: object; log?: WalRecordInput; snapshot?: string }]>([
    ["the data is another cluster's", 'member-changed', { step: { clusterId: 'abc' } }],
    ["the data is another member's", 'member-changed', { step: { member: { id: 'abc' } } }],
    ['the log has lost entries since the plan', 'member-changed', { step: { commitAtLeast: 2 } }],
    [
      'the log ends before its own commit index',
      'log-behind-database',
      { log: hardStateRecord({ term: 1, vote: 0n, commit: 2 }) },
    ],
    ['etcd keeps other members', 'not-alone', { etcd: { ids: ['a', 'b'] } }],
    ['etcd starts as another cluster', 'not-alone', { etcd: { clusterId: 'abc' } }],
    ['etcd has lost revisions', 'not-alone', { etcd: { revision: 1 } }],
    // Unlike 3.4, etcd 3.5 records its voters, and the stand-in leaves those of the snapshot's cluster in place.
    ['the files still list another voter', 'not-alone', { snapshot: fixtures.etcd35 }],
    ['the rebuilt data has another member ID than planned', 'members-differ', { step: { raised } }],
  ])('fails if %s', async (_, reason, { step, etcd, log, snapshot }) => {
    const planned = await stoppedMember(log && [log], snapshot);
    Object.assign(standIn, etcd);
    await expect(forceNewClusterStep.apply({ ...planned, ...step }, context())).rejects.toMatchObject({ reason });
  });
});
