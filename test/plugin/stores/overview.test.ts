/** Tests the default output of `snapshot list`: restorable times, chains and marks. */
import { expect, test } from '@jest/globals';
import { emptyHistory, type BackupHistory } from '../../../core/data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { Catalog } from '../../../plugin/stores/catalog/catalog.ts';
import { buildSnapshotListRows } from '../../../plugin/stores/catalog/list-rows.ts';
import { renderOverview } from '../../../plugin/stores/catalog/overview.ts';
import { findRestorableTimes } from '../../../plugin/stores/catalog/restorable-times.ts';
import { catalogOf, snapshot, store, trust } from '../backups/catalogs.ts';
import { prod } from '../repairs/restore/facts.ts';

type Entry = Catalog['entries'][number];
const writer = 'a'.repeat(12);
const at = (time: string) => `2026-11-20T${time}:00.000Z`;

function manifestIn({ entry }: Entry): SnapshotManifest {
  if (entry.kind !== 'snapshot') throw new Error('no snapshot');
  return entry.manifest;
}

/** A backup whose name, revision and number all come from its time. */
function backup(time: string, fields: Partial<SnapshotManifest> = {}, lineageFields = {}): Entry {
  const number = Number(time.replace(':', ''));
  const lineage = { timeline: 1, writer, number, position: number, ancestors: { [writer]: number }, ...lineageFields };
  const verified = { at: at(time), how: 'read-back' };
  const manifest = { ...manifestIn(snapshot(time)), revision: number, raftIndex: number, lineage, verified, ...fields };
  return { store, entry: { kind: 'snapshot', name: time, sizeBytes: 7, modifiedAt: at(time), manifest } };
}

function increment(time: string, previous: Entry, fields: Partial<SnapshotManifest> = {}): Entry {
  const { revision, sha256, time: from } = manifestIn(previous);
  const steps = ','.repeat((Date.parse(at(time)) - Date.parse(from)) / 500 - 1);
  const after = { name: previous.entry.name, sha256, time: from };
  return backup(time, { increment: { from: revision, after, marks: { from, to: at(time), steps } }, ...fields });
}

/** The lines without the date, and without the columns that other tests cover. */
function overview(entries: Entry[], history?: BackupHistory, format: 'table' | 'wide' = 'table'): string[] {
  const [catalog, options] = [catalogOf(...entries), { cluster: { ...prod, history }, trust }];
  const listing = {
    restorable: findRestorableTimes(catalog, options),
    snapshots: buildSnapshotListRows(catalog, options),
  };
  return renderOverview(listing, { format, nowMs: Date.parse(at('12:00')) })
    .replaceAll(/2026-11-20T| +(no|read-back|cp1|-|ENCRYPTED|VERIFIED|SIGNED BY)(?=  )/g, '')
    .replaceAll(/ {2,}/g, ' | ')
    .trimEnd()
    .split('\n');
}

const full = backup('10:00');
const first = increment('10:05', full);
const second = increment('10:10', first);
const third = increment('10:15', second);

test('starts with the restorable times, and shows a chain as one row', () => {
  const entries = [third, second, first, full, backup('08:00'), backup('05:00')];
  expect(overview(entries)).toEqual([
    'RESTORABLE FROM | TO | AGE | STATES',
    '10:00:00Z | 10:14:59Z | 1h45m | every second',
    '05:00:00Z | 08:00:00Z | 4h | 2 backups, up to 3h apart',
    '',
    'NAME | AGE | INCREMENTS | SIZE | REVISION | STATE',
    '10:00 | 2h | 3, last 1h45m | 28 B | 1000 | complete',
    '08:00 | 4h | 7 B | 800 | complete',
    '05:00 | 7h | 7 B | 500 | complete',
  ]);
  expect(overview(entries, undefined, 'wide')).toHaveLength(5 + entries.length);
});

test('a broken or forged increment ends the range, and gets its own row', () => {
  expect(overview([increment('10:20', third), third, first, full]).slice(1)).toEqual([
    '10:00:00Z | 10:04:59Z | 1h55m | every second',
    '',
    expect.stringMatching(/^NAME/),
    '10:20 | 1h40m | 2, last 1h40m | 14 B | 1020 | broken',
    '10:00 | 2h | 1, last 1h55m | 14 B | 1000 | complete',
  ]);
  const forged = increment('10:10', first, { schedule: { name: 'forged', tick: at('10:10') } });
  expect(overview([third, forged, first, full]).join('\n')).toMatch(/^10:00:00Z \| 10:04:59Z[^]*^10:10 .*FORGED/m);
});

test('an increment without a base is unfinished only until a full snapshot follows', () => {
  const start = backup('09:55', { increment: { from: 955, anew: 'it is the first' } });
  expect(overview([start]).at(-1)).toMatch(/^09:55 .* unfinished$/);
  expect(overview([full, start]).at(-1)).toMatch(/^10:00 .* complete$/);
  expect(overview([full, start], undefined, 'wide').at(-1)).toMatch(/^09:55 .* superseded /);
});

const restored = '-- restored or recovered between 10:00:00Z and 11:00:00Z';
test.each<[title: string, later: Entry[], mark: string | undefined]>([
  ['nothing in ordinary life', [backup('11:00')], undefined],
  [
    'nothing for a member that was cut off',
    [backup('11:00', { revision: 1, confirmed: { unconfirmed: 'timeout' } })],
    undefined,
  ],
  ['a restore', [backup('11:00', {}, { timeline: 2 })], restored],
  [
    'a restore behind a backup of the plugin',
    [backup('11:00', {}, { timeline: 2 }), backup('10:30', { lineage: undefined })],
    restored,
  ],
  ["another tool's restore", [backup('11:00', { revision: 1 })], restored],
  [
    'a rebuild',
    [backup('11:00', {}, { timeline: 2, rebuiltAt: at('10:30') })],
    '-- rebuilt between 10:00:00Z and 11:00:00Z',
  ],
])('marks %s', (_, later, mark) => {
  const lines = overview([...later, full]);
  const linesBelowMarks = lines.flatMap((line, index) =>
    line.startsWith('--') ? [line, lines[index + 1]?.slice(0, 5)] : [],
  );
  expect(linesBelowMarks).toEqual(mark === undefined ? [] : [mark, '10:00', mark, '10:00']);
});

test('a range ends at a restore, even if the next backup follows at once', () => {
  const next = backup('10:06', { time: '2026-11-20T10:05:00.400Z' }, { timeline: 2 });
  expect(overview([next, first, full]).slice(1, 4)).toEqual([
    expect.stringMatching(/^10:05:01Z .* 1 backup$/),
    expect.stringMatching(/^-- restored/),
    expect.stringMatching(/^10:00:00Z .* every second$/),
  ]);
});

test('marks a restore that no backup has followed yet', () => {
  const history = { ...emptyHistory, writers: { [writer]: 1000 }, timeline: { number: 2 } };
  expect(overview([full], history)[1]).toBe('-- restored or recovered since the newest backup');
});

test("never counts a copy's backups as restorable times of this cluster", () => {
  const other = 'b'.repeat(12);
  const copy = backup('11:00', {}, { writer: other, ancestors: { [writer]: 1000, [other]: 1100 } });
  const lines = overview([copy, full], { ...emptyHistory, writers: { [writer]: 1000 } });
  expect(lines.slice(1, 3)).toEqual(['10:00:00Z | 10:00:00Z | 2h | 1 backup', '']);
  expect(overview([copy, backup('10:30'), full]).filter((line) => line.startsWith('prod-eu1, up to'))).toHaveLength(2);
});
