/** Tests how much of a store is read to list its snapshots. */
import { expect, test } from '@jest/globals';
import { findStoredSnapshot, readCatalog } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import type { SignatureChecker } from '../../../plugin/stores/catalog/trust.ts';
import { StoreConnections } from '../../../plugin/stores/store-connections.ts';
import type { CatalogEntry } from '../../../plugin/stores/store-connection.ts';
import { store } from '../backups/catalogs.ts';
import { manifestOf, prod } from '../repairs/restore/facts.ts';

const { signal } = new AbortController();

const unnamed = { definition: undefined };

test('fails if a directory exists on no node, unless it is a defined store', async () => {
  const on = (...there: boolean[]) =>
    new StoreConnections(
      there.map((isThere) => ({ ...store, exists: () => Promise.resolve(isThere) })),
      unnamed,
    );
  expect((await readCatalog(on(false, true), signal)).entries).toEqual([]);
  const missing = { reason: 'store-directory-missing', exit: 2 };
  await expect(readCatalog(on(false, false), signal)).rejects.toMatchObject(missing);
  const defined = new StoreConnections(on(false).all, {
    definition: { name: 'nas', url: 'node:///backups', version: 1, options: {}, by: 'admin', at: '' },
  });
  expect((await readCatalog(defined, signal)).entries).toEqual([]);
});

test('reads only the entries that could be the newest', async () => {
  let read = 0;
  async function* list(): AsyncGenerator<CatalogEntry, void, undefined> {
    for (let day = 28; day > 0; day -= 1) {
      await Promise.resolve();
      read += 1;
      const time = `2026-11-${String(day).padStart(2, '0')}T10:00:00.000Z`;
      const verified = day === 28 ? {} : { verified: { at: time, how: 'read-back' as const } };
      const manifest = { ...manifestOf(prod), time, ...verified };
      yield { kind: 'snapshot', name: time, sizeBytes: 7, modifiedAt: time, manifest };
    }
  }
  const signatureChecker: SignatureChecker = {
    isKnown: true,
    check: () => ({ verdict: 'good', by: 'cp1', why: null }),
  };
  const wanted = {
    cluster: () => Promise.resolve(prod),
    trust: signatureChecker,
    terminal: { note: () => undefined, doubt: () => undefined },
    signal,
  };
  const stores = new StoreConnections([{ ...store, list }], unnamed);
  expect(await findStoredSnapshot(stores, 'latest', wanted)).toMatchObject({ name: '2026-11-27T10:00:00.000Z' });
  expect(read).toBe(3);
});
