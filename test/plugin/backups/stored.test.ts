/** Decisions about stored snapshots: which is the latest, which to trust, and which may be deleted. */
import { describe, expect, test } from '@jest/globals';
import type { Message } from '../../../core/base/errors/advice.ts';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { incrementalManifestFormat } from '../../../core/data/snapshot/manifest.ts';
import {
  assertKeepsNewestVerified,
  deleteCatalogEntries,
  findSnapshotsByName,
  planPrune,
} from '../../../plugin/backups/delete.ts';
import { parseStoreAndSnapshotNames } from '../../../plugin/commands/snapshot/run-delete.ts';
import type { Catalog } from '../../../plugin/stores/catalog/catalog.ts';
import { latestSnapshotOf } from '../../../plugin/stores/catalog/latest.ts';
import { findBackupWithChain, countOrphanedIncrementals } from '../../../plugin/stores/catalog/links.ts';
import { buildSnapshotListRows } from '../../../plugin/stores/catalog/list-rows.ts';
import { renderSnapshotList } from '../../../plugin/stores/catalog/snapshot-list.ts';
import { findStoredSnapshot } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import { StoreConnections } from '../../../plugin/stores/store-connections.ts';
import type { CatalogEntry, StoreConnection } from '../../../plugin/stores/store-connection.ts';
import { testAll } from '../../support/local/tier.ts';
import { prod, test7 } from '../repairs/restore/facts.ts';
import { catalogOf, each, of, signal, snapshot, store, told, trust } from './catalogs.ts';

