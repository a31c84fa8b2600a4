/** Which chain `latest@MOMENT` picks, where it is cut, and what the user is told. */
import { expect, test } from '@jest/globals';
import { restorableRanges } from '../../../core/data/snapshot/increment/moments.ts';
import { bundleRefFor } from '../../../plugin/backups/find-bundle.ts';
import { findStoredSnapshot } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import type { SignatureChecker } from '../../../plugin/stores/catalog/trust.ts';
import { StoreConnections } from '../../../plugin/stores/store-connections.ts';
import { backupAt, type Backup } from '../../support/suites/backup-chains.ts';
import { each, signal, store, told } from './catalogs.ts';

/** An increment with marks, in which the revision grows by one every six seconds. */
function markedAt(minute: number, after: Backup, unconfirmedSeconds: readonly [number, number] = [0, 0]): Backup {
  const backup = backupAt(minute, { after });
  const { increment, time } = backup.manifest;
  const [firstSecond, lastSecond] = unconfirmedSeconds;
  const steps = Array.from({ length: (Date.parse(time) - Date.parse(after.manifest.time)) / 500 }, (_, index) =>
    [index > 0 && index % 12 === 0 ? '1' : '', index >= 2 * firstSecond && index < 2 * lastSecond ? '?' : ''].join(''),
  );
  const marks = { from: after.manifest.time, to: time, steps: steps.join(',') };
  return { ...backup, manifest: { ...backup.manifest, increment: { from: 0, ...increment, marks } } };
}

const night = backupAt(1);
const one = markedAt(5, night);
const noon = backupAt(7);
const two = markedAt(10, one);
const gappy = markedAt(15, two, [60, 90]);
const old = backupAt(20, { after: gappy });
const all = { night, one, noon, two, gappy, old };
const aliasOf = (name: string) => Object.entries(all).find(([, backup]) => backup.name === name)?.[0];
const at = (clock: string) => `latest@2026-11-21T${clock}Z`;

async function resolve(name: string, backups: readonly Backup[], unsigned?: Backup): Promise<string> {
  const entries = backups.toReversed().map((backup) => ({ ...backup, modifiedAt: backup.manifest.time }));
  const connection = {
    ...store,
    list: () => each(entries),
    async *read(file: string) {
      yield await Promise.resolve(
        Buffer.from(JSON.stringify(backups.find((backup) => `${backup.name}.json` === file)?.manifest)),
      );
    },
  };
  const trust: SignatureChecker = {
    isKnown: true,
    check: (manifest) => ({ verdict: manifest === unsigned?.manifest ? 'unsigned' : 'good', by: 'cp1', why: null }),
  };
  return await told(async () => {
    const { links, cut, moment, ...chosen } = await findStoredSnapshot(
      new StoreConnections([connection], { definition: undefined }),
      name,
      {
        cluster: () => Promise.resolve(night.manifest.cluster),
        trust,
        terminal: { note: () => undefined, doubt: () => undefined },
        isForRestore: true,
        signal,
      },
    );
    const chain = (links ?? [chosen]).map((link) => aliasOf(link.name)).join(' ');
    return {
      name: `${chain}${cut ? ` until ${cut.revision}` : ''}${moment?.olderBy ? `, ${moment.olderBy} older` : ''}`,
    };
  });
}

test.each([
  ['within an increment', at('00:02:03'), 'night one until 20'],
  ['between an increment and a full backup', at('00:06:30'), 'night one two until 65'],
  ['just after a full backup', at('00:07:07'), 'noon two until 71'],
  ['while no agent saw a quorum', at('00:11:20'), 'noon two gappy until 113, up to 21s older'],
  ['in an increment without marks', at('00:17:30'), 'noon two gappy, 2m30s older'],
  ['after the last backup', at('00:20:18'), 'noon two gappy old, 18s older'],
  ["at a backup's own time", at('00:05:00.000'), 'night one'],
  ['before the first backup', at('00:00:30'), 'no-verified-snapshot'],
  ['by revision', 'latest@r65', 'night one two until 65'],
  ['by revision, without marks', 'latest@r170', 'noon two gappy old until 170'],
  ['by a revision that no backup has yet', 'latest@r204', 'noon two gappy old, 4 revisions older'],
  ['by a revision before the first backup', 'latest@r9', 'no-verified-snapshot'],
  ['within a named increment', `${two.name}@r65`, 'night one two until 65'],
  ['outside a named increment', `${two.name}@r20`, 'snapshot-missing'],
  ['of a named full backup', `${noon.name}@r70`, 'snapshot-missing'],
])('a moment %s', async (_what, name, expected) => {
  expect(await resolve(name, Object.values(all))).toBe(expected);
});

test('a moment whose earlier chain is gone gives an older state, never the later full backup', async () => {
  expect(await resolve(at('00:06:30'), [night, noon, two])).toBe('night, 5m30s older');
  expect(await resolve(`${two.name}@r65`, [night, noon, two])).toBe('increment-incomplete');
});

test('a restore takes no moment from an unsigned increment, nor from a chain with one', async () => {
  expect(await resolve(at('00:06:30'), Object.values(all), two)).toBe('which-latest');
  expect(await resolve(at('00:06:30'), Object.values(all), one)).toBe('which-latest');
});

test.each<[what: string, backups: Backup[], expected: string]>([
  ['run through a full backup, and end at a gap', Object.values(all), '01:00-11:00 11:30-15:00 20:00-20:00'],
  ['begin at the oldest full backup that is left', [noon, two], '07:00-10:00'],
  ['leave out a broken chain', [night, two], '01:00-01:00'],
])('the restorable ranges %s', (_what, backups, expected) => {
  const clock = (timeMs: number) => new Date(timeMs).toISOString().slice(14, 19);
  expect(
    restorableRanges(backups)
      .map(({ fromMs, toMs }) => `${clock(fromMs)}-${clock(toMs)}`)
      .join(' '),
  ).toBe(expected);
});

test.each([
  ['s3://bucket/prod/latest@18:52', 's3://bucket/prod/latest'],
  ['/backups/latest@18:52', 'file:///backups/latest'],
  [`/backups/${two.name}`, 'file:///backups/latest'],
])('a rebuild from %s looks for its recovery bundle in the same store', (snapshotRef, expected) => {
  expect(bundleRefFor(snapshotRef, undefined, false)).toBe(expected);
});

test('the listing goes on to the base of the increment, past the backups of other chains', async () => {
  const { schedule, ...manualManifest } = noon.manifest;
  const manual = { ...noon, manifest: manualManifest };
  expect(schedule).toBeDefined();
  expect(await resolve(at('00:09:00'), [night, one, manual, two])).toBe('night one two until 90');
  expect(await resolve('latest@r55', [night, one, noon, two, gappy])).toBe('night one two until 55');
});
