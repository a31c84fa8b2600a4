import { cp, mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { findForeignFiles } from '../../../agent/inspect/foreign-files.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { realEtcd, startEtcd } from '../etcd-tools/real-etcd.ts';

test("names the snapshots that were saved into the data directory, but never etcd's own files", async () => {
  await using stack = new AsyncDisposableStack();
  const work = temporaryFolder();
  const dataDir = '/var/lib/etcd';
  const dataDirectory = join(work, dataDir);
  await mkdir(dataDirectory, { recursive: true, mode: 0o700 });
  const { folder } = await realEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const etcd = stack.use(await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory, name: 'n1', peerUrl }));
  const root = new HostFilesystem(work);
  expect(await findForeignFiles({ dataDir }, root)).toEqual([]);

  for (const name of ['monday.db', 'tuesday.db']) {
    for (let key = 0; key < 5; key += 1) etcd.ctl('put', `/${name}/${key}`, 'x'.repeat(120_000));
    etcd.ctl('snapshot', 'save', join(dataDirectory, name));
  }
  for (const copy of [`${dataDir}/member.unused`, `${dataDir}-kubectl-etcd/r-1/old-wal`]) {
    await cp(join(dataDirectory, 'tuesday.db'), join(work, copy, 'file'));
  }
  expect(await findForeignFiles({ dataDir }, root)).toMatchObject([
    { folder: dataDir, count: 2, largest: 'tuesday.db' },
  ]);
}, 60_000);
