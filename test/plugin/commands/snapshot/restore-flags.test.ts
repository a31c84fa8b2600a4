import { expect, test } from '@jest/globals';
import type { DataDirFlags } from '../../../../plugin/commands/snapshot/restore/flags.ts';
import { readDataDirFlags } from '../../../../plugin/commands/snapshot/restore/read-flags.ts';

const [urlA, urlB] = ['https://10.0.0.1:2380', 'https://[fd00::2]:2380'];
const defaults = {
  name: 'a',
  initialCluster: `a=${urlA},b=${urlB}`,
  initialClusterToken: 'etcd-cluster',
  initialAdvertisePeerUrls: urlA,
};
const read = (flags: Partial<DataDirFlags>, hasName = true) =>
  readDataDirFlags({ ...defaults, ...flags }, { snapshotRef: 'backup.db', hasName });

test.each<[Partial<DataDirFlags>, object]>([
  [{}, { dataDir: 'a.etcd', walDir: undefined, bumpRevision: undefined, peerUrls: [urlA] }],
  [{ name: 'b', initialAdvertisePeerUrls: urlB }, { peerUrls: [urlB] }],
  [{ dataDir: 'data', walDir: './data/member/wal/' }, { walDir: undefined }],
  [{ bumpRevision: '0' }, { bumpRevision: 0 }],
  [{ bumpRevision: '1000', markCompacted: true }, { bumpRevision: 1000 }],
  [
    { initialCluster: 'a=http://127.0.0.1:2380', initialAdvertisePeerUrls: 'http://localhost:2380' },
    { peerUrls: ['http://127.0.0.1:2380'] },
  ],
])('accepts %j', async (flags, request) => {
  expect(await read(flags)).toMatchObject(request);
});

test.each<[Partial<DataDirFlags>, string]>([
  [{ dataDir: '' }, 'needs --data-dir'],
  [{ bumpRevision: '1000' }, 'only work together'],
  [{ markCompacted: true }, 'only work together'],
  [{ bumpRevision: '1e9', markCompacted: true }, '--bump-revision cannot be "1e9"'],
  [{ name: 'c' }, 'no member named "c"'],
  [{ initialCluster: urlA }, 'has no name'],
  [{ initialCluster: 'a=https://10.0.0.1' }, 'is not a peer URL'],
  [{ initialCluster: `a=${urlA}/` }, 'is not a peer URL'],
  [{ initialCluster: `a=${urlA},b=${urlA}` }, 'twice'],
  [{ initialAdvertisePeerUrls: 'https://10.0.0.9:2380' }, 'but --initial-advertise-peer-urls is'],
])('refuses %j', async (flags, what) => {
  await expect(read(flags)).rejects.toMatchObject({ exit: 2, what: expect.stringContaining(what) });
});

test('without a directory or a name, points to the command that restores the cluster', async () => {
  const next: unknown = expect.stringContaining('kubectl etcd restore backup.db');
  await expect(read({}, false)).rejects.toMatchObject({ exit: 2, next });
});
