import { expect, test } from '@jest/globals';
import { rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { backupLocations } from '../../../agent/inspect/found-backups/locations.ts';
import { searchLocationsForBackups } from '../../../agent/inspect/found-backups/search.ts';
import { isLeftInPlace, otherDataDirLocations } from '../../../agent/inspect/other-data-dirs.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

test('searches the usual places, other disks and the folders in earlier manifests, but no network share', async () => {
  const expected = ['/data/etcd', '/disks/fast/etcd', '/disks/slow', '/store/kv'];
  const folders = [...expected, '/mnt/etcd-share', '/srv/etcd', '/store/other'];
  await using host = await scratchRoot({
    ...Object.fromEntries(folders.map((folder) => [`${folder}/member/snap/db`, ''])),
    '/etc/kubernetes/tmp/kubeadm-backup-manifests-1/etcd.yaml': '  - hostPath:\n      path: /store/kv\n',
    '/proc/1/mountinfo': ['8:1 / /', '8:2 / /disks/fast', '8:3 / /disks/slow', '0:50 / /mnt/etcd-share', '0:51 / /srv']
      .map((mount) => `1 1 ${mount} rw\n`)
      .join(''),
  });
  const etcd = { host: 'static-pod', source: '/etc/kubernetes/manifests/etcd.yaml', dataDir: '/var/lib/etcd' };
  const locations = await otherDataDirLocations(etcd as EtcdSetup, host.root);
  const { candidates } = await searchLocationsForBackups(locations, { root: host.root, ownMember: undefined });
  expect(candidates.map(({ path }) => path).sort()).toEqual(expected.map((folder) => `${folder}/member`));
});

test('finds the snapshots that the plugin has kept on this node, but not its old values', async () => {
  const folders = ['/home/anna', '/root'].map((home) => `${home}/.kube/kubectl-etcd/kept/prod`);
  await using host = await scratchRoot(
    Object.fromEntries(
      folders.flatMap((folder) => ['a.db', 'a.db.json', 'key.7.value'].map((name) => [`${folder}/${name}`, ''])),
    ),
  );
  const options = { root: host.root, ownMember: undefined };
  const { candidates } = await searchLocationsForBackups(backupLocations(undefined, 'everywhere'), options);
  expect(candidates.map(({ path }) => path).sort()).toEqual(folders.map((folder) => `${folder}/a.db`));
});

test('a data directory is left in place until somebody renames it', async () => {
  await using host = await scratchRoot({ '/etcd/member/snap/db': '' });
  // File times advance only with the kernel's tick.
  await sleep(20);
  await writeFile(join(host.folder, 'etcd/member/snap/db'), 'written');
  expect(await isLeftInPlace(join(host.folder, 'etcd/member'))).toBe(true);
  await rename(join(host.folder, 'etcd'), join(host.folder, 'etcd.old'));
  expect(await isLeftInPlace(join(host.folder, 'etcd.old/member'))).toBe(false);
});
