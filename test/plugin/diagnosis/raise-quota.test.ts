import { expect, test } from '@jest/globals';
import { quotaNearlyFullRule } from '../../../plugin/diagnosis/rules/data.ts';
import { inspected, member } from './inspections.ts';

const gib = 1024 ** 3;

test.each([
  [
    'proposes a larger quota if the disk has room',
    100 * gib,
    [{ kind: 'config-set', setting: 'quota-backend-bytes', value: '4096MiB' }],
  ],
  ['proposes no remedy if the disk has no room', gib, []],
])('when live data fills the quota, doctor %s', (_, freeBytes, remedies) => {
  const disk = { dataDir: '/var/lib/etcd', totalBytes: 200 * gib, freeBytes, hasMember: true };
  const status = { dbSizeBytes: 1.9 * gib, dbInUseBytes: 1.9 * gib };
  const nodes = [0, 1, 2].map((at) => ({ disk, member: member(at, undefined, status) }));
  expect(quotaNearlyFullRule(inspected(nodes))).toMatchObject({ remedies });
});
