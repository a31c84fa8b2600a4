/** Tests how much of a store is read to list its snapshots. */
import { describe, expect, test } from '@jest/globals';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import { serializeManifest } from '../../../core/data/snapshot/manifest.ts';
import { formatBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import { latestSnapshotOf } from '../../../plugin/stores/catalog/latest.ts';
import { findStoredSnapshot, readCatalog } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import type { SignatureChecker } from '../../../plugin/stores/catalog/trust.ts';
import { DirectStore, StoreConnections } from '../../../plugin/stores/store-connections.ts';
import type { CatalogEntry } from '../../../plugin/stores/store-connection.ts';
import { backupAt, type Backup } from '../../support/suites/backup-chains.ts';
import { MemoryStore } from '../../support/suites/memory-store.ts';
import { store } from '../backups/catalogs.ts';
import { manifestOf, prod } from '../repairs/restore/facts.ts';

const { signal } = new AbortController();

const unnamed = { definition: undefined };
const signatureChecker: SignatureChecker = { isKnown: true, check: () => ({ verdict: 'good', by: 'cp1', why: null }) };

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

test.each(['cp1', 'cp2', 'cp3'])('on a shared volume, finds an increment that only %s sees yet', async (writer) => {
  const full = backupAt(0);
  const first = backupAt(1, { after: full });
  const second = backupAt(2, { after: first });
  const listingOf = (backups: readonly Backup[]) => () =>
    ReadableStream.from(backups.map((backup) => ({ ...backup, modifiedAt: backup.modifiedAt.toISOString() })));
  const nodes = ['cp1', 'cp2', 'cp3'].map((node) => ({
    ...store,
    node,
    list: listingOf(node === writer ? [second, first, full] : [first, full]),
  }));
  const doubts: unknown[] = [];
  const found = await findStoredSnapshot(new StoreConnections(nodes, unnamed), 'latest', {
    cluster: () => Promise.resolve(full.manifest.cluster),
    trust: signatureChecker,
    terminal: { note: () => undefined, doubt: (text: unknown) => void doubts.push(text) },
    signal,
  });
  expect(doubts).toEqual([]);
  expect(found.links?.map(({ name }) => name)).toEqual([full.name, first.name, second.name]);
  expect(found.store.node).toBe(writer);
});

describe('latest in a store whose files were all copied after the last backup', () => {
  const [writer, stranger] = ['aaaaaaaaaaaa', 'bbbbbbbbbbbb'];
  const timeAt = (hour: number) => new Date(Date.UTC(2026, 0, 1, hour));
  const nameAt = (hour: number) => formatBackupFileName({ cluster: prod.name, time: timeAt(hour), suffix: '' });
  type File = readonly [name: string, content: string];
  const backup = (hour: number, number = hour, by = writer): File[] => {
    const time = timeAt(hour).toISOString();
    const ancestors = { [writer]: Math.min(number, 40), [by]: number };
    const lineage = { timeline: 1, writer: by, number, position: number, ancestors };
    const manifest = { ...manifestOf(prod), sizeBytes: 0, time, lineage, verified: { at: time, how: 'read-back' } };
    return [
      [nameAt(hour), ''],
      [`${nameAt(hour)}.json`, serializeManifest(manifest)],
    ];
  };
  const hourly = Array.from({ length: 40 }, (_, index) => backup(index + 1)).flat();

  /** @param files in the order in which they were copied. */
  async function choose(files: readonly File[], { last = 40, hasHead = true, silentNodes = [] as string[] }) {
    const copy = new MemoryStore({ url: `memory:${crypto.randomUUID()}` });
    for (const [name, text] of files) await copy.write(name, ReadableStream.from([Buffer.from(text)]), {}, signal);
    const listing = (await Array.fromAsync(copy.list(signal))).map((file, index) => ({
      ...file,
      modifiedAt: timeAt(100 + index),
    }));
    const read = copy.read.bind(copy);
    let readCount = 0;
    Object.assign(copy, {
      list: () => ReadableStream.from(listing),
      read: (name: string) => ((readCount += 1), read(name, undefined, signal)),
    });
    const heads = hasHead ? [{ store: copy.url, isIncrement: false, name: '', number: last }] : [];
    const cluster = { ...prod, silentNodes, history: { ...emptyHistory, writers: { [writer]: last }, heads } };
    const stores = new StoreConnections([new DirectStore(copy)], unnamed);
    const [doubts, allDoubts]: [string[], string[]] = [[], []];
    const optionsFor = (lines: string[]) => ({
      trust: signatureChecker,
      terminal: { note: () => undefined, doubt: (text: unknown) => void lines.push(String(text)) },
    });
    const options = { ...optionsFor(doubts), cluster: () => Promise.resolve(cluster), signal };
    const { name } = await findStoredSnapshot(stores, 'latest', options);
    const stopsEarly = readCount < 20;
    const afterAll = latestSnapshotOf(await readCatalog(stores, signal), { ...optionsFor(allDoubts), cluster });
    expect({ name, doubts }).toEqual({ name: afterAll.name, doubts: allDoubts });
    return { name, doubts: doubts.length, stopsEarly };
  }

  const usual = { name: nameAt(40), doubts: 0, stopsEarly: true };
  const readsAll = { ...usual, stopsEarly: false };
  test.each<[what: string, files: File[], agents: Parameters<typeof choose>[1], expected: typeof usual]>([
    ['stops early', hourly, {}, usual],
    ['stops early if the agents never wrote to the store', hourly, { hasHead: false }, usual],
    [
      'finds the newest backup if it was copied first',
      [...backup(41), ...hourly],
      { last: 41 },
      { ...readsAll, name: nameAt(41) },
    ],
    [
      'finds a backup from a clock that is behind',
      [...backup(0, 41), ...hourly],
      { last: 41 },
      { ...readsAll, name: nameAt(0) },
    ],
    [
      'finds that backup if the agents never wrote to the store',
      [...backup(0, 41), ...hourly],
      { last: 41, hasHead: false },
      { ...readsAll, name: nameAt(0) },
    ],
    [
      'reports a newer backup that the agents do not know',
      [...backup(41, 41, stranger), ...hourly],
      {},
      { ...readsAll, doubts: 1 },
    ],
    [
      'reports such a backup under an old name, if it was stored later',
      [...hourly, ...backup(0, 41, stranger)],
      {},
      { ...usual, doubts: 1 },
    ],
    [
      'reports such a backup under an old name, if a node is silent',
      [...backup(0, 41, stranger), ...hourly],
      { silentNodes: ['cp3'] },
      { ...readsAll, doubts: 1 },
    ],
    ['reports a newer backup without a manifest', [[nameAt(41), ''], ...hourly], {}, { ...readsAll, doubts: 1 }],
    ["reports another tool's snapshot", [['etcd-snapshot.db', ''], ...hourly], {}, { ...readsAll, doubts: 1 }],
  ])('%s', async (_what, files, agents, expected) => {
    expect(await choose(files, agents)).toEqual(expected);
  });
});
