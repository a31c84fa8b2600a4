/** A restore puts its safety snapshot off only if the old data is sure to survive, and makes it afterwards. */
import { cpSync, mkdirSync, readdirSync, renameSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { safetySnapshotStep } from '../../../../agent/operation/steps/safeguard.ts';
import { saveOldDataStep } from '../../../../agent/operation/steps/save-old-data.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { openFile } from '../../../../core/base/files/source.ts';
import { verifySnapshot } from '../../../../core/data/snapshot/verify.ts';
import { directoryOfEtcd } from '../../../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../../../support/local/local-cluster.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const file = 'before.db';
let count = 0;
let cluster: LocalCluster;
let folder = '';
let places = { dataDir: '', besideData: '' };

beforeEach(async () => {
  const directory = join(work, String((count += 1)));
  // etcd writes to its database only when it is asked for a snapshot, so a kill leaves later writes only in the log.
  const etcdFlags = ['--backend-batch-interval=1h'];
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory, etcdDirectory, members: 1, withoutAgents: true, etcdFlags });
  folder = join(directory, 'operation');
  places = { dataDir: join(directory, 'n1/data'), besideData: join(directory, 'beside') };
  for (const path of [folder, join(places.besideData, 'old')]) mkdirSync(path, { recursive: true });
  cluster.etcdctl('n1', ['put', 'a', 'one']);
});
afterEach(() => cluster.stop());

const context = () =>
  ({
    node: 'n1',
    folder,
    root: new HostFilesystem('/'),
    progress: () => undefined,
    signal: new AbortController().signal,
    etcd: () => Promise.resolve({ url: cluster.member('n1').clientUrl, credentials: {} }),
  }) as Partial<ConnectedStepContext> as ConnectedStepContext;

const safeguard = () => safetySnapshotStep.apply({ kind: 'safeguard', file, places, canWait: true }, context());
const saveOldData = () => saveOldDataStep.apply({ kind: 'save-old-data', file, places }, context());
const commit = () => cluster.etcdctl('n1', ['snapshot', 'save', join(work, 'unused.db')]);

async function exchange(): Promise<void> {
  await cluster.killEtcd('n1');
  renameSync(join(places.dataDir, 'member'), join(places.besideData, 'old/member'));
}

async function expectSnapshotAt(revision: number): Promise<void> {
  await using source = await openFile(join(folder, file));
  expect(await verifySnapshot({ source })).toMatchObject({ sound: true, trailer: 'matches', summary: { revision } });
}

test('the snapshot is made from the old data, with the writes until the stop', async () => {
  expect(await safeguard()).toEqual({ revision: 2, clusterId: expect.any(String) });
  expect(readdirSync(folder)).toEqual(['before.db.postponed']);
  cluster.etcdctl('n1', ['put', 'b', 'two']);
  commit();
  await exchange();
  expect(await saveOldData()).toMatchObject({ file, revision: 3, clusterId: expect.any(String) });
  await saveOldData();
  await expectSnapshotAt(3);
  expect(statSync(join(folder, file)).mode & 0o777).toBe(0o600);
});

test("a last write that was compacted away doesn't count as missing", async () => {
  cluster.etcdctl('n1', ['del', 'a']);
  cluster.etcdctl('n1', ['compact', '3', '--physical']);
  await safeguard();
  commit();
  await exchange();
  expect(await saveOldData()).toMatchObject({ file });
});

test('offers no snapshot that lacks writes which are only in the log, and copies the log instead', async () => {
  await safeguard();
  await exchange();
  expect(await saveOldData()).toMatchObject({
    file: 'before.db.copy',
    warning: expect.stringContaining('behind its log'),
  });
  expect(readdirSync(folder)).not.toContain(file);
  expect(readdirSync(join(folder, 'before.db.copy/member/wal')).join()).toContain('.wal');
});

test('offers no snapshot of a damaged database, and lets the operation finish', async () => {
  await safeguard();
  commit();
  await exchange();
  truncateSync(join(places.besideData, 'old/member/snap/db'), 3 * 4096);
  expect(await saveOldData()).toMatchObject({ warning: expect.stringContaining('n1') });
  expect(readdirSync(folder)).not.toContain(file);
});

test("the snapshot doesn't wait if the database that would be kept isn't the one that etcd has open", async () => {
  const otherDataDir = join(places.besideData, 'other');
  cpSync(places.dataDir, otherDataDir, { recursive: true });
  places = { ...places, dataDir: otherDataDir };
  expect(await safeguard()).toMatchObject({ file, revision: 2 });
  await exchange();
  await saveOldData();
  await expectSnapshotAt(2);
});
