/** Builds new data with etcd's own tool when etcd's directories are gone, and checks its ownership. */
import { chownSync, lstatSync, mkdirSync, readdirSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { buildDataDirStep } from '../../../../agent/operation/steps/build.ts';
import { swapDataDirStep } from '../../../../agent/operation/steps/exchange.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { restoredClusterIdentity } from '../../../../core/cluster/operation/identity.ts';
import { fixtures } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { realEtcd } from '../../etcd-tools/real-etcd.ts';

/** Only root can chown to another user; other users chown to themselves. */
const [uid, gid] = process.getuid?.() === 0 ? [4021, 4022] : [process.getuid?.() ?? 0, process.getgid?.() ?? 0];

let work: string;
beforeEach(() => {
  work = temporaryFolder();
  mkdirSync(join(work, 'operation'));
  mkdirSync(join(work, 'home'), { mode: 0o755 });
  chownSync(join(work, 'home'), uid, gid);
});

test("recreates wiped directories with mode 0700 and the parent directory's owner", async () => {
  const { folder: etcdFolder, version: etcdVersion } = await realEtcd('3.5');
  await copyFile(fixtures.etcd35, join(work, 'operation/snapshot.db'));
  const [dataDir, walDir] = [join(work, 'home/etcd/default'), join(work, 'home/wal')];
  const places = { dataDir, walDir, besideData: `${dataDir}-beside/r-2345`, besideWal: `${walDir}-beside/r-2345` };
  const parts: Partial<StepContext> = {
    node: 'n1',
    root: new HostFilesystem('/'),
    folder: join(work, 'operation'),
    stateDirectory: join(work, 'state'),
    progress: () => undefined,
    signal: new AbortController().signal,
    run: () => Promise.resolve(''),
  };
  const context = parts as StepContext;
  const identity = restoredClusterIdentity([{ name: 'n1', peerUrls: ['http://127.0.0.1:2380'] }], 'r-2345');
  await buildDataDirStep.apply(
    {
      kind: 'build',
      snapshot: 'snapshot.db',
      places,
      etcdVersion,
      etcdFolder,
      name: 'n1',
      token: 'r-2345',
      identity,
      revision: 1,
      withoutChecksum: false,
    },
    context,
  );
  await swapDataDirStep.apply({ kind: 'exchange', places, hadMember: false }, context);
  const inside = (folder: string) => readdirSync(folder, { recursive: true, encoding: 'utf8' });
  expect(inside(dataDir)).toContain('member/snap/db');
  expect(inside(walDir).join()).toMatch(/\.wal/);
  const files = [dataDir, walDir].flatMap((folder) => [folder, ...inside(folder).map((name) => join(folder, name))]);
  for (const path of [join(work, 'home/etcd'), ...files]) {
    const stats = lstatSync(path);
    expect({ path, uid: stats.uid, gid: stats.gid }).toEqual({ path, uid, gid });
  }
  for (const folder of [dataDir, walDir]) expect(lstatSync(folder).mode & 0o7777).toBe(0o700);
});
