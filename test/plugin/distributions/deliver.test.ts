import { beforeEach, expect, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { snapshotFileName, writeEtcdManagerBackup } from '../../../plugin/distributions/deliver.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
beforeEach(() => void (work = temporaryFolder()));

test.each([
  ['/backups/prod-eu1-20261121T081500Z.db.zst.age', 'prod-eu1-20261121T081500Z.db'],
  [String.raw`C:\backups\prod.db`, 'prod.db'],
  ['on-demand-cp1-1700000000.zip', 'on-demand-cp1-1700000000.db'],
  ['my snapshot; rm -r $HOME', 'my-snapshot--rm--r--HOME.db'],
  ['.db', 'cluster.db'],
])('gives the snapshot %s the file name %s', (title, name) => {
  expect(snapshotFileName(title)).toBe(name);
});

test("writes a kOps backup in etcd-manager's format, and leaves nothing behind when interrupted", async () => {
  const localPath = join(work, 'snapshot');
  const bytes = randomBytes(3_000_000);
  writeFileSync(localPath, bytes);
  const delivery = {
    name: join(work, 'prod.db'),
    localPath,
    sizeBytes: bytes.length,
    sha256: '',
    onBytes: () => undefined,
  };
  const info = { etcdVersion: '3.5.21', members: 3 };
  const gone = AbortSignal.abort(new Error('interrupted'));
  await expect(writeEtcdManagerBackup({ ...delivery, signal: gone }, info)).rejects.toThrow();
  expect(readdirSync(work)).toEqual(['snapshot']);

  const folder = await writeEtcdManagerBackup({ ...delivery, signal: new AbortController().signal }, info);
  expect(folder).toBe(join(work, 'prod-etcd-manager'));
  expect(gunzipSync(readFileSync(join(folder, 'etcd.backup.gz'))).equals(bytes)).toBe(true);
  expect(JSON.parse(readFileSync(join(folder, '_etcd_backup.meta'), 'utf8'))).toEqual({
    etcdVersion: '3.5.21',
    clusterSpec: { memberCount: 3, etcdVersion: '3.5.21' },
  });
  expect(statSync(join(folder, 'etcd.backup.gz')).mode & 0o077).toBe(0);
});
