/** Changes the files under a real etcd. The cases share that etcd, and build on each other. */
import { execFileSync } from 'node:child_process';
import { realpath, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { isFreshlyRestored } from '../../../agent/data-dir/member-files.ts';
import { openSnapshot } from '../../../core/cluster/etcd/snapshot.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { findDetachedData } from '../../../agent/inspect/detached-data.ts';
import { findUnlinkedDatabase } from '../../../agent/setups/open-files.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { openUnlinkedFile } from '../../../core/base/files/unlinked-file.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { realEtcd, startEtcd, type RunningEtcd } from '../etcd-tools/real-etcd.ts';

let work: string;
let running: RunningEtcd;
const at = (path: string) => join(work, path);
const shell = (script: string) => execFileSync('sh', ['-ec', script], { cwd: work });

const root = new HostFilesystem('/');

function accessorFor(dataDir: string) {
  const etcd = { host: 'process', source: at('etcd.json'), dataDir: at(dataDir) } as EtcdSetup;
  return {
    find: () => Promise.resolve({ etcd, tls: undefined, warnings: [] }),
    process: () => Promise.resolve({ state: 'running', pid: running.pid } as const),
  };
}

const inspect = async (dataDir = 'data') => (await findDetachedData(accessorFor(dataDir), root))?.detached;

beforeAll(async () => {
  work = await realpath(temporaryFolder());
  const { folder } = await realEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  running = await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory: at('data'), name: 'one', peerUrl });
}, 120_000);

afterAll(async () => running[Symbol.asyncDispose]());

test('accepts a symlink to the data', async () => {
  shell('ln -s data link');
  expect(await inspect('link')).toBeUndefined();
});

test('accepts the new file after a defragmentation', async () => {
  running.ctl('defrag');
  expect(await inspect()).toBeUndefined();
});

test.each([
  ['mv data old', 'old/member', 'old', 'data', false],
  ['mv data old; mkdir -p data/member/snap data/member/wal', 'old/member', 'old/member', 'data/member', true],
  ['mv data/member data/member.bak', 'data/member.bak', 'data/member.bak', 'data/member', false],
])('finds the rename that undoes "%s"', async (script, folder, from, to, isOccupied) => {
  shell(script);
  expect(await inspect()).toMatchObject({ folder: at(folder), moveBack: { from: at(from), to: at(to), isOccupied } });
  shell(`rm -rf ${to}; mv -T ${from} ${to}`);
  expect(await inspect()).toBeUndefined();
});

test('notices a log that is gone', async () => {
  shell('mv data/member/wal/*.wal .');
  expect(await inspect()).toEqual({ pid: running.pid });
  shell('mv *.wal data/member/wal');
});

test('notices a database that was replaced by a copy', async () => {
  shell('cp data/member/snap/db db; mv db data/member/snap/db');
  expect(await inspect()).toEqual({ pid: running.pid });
});

test.each([
  ['a file', 2],
  ['memory', 3],
])('a snapshot through %s has the write that only the deleted database holds', async (through, revision) => {
  running.ctl('put', 'written', 'since');
  const endpoint = {
    url: running.clientUrl,
    credentials: {},
    findUnlinked: () => findUnlinkedDatabase(at('data/member/snap/db'), accessorFor('data'), root),
    ...(through === 'a file' && { openScratch: () => openUnlinkedFile('scratch', work) }),
  };
  const { bytes } = await openSnapshot(endpoint, 'one', AbortSignal.timeout(15_000));
  await writeFile(at('saved.db'), bytes);
  // The restore checks the snapshot's checksum.
  shell(
    `rm -rf restored; ${join((await realEtcd('3.5')).folder, 'etcdutl')} snapshot restore saved.db --data-dir restored 2>&1`,
  );
  await using source = await openFile(at('restored/member/snap/db'));
  expect(await readSummary(source)).toMatchObject({ revision });
  expect(await isFreshlyRestored(at('restored/member'))).toBe(true);
  expect(await isFreshlyRestored(at('data/member'))).toBe(false);
});
