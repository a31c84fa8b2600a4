import { expect, test } from '@jest/globals';
import { join } from 'node:path';
import type { NodeOperationContext } from '../../../agent/operation/node-operations.ts';
import { isFreeOfOldData } from '../../../agent/operation/old-data.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const fence = { node: 'etcd1', operation: 'v-2345', at: '2026-11-21T12:00:00.000Z', by: 'anna' };
const foundEmpty = (at: string) => ({ '/state/found-empty': at });

test.each<[string, Record<string, string>, boolean]>([
  ['was found empty after the fence', foundEmpty('2026-11-22T00:00:00.000Z'), true],
  ['was found empty only before the fence', foundEmpty('2026-11-20T00:00:00.000Z'), false],
  ['was never found empty, as if its data disk were unmounted', {}, false],
  ['has a damaged record', foundEmpty('?'), false],
  [
    'was found empty, but has its old disk back',
    { ...foundEmpty('2026-11-22T00:00:00.000Z'), '/var/lib/etcd/member/snap/db': 'x' },
    false,
  ],
])('decides whether a fence spares a machine that is set up for etcd, and %s', async (_, files, isSpared) => {
  await using host = await scratchRoot({ '/etc/etcd.env': 'x', ...files });
  const operations = {
    root: host.root,
    node: 'etcd1',
    store: { open: () => Promise.resolve(undefined), all: () => Promise.resolve([]) },
    dependencies: {
      configuration: { stateDirectory: join(host.folder, 'state') },
      fences: { ownFences: () => [fence] },
      etcd: { find: () => Promise.resolve({ etcd: { dataDir: '/var/lib/etcd' } }) },
    },
  } as unknown as NodeOperationContext;
  expect(await isFreeOfOldData(operations, [])).toBe(isSpared);
});
