import { expect, test } from '@jest/globals';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openStore } from '../../../core/store/open-store.ts';
import { inPieces } from '../../suites/store.ts';

const { signal } = new AbortController();

test.each([
  ['node:///backups', { onNode: false }],
  ['file:///backups', { onNode: true }],
  ['./backups', { onNode: true }],
])('refuses %s on the wrong kind of machine', async (url, { onNode }) => {
  await expect(openStore({ url }, { signal, onNode })).rejects.toMatchObject({ reason: 'store-elsewhere', exit: 5 });
});

test("opens a node directory under the host's root", async () => {
  const root = await mkdtemp(join(tmpdir(), 'host-'));
  try {
    const store = await openStore({ url: 'node:///backups' }, { signal, onNode: true, hostRoot: root });
    expect(store).toMatchObject({ url: 'node:///backups', locality: 'node' });
    await store.write('one', inPieces(Buffer.from('x')), {}, signal);
    expect(await readdir(join(root, 'backups'))).toEqual(['one']);
  } finally {
    await rm(root, { recursive: true });
  }
});

test('rejects an unsupported URL', async () => {
  await expect(openStore({ url: 'ftp://host' }, { signal, onNode: true })).rejects.toMatchObject({
    reason: 'bad-store-url',
  });
});
