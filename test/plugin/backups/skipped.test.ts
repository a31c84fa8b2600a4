/** What may be newer than `latest`, and what only looks like it. */
import { Readable } from 'node:stream';
import { expect, test } from '@jest/globals';
import type { Message } from '../../../core/base/errors/advice.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Catalog } from '../../../plugin/stores/catalog/catalog.ts';
import { latestSnapshotOf } from '../../../plugin/stores/catalog/latest.ts';
import { findStoredSnapshot } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import type { StoreConnection } from '../../../plugin/stores/store-connection.ts';
import { StoreConnections } from '../../../plugin/stores/store-connections.ts';
import { manifestOf, prod } from '../repairs/restore/facts.ts';
import { catalogOf, of, signal, snapshot, store, told, trust } from './catalogs.ts';

const file = (kind: 'foreign' | 'incomplete', name: string, time = '12:00') => ({
  store,
  entry: { kind, name, modifiedAt: `2026-11-20T${time}:00.000Z`, lacksManifest: true, why: 'it has no manifest' },
});
const silent = new Failure({ reason: 'agent-silent', what: 'the agent does not answer' });
const own = snapshot('11:00');
const without = (node: string, ...entries: Catalog['entries']) => ({
  entries,
  failuresByNode: new Map([[node, silent]]),
});
const writer = manifestOf(prod).node;
test.each<[string, Catalog, boolean]>([
  ["another tool's newer file", catalogOf(own, file('foreign', 'nightly.db')), true],
  ['a newer backup without its manifest', catalogOf(own, file('incomplete', 'prod-eu1-20261120T120000Z.db')), true],
  ['a newer unsigned backup', catalogOf(own, snapshot('12:00', { signed: 'unsigned' })), true],
  ["a silent node's own disk", without('cp9', own), true],
  ["another tool's older file", catalogOf(own, file('foreign', 'nightly.db', '10:00')), false],
  [
    'an increment that is being written',
    catalogOf(own, file('incomplete', 'prod-eu1-20261120T120000Z.inc.zst')),
    false,
  ],
  ["a cut-off member's later backup", catalogOf(own, snapshot('12:00', { cutOffAt: 900 })), false],
  ['a silent node, if two others share the volume', without('cp9', { ...own, nodes: ['cp7', 'cp8'] }), false],
  ['a silent node whose backup another node sees', without(writer, own), false],
  ['a node that is declared dead', without('gone', own), false],
])('restores and reads latest beside %s', async (_what, catalog, isDoubt) => {
  const doubts: Message[] = [];
  const terminal = { note: () => undefined, doubt: (text: Message) => void doubts.push(text) };
  const options = { cluster: prod, trust, terminal, deadNodes: ['gone'] };
  const restore = (beforeMs = Infinity) =>
    told(() => latestSnapshotOf(catalog, { ...options, beforeMs, isForRestore: true }));
  expect(await restore()).toBe(isDoubt ? 'which-latest' : '11:00');
  expect(await restore(Date.parse('2026-11-20T11:00Z'))).toBe('11:00');
  expect([latestSnapshotOf(catalog, options).name, doubts.length]).toEqual(['11:00', isDoubt ? 1 : 0]);
});

test('a backup is found by its name while another node is down', async () => {
  const down = {
    ...store,
    node: 'cp1',
    read: () => {
      throw silent;
    },
  };
  const up = { ...store, node: 'cp2', read: () => Readable.from([Buffer.from(JSON.stringify(manifestOf(prod)))]) };
  const terminal = { note: () => undefined, doubt: () => undefined };
  const find = (...all: StoreConnection[]) =>
    findStoredSnapshot(new StoreConnections(all, { definition: undefined }), 'a.db', {
      cluster: of(prod),
      trust,
      terminal,
      signal,
    });
  expect((await find(down, up)).store.node).toBe('cp2');
  await expect(find(down)).rejects.toBe(silent);
});
