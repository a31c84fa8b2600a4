import { expect, test } from '@jest/globals';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { inPieces } from '../../../support/suites/store.ts';

const { signal } = new AbortController();

test.each([
  ["a node:// store on the user's machine", 'node:///backups', { onNode: false }],
  ['a file:// store on a node', 'file:///backups', { onNode: true }],
  ['a relative directory on a node', './backups', { onNode: true }],
])('refuses to open %s', async (_what, url, { onNode }) => {
  await expect(openStore({ url }, { signal, onNode })).rejects.toMatchObject({ reason: 'store-elsewhere', exit: 5 });
});

test("opens a node:// store relative to the host's root directory", async () => {
  const root = temporaryFolder();
  const store = await openStore({ url: 'node:///backups' }, { signal, onNode: true, hostRoot: root });
  expect(store).toMatchObject({ url: 'node:///backups', locality: 'node' });
  await store.write('one', inPieces(Buffer.from('x')), {}, signal);
  expect(await readdir(join(root, 'backups'))).toEqual(['one']);
});

test('rejects an unsupported URL', async () => {
  await expect(openStore({ url: 'ftp://host' }, { signal, onNode: true })).rejects.toMatchObject({
    reason: 'bad-store-url',
  });
});
