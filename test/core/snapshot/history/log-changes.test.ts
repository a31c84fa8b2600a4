import { expect, test } from '@jest/globals';
import { changesInLog } from '../../../../core/snapshot/history/log-changes.ts';

test('reads a log only if it may begin before the changes that are already known', async () => {
  // The log has the entries 0x100 to 0x200, so it can't reach back beyond revision 744.
  const files = ['0000000000000007-0000000000000100.wal'];
  const folder = { name: 'wal', files, open: () => Promise.reject(new Error('opened')) };
  const read = (knownAfter: number) =>
    changesInLog(folder, { index: 0x200, revision: 1000, knownAfter }, new AbortController().signal);
  expect((await read(743)).span).toMatchObject({ from: 1000, to: 1000 });
  await expect(read(744)).rejects.toThrow('opened');
});
