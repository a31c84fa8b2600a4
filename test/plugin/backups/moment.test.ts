/** Which chain `latest@MOMENT` picks, where it is cut, and what the user is told. */
import { describe, expect, test } from '@jest/globals';
import type { Failure } from '../../../core/base/errors/failure.ts';
import { restorableRanges } from '../../../core/data/snapshot/increment/moments.ts';
import { emptyHistory, type BackupHistory } from '../../../core/data/snapshot/lineage.ts';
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

function find(
  name: string,
  backups: readonly Backup[],
  {
    unsigned,
    ...options
  }: { readonly unsigned?: Backup | undefined } & Partial<Parameters<typeof findStoredSnapshot>[2]>,
) {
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
  return findStoredSnapshot(new StoreConnections([connection], { definition: undefined }), name, {
    cluster: () => Promise.resolve(night.manifest.cluster),
    trust,
    terminal: { note: () => undefined, doubt: () => undefined },
    isForRestore: true,
    signal,
    ...options,
  });
}

/** What a command that only reads prints about its choice. */
async function messagesOf(name: string, backups: readonly Backup[], history?: BackupHistory): Promise<string[]> {
  const messages: string[] = [];
  await find(name, backups, {
    cluster: () => Promise.resolve({ ...night.manifest.cluster, history }),
    terminal: { note: (text) => messages.push(String(text)), doubt: (text) => messages.push(`doubt: ${String(text)}`) },
    isForRestore: false,
  });
  return messages;
}

async function resolve(name: string, backups: readonly Backup[], unsigned?: Backup): Promise<string> {
  return await told(async () => {
    const { links, cut, moment, ...chosen } = await find(name, backups, { unsigned });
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

describe('after a restore', () => {
  const before = [night, one, two];
  const cluster = { ...night.manifest.cluster, etcdClusterId: 'f00d' };
  /** The chain of an etcd that was restored at revision 100. */
  function restoredChain(from: number, to: number): Backup[] {
    const full = backupAt(30, { revision: from, more: { cluster } });
    return [full, backupAt(35, { after: full, revision: to, more: { cluster } })];
  }

  test.each([
    ['was used on both sides', 'latest@r65', restoredChain(50, 90), true],
    ['is about to be used again', 'latest@r95', restoredChain(50, 90), true],
    ['is from before the restored state', 'latest@r30', restoredChain(50, 90), false],
    ['was first reached afterwards', 'latest@r110', restoredChain(50, 120), false],
    ['was skipped by a revision bump', 'latest@r65', restoredChain(1_000_050, 1_000_090), false],
    ['is from after a revision bump', 'latest@r1000060', restoredChain(1_000_050, 1_000_090), false],
  ])('a revision that %s: %s', async (_what, name, after, isAmbiguous) => {
    const messages = await messagesOf(name, [...before, ...after]);
    expect(messages.some((text) => text.startsWith('doubt'))).toBe(isAmbiguous);
    expect((await resolve(name, [...before, ...after])) === 'which-latest').toBe(isAmbiguous);
  });

  test('an ambiguous revision is refused with a name for each state, and each name works', async () => {
    const backups = [...before, ...restoredChain(50, 90)];
    const { why = '' } = (await find('latest@r65', backups, {}).catch((error: unknown) => error)) as Failure;
    const names = why.match(/^\S+/gm) ?? [];
    expect(names).toEqual([`${backups.at(-1)?.name}@r65`, `${two.name}@r65`]);
    for (const name of names) expect((await find(name, backups, {})).moment?.snapshot).toBe(name);
  });

  test.each([
    ['aaaa', false],
    ['bbbb', true],
  ])(
    'the revision at which etcd went on is ambiguous only if its write differs: %s',
    async (lastRecord, isAmbiguous) => {
      const backups = [
        backupAt(1, { lastRecord: 'aaaa' }),
        backupAt(30, { revision: 10, lastRecord, more: { cluster } }),
      ];
      expect((await resolve('latest@r10', backups)) === 'which-latest').toBe(isAmbiguous);
    },
  );

  test('only a state that is older than the moment gets a note that the restore has undone it', async () => {
    const timeline = { number: 2, operation: 'r-7kq2', at: '2026-11-21T00:12:00Z', revision: 20 };
    const history = { ...emptyHistory, timeline };
    expect(await messagesOf(at('00:06:30'), before, history)).toEqual([expect.stringMatching(/^Using revision 65/)]);
    expect((await messagesOf(at('00:13:00'), before, history))[0]).toContain('r-7kq2 has undone');
  });
});

test("a revision that no backup has yet isn't mistaken for a year", async () => {
  expect((await messagesOf('latest@r9999', [night]))[0]).toMatch(/^The closest state to revision 9999 is /);
});

test('a time before the first backup is refused in the zone that it was given in', async () => {
  await expect(find('latest@2026-11-21T01:00+01:00', [night], {})).rejects.toMatchObject({
    what: 'the store has no snapshot from 2026-11-21T01:00:00+01:00 or earlier',
    why: 'the oldest that can be restored is from 2026-11-21T01:01:00+01:00',
  });
});
