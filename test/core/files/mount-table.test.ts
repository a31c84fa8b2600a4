import { expect, test } from '@jest/globals';
import { findUnmountedFstabEntry } from '../../../core/files/mount-table.ts';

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