describe('resolving "latest"', () => {
  test.each<[what: string, catalog: Catalog, cluster: typeof prod | undefined, expected: string]>([
    ['picks the newest snapshot', catalogOf(snapshot('08:00'), snapshot('10:00'), snapshot('09:00')), prod, '10:00'],
    [
      'picks the newest verified snapshot',
      catalogOf(snapshot('10:00', { verified: false }), snapshot('09:00')),
      prod,
      '09:00',
    ],
    [
      'skips forged, unsigned, foreign and revoked snapshots',
      catalogOf(
        snapshot('14:00', { signed: 'forged' }),
        snapshot('13:00', { signed: 'unsigned' }),
        snapshot('12:00', { signed: 'foreign' }),
        snapshot('11:00', { signed: 'revoked' }),
        snapshot('09:00'),
      ),
      prod,
      '09:00',
    ],
    [
      'skips a snapshot of a cut-off member if another has a higher revision',
      catalogOf(snapshot('10:00', { cutOffAt: 900 }), snapshot('09:00')),
      prod,
      '09:00',
    ],
    [
      'skips an imported snapshot with a lower revision',
      catalogOf(snapshot('10:00', { cutOffAt: 900, imported: true }), snapshot('09:00')),
      prod,
      '09:00',
    ],
    [
      'picks an imported snapshot with a higher revision',
      catalogOf(snapshot('10:00', { cutOffAt: 1001, imported: true }), snapshot('09:00')),
      prod,
      '10:00',
    ],
    [
      'picks a snapshot of a cut-off member if it has the highest revision',
      catalogOf(snapshot('10:00', { cutOffAt: 1001 }), snapshot('09:00')),
      prod,
      '10:00',
    ],
    [
      'ignores the revision in a forged manifest',
      catalogOf(snapshot('10:00', { cutOffAt: 900 }), snapshot('09:00', { signed: 'forged' })),
      prod,
      '10:00',
    ],
    [
      'is not misled by a node whose clock is ahead',
      catalogOf(snapshot('23:00', { storedAt: '08:00' }), snapshot('09:00')),
      prod,
      '09:00',
    ],
    [
      'is not misled by an old snapshot that was copied later',
      catalogOf(snapshot('08:00', { storedAt: '23:00' }), snapshot('09:00')),
      prod,
      '09:00',
    ],
    [
      'accepts a signature that cannot be checked',
      catalogOf(snapshot('09:00', { signed: 'unchecked' })),
      prod,
      '09:00',
    ],
    ['ignores other clusters', catalogOf(snapshot('10:00', { of: test7 }), snapshot('09:00')), prod, '09:00'],
    ['needs no cluster name if the store holds only one cluster', catalogOf(snapshot('10:00')), undefined, '10:00'],
    [
      'fails if the store holds several clusters and none is named',
      catalogOf(snapshot('10:00', { of: test7 }), snapshot('09:00')),
      undefined,
      'whose-latest',
    ],
    [
      'fails if no snapshot is verified',
      catalogOf(snapshot('10:00', { verified: false })),
      prod,
      'no-verified-snapshot',
    ],
    ['fails if the store is empty', catalogOf(), prod, 'no-verified-snapshot'],
  ])('%s', async (_what, catalog, cluster, expected) => {
    const terminal = { note: () => undefined, doubt: () => undefined };
    expect(await told(() => latestSnapshotOf(catalog, { cluster, trust, terminal }))).toBe(expected);
    if (cluster === undefined) return;
    // The result is the same when the store's listing is read lazily.
    const entries = catalog.entries.map(({ entry }) => entry);
    entries.sort((a, b) => ((a.modifiedAt ?? '') < (b.modifiedAt ?? '') ? 1 : -1));
    const stores = new StoreConnections([{ ...store, list: () => each(entries) }], { definition: undefined });
    expect(
      await told(() => findStoredSnapshot(stores, 'latest', { cluster: of(cluster), trust, terminal, signal })),
    ).toBe(expected);
  });

  test('warns about each newer snapshot that it skips, with the reason', () => {
    const unfinished = (name: string) => {
      const entry: CatalogEntry = { kind: 'incomplete', name, lacksManifest: true, why: 'it has no manifest' };
      return { store, entry };
    };
    const catalog = {
      ...catalogOf(
        snapshot('14:00', { signed: 'unsigned' }),
        snapshot('13:00', { verified: false }),
        snapshot('12:00', { cutOffAt: 900 }),
        snapshot('11:30', { of: test7, signed: 'unsigned' }),
        snapshot('11:00'),
        snapshot('10:00', { signed: 'unsigned' }),
        unfinished('prod-eu1-20261120T150000Z.db.zst'),
        unfinished('prod-eu1-nightly-20261120T160000Z.db.zst'),
        unfinished('prod-eu1-20261120T090000Z.db.zst'),
        unfinished('test7-20261120T150000Z.db.zst'),
      ),
      failuresByNode: new Map([['cp2', new Failure({ reason: 'agent-silent', what: 'the agent does not answer' })]]),
    };
    const notes: string[] = [];
    const terminal = {
      note: (text: Message) => void notes.push(String(text)),
      doubt: (text: Message) => void notes.push(`warning: ${String(text)}`),
    };
    expect(latestSnapshotOf(catalog, { cluster: prod, trust, terminal })).toMatchObject({ name: '11:00' });
    expect(notes).toEqual([
      'warning: cp2 may have a newer snapshot: the agent does not answer',
      'warning: skipping 14:00, which is newer: it is not signed',
      'warning: skipping 13:00, which is newer: it is not verified',
      'warning: skipping prod-eu1-20261120T150000Z.db.zst, which is newer: it has no manifest',
      'warning: skipping prod-eu1-nightly-20261120T160000Z.db.zst, which is newer: it has no manifest',
      'skipping 12:00, which is newer: its member was cut off, and another snapshot has more data',
    ]);
  });
});

