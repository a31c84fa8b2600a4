import { expect, test } from '@jest/globals';
import {
  findUnmountedFstabEntry,
  memoryMountOf,
  parseMounts,
  translatePath,
} from '../../../../core/base/files/mount-table.ts';

test.each([
  ['/dev/sdb /var/lib/etcd ext4 nofail 0 2', [], '/var/lib/etcd'],
  ['  UUID=1\t/var/lib/etcd/\txfs\tdefaults\r\n', [], '/var/lib/etcd'],
  ['/dev/sdb /var/lib ext4 defaults', [], '/var/lib'],
  ['/dev/sdb /var/lib/etcd ext4 defaults', ['/var/lib/etcd'], undefined],
  ['/dev/sdb /var ext4 defaults', ['/var/lib/etcd'], undefined],
  ['#/dev/sdb /var/lib/etcd ext4 defaults', [], undefined],
  ['/dev/sdb /var/lib/etcd ext4 ro,noauto', [], undefined],
  ['/dev/sdb /var/lib/etc ext4 defaults\n/swap none swap sw', [], undefined],
])('with the fstab %j and the mounts %j, the missing mount is %s', (fstab, mounted, expected) => {
  expect(findUnmountedFstabEntry('/var/lib/etcd', fstab, new Set(['/', ...mounted]))).toBe(expected);
});

test.each([
  ['a moved directory', '8:1 /var/lib/etcd.old', ['/var/lib/etcd.old/member']],
  ['a disk that the host has mounted twice', '8:16 /my\\040etcd', ['/data/my etcd/member', '/srv/etcd/member']],
  ['a disk that the host has unmounted', '8:32 /', []],
])("translates a container's path on %s", (_, volume, expected) => {
  const container = parseMounts(`1 0 0:50 / / rw\n2 1 ${volume} /var/lib/etcd rw\n`);
  const host = parseMounts('1 0 8:1 / / rw\n2 1 8:16 / /data rw\n3 1 8:16 /my\\040etcd /srv/etcd rw\n');
  expect(translatePath('/var/lib/etcd/member', container, host)).toEqual(expected);
});

test.each([
  ['/tmp/etcd', '/tmp'],
  ['/tmp/disk/etcd', undefined],
  ['/var/lib/etcd', undefined],
])('finds the file system in memory that holds %s', (path, point) => {
  const mountinfo = [
    '20 1 8:1 / / rw - ext4 /dev/sda1 rw',
    '21 20 0:30 / /tmp rw shared:5 - tmpfs tmpfs rw',
    '22 21 8:2 / /tmp/disk rw - xfs /dev/sda2 rw',
  ].join('\n');
  expect(memoryMountOf(path, mountinfo)).toBe(point);
});
