import { expect, test } from '@jest/globals';
import { accessFiles } from '../../../../plugin/connect/agent/access-directory.ts';

test('a directory that is not there is empty', async () => {
  expect(await accessFiles('/nonexistent/kubectl-etcd')).toEqual({ found: [], refused: [] });
});

test('one that cannot be read is said to whoever needs a file, and stops nobody else', async () => {
  // Root may read every directory: this is none.
  const { found, refused } = await accessFiles('/etc/passwd');
  expect(found).toEqual([]);
  expect(refused).toEqual([expect.objectContaining({ reason: 'access-file-unreadable', exit: 2 })]);
});