describe('increments', () => {
  /** An increment that continues `after`. All test snapshots have the same revision. */
  function increment(time: string, after: Catalog['entries'][number]): Catalog['entries'][number] {
    const made = snapshot(time);
    if (made.entry.kind !== 'snapshot' || after.entry.kind !== 'snapshot') throw new Error('no snapshot');
    const { manifest } = after.entry;
    const link = { name: after.entry.name, sha256: manifest.sha256, time: manifest.time };
    const facts = { format: incrementalManifestFormat, increment: { from: manifest.revision, after: link } } as const;
    return { store, entry: { ...made.entry, manifest: { ...made.entry.manifest, ...facts } } };
  }
  const full = snapshot('10:00');
  const first = increment('10:05', full);
  const second = increment('10:10', first);
  const third = increment('10:15', second);
  const latest = (entries: Catalog['entries'], beforeMs = Infinity) => {
    const notes: string[] = [];
    const terminal = {
      note: (line: Message) => void notes.push(String(line)),
      doubt: (text: Message) => void notes.push(`warning: ${String(text)}`),
    };
    const found = latestSnapshotOf(catalogOf(...entries), { cluster: prod, beforeMs, trust, terminal });
    return { name: found.name, links: found.links?.map(({ name }) => name), notes };
  };

  test('picks the newest increment of a complete chain as the latest', () => {
    expect(latest([third, second, first, full])).toMatchObject({ name: '10:15', notes: [] });
  });

  test('skips an increment whose predecessor is missing, with a warning', () => {
    const { name, notes } = latest([third, first, full]);
    expect({ name, notes }).toEqual({
      name: '10:05',
      notes: ['warning: skipping 10:15, which is newer: the preceding backup 10:10 is missing'],
    });
  });

  test('picks the newest increment before a given time', () => {
    const { name } = latest([third, second, first, full], Date.parse('2026-11-20T10:12:00Z'));
    expect(name).toBe('10:10');
  });

  test('suggests the newest restorable increment when the named one cannot be restored', () => {
    let error: unknown;
    try {
      findBackupWithChain(catalogOf(third, first, full), '10:15');
    } catch (failure) {
      error = failure;
    }
    expect(error).toMatchObject({
      reason: 'increment-incomplete',
      why: 'the preceding backup 10:10 is missing',
      next: 'the newest earlier one that can be restored: 10:05, from 2026-11-20T10:05:00.000Z',
    });
  });

  test('deletion protects the full snapshot that increments depend on, and judges increments by the whole store', () => {
    expect(() => assertKeepsNewestVerified(catalogOf(first, full), [full])).toThrow(Failure);
    expect(countOrphanedIncrementals(catalogOf(third, second, first, full), [second])).toBe(1);
    const rows = buildSnapshotListRows(catalogOf(second, first, full), { cluster: prod, trust }, [second]);
    expect(rows).toMatchObject([{ name: second.entry.name, state: 'complete' }]);
  });
});

describe('deletion protects the newest verified snapshot', () => {
  const catalog = catalogOf(snapshot('08:00'), snapshot('09:00'), snapshot('10:00', { verified: false }));
  test.each([
    ['allows deleting an older snapshot', ['08:00'], 'goes'],
    ['allows deleting a newer, unverified snapshot', ['10:00'], 'goes'],
    ['refuses to delete the newest verified snapshot', ['09:00'], 'newest-verified'],
    ['refuses to delete a list that includes the newest verified snapshot', ['08:00', '09:00'], 'newest-verified'],
    ['reports a snapshot that does not exist', ['11:00'], 'snapshot-missing'],
  ])('%s', async (_, names, expected) => {
    const said = await told(async () => {
      assertKeepsNewestVerified(catalog, findSnapshotsByName(catalog, names, 'b'));
      return Promise.resolve({ name: 'goes' });
    });
    expect(said).toBe(expected);
  });

  test("prune applies the rules to each node's directory separately", async () => {
    const other: StoreConnection = { ...store, node: 'cp2' };
    const entries = [
      { ...snapshot('12:00'), store: other },
      snapshot('10:00'),
      snapshot('09:00'),
      { ...snapshot('08:00'), store: other },
      snapshot('07:00', { of: test7 }),
      snapshot('06:00'),
    ];
    const { decisions } = await planPrune(
      { entries },
      {
        rules: { last: 1 },
        owner: { cluster: prod, authority: undefined, revoked: new Set<string>(), history: emptyHistory },
        // In use by a restore that reads through an agent.
        snapshotsInUse: new Set(['s3://b 06:00']),
        nowMs: Date.parse('2026-11-21'),
        signal: new AbortController().signal,
      },
    );
    expect(decisions.map(({ entry, stays }) => `${entry.entry.name} ${stays ? 'stays' : 'goes'}`)).toEqual([
      '12:00 stays',
      '10:00 stays',
      '09:00 goes',
      '08:00 goes',
      '07:00 stays',
      '06:00 stays',
    ]);
  });

  testAll('prune handles more snapshots than a function call can take as arguments', async () => {
    const one = snapshot('10:00');
    const entries = Array.from({ length: 150_000 }, (_, at) => ({ store, entry: { ...one.entry, name: `${at}` } }));
    const { decisions } = await planPrune(
      { entries },
      {
        rules: { last: 1 },
        owner: { cluster: prod, authority: undefined, revoked: new Set<string>(), history: emptyHistory },
        snapshotsInUse: new Set<string>(),
        nowMs: Date.parse('2026-11-21'),
        signal: new AbortController().signal,
      },
    );
    const doomed = decisions.flatMap(({ entry, stays }) => (stays ? [] : [entry]));
    expect(await deleteCatalogEntries(doomed, new AbortController().signal)).toHaveLength(entries.length - 1);
  });
});

test('lists the newest first, including unfinished, broken, forged and foreign files', () => {
  const incomplete = (name: string, kind: 'incomplete' | 'foreign', why: string, sizeBytes?: number) => {
    const entry: CatalogEntry = {
      kind,
      name,
      why,
      lacksManifest: sizeBytes !== undefined,
      sizeBytes,
      modifiedAt: '2026-11-20T07:00:00.000Z',
    };
    return { store, entry };
  };
  const entries = [
    snapshot('08:00'),
    snapshot('07:00', { cutOffAt: 900 }),
    snapshot('10:00', { signed: 'forged' }),
    snapshot('09:00', { of: test7 }),
    incomplete('half', 'incomplete', 'it has no manifest: it is being written, or was interrupted', 9),
    incomplete('lost', 'incomplete', 'it has a manifest, but the file is missing'),
    incomplete('notes.txt', 'foreign', 'it has no manifest: another program wrote it', 3),
  ];
  const listed = buildSnapshotListRows(catalogOf(...entries), { cluster: prod, trust });
  const nowMs = Date.parse('2026-11-20T11:00:00Z');
  expect(renderSnapshotList(listed, { format: 'table', nowMs }).split('\n')).toEqual([
    'NAME        AGE   SIZE   REVISION   ENCRYPTED   VERIFIED    SIGNED BY   STATE',
    '10:00       1h    7 B    1000       no          read-back   FORGED      complete',
    '08:00       3h    7 B    1000       no          read-back   cp1         complete',
    '07:00       4h    7 B    900        no          read-back   cp1         unconfirmed',
    'half        4h    9 B    -          -           -           -           unfinished',
    'lost        4h    -      -          -           -           -           broken',
    'notes.txt   4h    3 B    -          -           -           -           foreign',
    '',
  ]);
  const named = listed.map((snapshot) => ({
    ...snapshot,
    name: `prod-eu1-${snapshot.name}-20261121T101502Z.db.zst`,
    node: 'cp1,cp2',
  }));
  const unforged = named.filter(({ signature }) => signature.verdict !== 'forged');
  const at80 = renderSnapshotList(unforged, { format: 'table', nowMs, widthColumns: 80 });
  expect(at80).toMatch(/^NAME .*STATE\n.* complete\n.* unconfirmed\n.* unfinished\n.* broken\n.* foreign\n$/);
  expect(renderSnapshotList(named, { format: 'table', nowMs, widthColumns: 80 })).toMatch(/FORGED +complete\n/);
  expect(renderSnapshotList(listed, { format: 'name', nowMs })).toBe(
    'snapshot/10:00\nsnapshot/08:00\nsnapshot/07:00\n',
  );
});

test.each<[operands: string[], place: unknown, names: string[]]>([
  [['prod-1.db', 'prod-2.db'], { kind: 'only' }, ['prod-1.db', 'prod-2.db']],
  [['nas', 'prod-1.db'], { kind: 'name', name: 'nas' }, ['prod-1.db']],
  [['.', 'prod-1.db'], { kind: 'url', url: '.' }, ['prod-1.db']],
  [['s3://b.example/p', 'unfinished'], { kind: 'url', url: 's3://b.example/p' }, ['unfinished']],
])('parses the arguments of snapshot delete %j', (operands, location, names) => {
  expect(parseStoreAndSnapshotNames(operands)).toEqual({ location, names });
});

test('snapshot delete rejects a store name without a snapshot name', () => {
  expect(() => parseStoreAndSnapshotNames(['nas'])).toThrow(
    expect.objectContaining({ reason: 'wrong-usage', exit: 2 }),
  );
});
