import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { emptyHistory } from '../../../../core/data/snapshot/lineage.ts';
import { hashOfRecipients } from '../../../../core/backups/key-use.ts';
import { findBackupsOfReplacedKeys } from '../../../../core/backups/retention/grace.ts';
import {
  planCheckedRetention,
  planRetention,
  selectIncrementalsToKeep,
} from '../../../../core/backups/retention/plan-retention.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import { BackupChains } from '../../../../core/data/snapshot/increment/chain.ts';
import {
  incrementalManifestFormat,
  manifestFormat,
  type SnapshotManifest,
} from '../../../../core/data/snapshot/manifest.ts';
import { backupAt, type Backup } from '../../../support/suites/backup-chains.ts';

const lineage = { timeline: 0, writer: 'a'.repeat(12), number: 1, position: 1, ancestors: {} };
const own = {
  cluster: { name: 'prod', uid: 'uid-1' },
  authority: undefined,
  revoked: new Set<string>(),
  history: { ...emptyHistory, writers: { [lineage.writer]: 1 } },
};
const names = (backups: readonly { readonly name: string }[]) => backups.map(({ name }) => name).sort();

function optionsFor(all: readonly Backup[], rules: RetentionRules, reading: readonly Backup[] = []) {
  const nowMs = Math.max(...all.map(({ modifiedAt }) => modifiedAt.getTime()));
  const inUse = (name: string) => names(reading).includes(name);
  const { signal } = new AbortController();
  return { rules, owner: own, schedule: 'main', inUse, nowMs, signal };
}

const judge = (...given: Parameters<typeof optionsFor>) => planRetention(given[0], optionsFor(...given));

async function kept(...given: Parameters<typeof judge>) {
  const { keep } = await judge(...given);
  return names(keep.map(({ snapshot }) => snapshot));
}

function chainFrom(minute: number): Backup[] {
  const full = backupAt(minute);
  const first = backupAt(minute + 20, { after: full });
  return [full, first, backupAt(minute + 40, { after: first })];
}
const [a, b, c] = [chainFrom(0), chainFrom(60), chainFrom(120)];

test.each<[what: string, rules: RetentionRules, reading: Backup[], expected: Backup[]]>([
  ['counts a full backup and its increments as one backup', { last: 2 }, [], [...b, ...c]],
  ['counts increments towards the size limit', { totalBytes: 599 }, [], c],
  ['keeps two backup chains that exactly fill the size limit', { totalBytes: 600 }, [], [...b, ...c]],
  ['keeps the whole newest backup chain, even if it exceeds the size limit', { totalBytes: 1 }, [], c],
  ["measures a backup chain's age from its last increment", { withinSeconds: 65 * 60 }, [], [...b, ...c]],
  ["measures a backup chain's age exactly", { withinSeconds: 60 * 60 }, [], [...b, ...c]],
  ['keeps a whole backup chain while one of its increments is being read', { last: 1 }, a.slice(2), [...a, ...c]],
])('retention %s', async (_what, rules, reading, expected) => {
  expect(await kept([...a, ...b, ...c], rules, reading)).toEqual(names(expected));
});

test.each<RetentionRules>([{}, { last: undefined }])('without rules (%p), even old increments stay', async (rules) => {
  const all = [...a, backupAt(5_000)];
  expect(await kept(all, rules)).toEqual(names(all));
});

test('keeps a chain whose last increment is within the age limit, although its full backup is not', async () => {
  const all = [...a, backupAt(100)];
  expect(await kept(all, { withinSeconds: 60 * 60 })).toEqual(names(all));
});

test('gives each backup one decision with a reason, newest first', async () => {
  const [full, increment] = [backupAt(5_000), backupAt(5_010, { after: backupAt(5_000) })];
  const twin = backupAt(6_000, { more: { verified: undefined } });
  const newest = backupAt(6_001, { more: { schedule: twin.manifest.schedule } });
  const stranger = backupAt(7_000, { more: { cluster: { name: 'test', etcdClusterId: 'a' } } });
  const extras = [backupAt(1, { extra: true }), backupAt(6_500, { extra: true })];
  const all = [...a, full, increment, twin, newest, backupAt(6_010, { after: newest }), stranger, ...extras];
  const { keep, remove } = await judge(all, { last: 1 });
  const [keptLines, removedLines] = [keep, remove].map((decisions) =>
    decisions.map(
      ({ snapshot, because }) =>
        `${(snapshot.timeMs - backupAt(0).modifiedAt.getTime()) / 60_000}: ${because.join('; ')}`,
    ),
  );
  expect(keptLines).toEqual([
    '7000: from another cluster, test: neither counted nor deleted',
    '6500: last 1 of 1; the newest verified one',
    '6010: less than two days old',
    '6001: last 1 of 1; the newest verified one',
  ]);
  expect(removedLines).toEqual([
    '6000: another backup has the same scheduled time',
    '5010: no rule keeps its full snapshot',
    '5000: no rule keeps it',
    '40: it is more than two days old, or cannot be restored',
    '20: it is more than two days old, or cannot be restored',
    '1: no rule keeps it',
    '0: no rule keeps it',
  ]);
});

test('keeps both backups of one scheduled time if no schedule is named', async () => {
  const all = [
    backupAt(0),
    backupAt(1, { more: { schedule: backupAt(0).manifest.schedule } }),
    backupAt(2, { more: { schedule: undefined } }),
  ];
  expect((await planRetention(all, { ...optionsFor(all, { last: 3 }), schedule: undefined })).remove).toEqual([]);
});

test('never deletes the last verified backup in favor of unverified ones', async () => {
  const all = [backupAt(0), backupAt(1), backupAt(2, { more: { verified: undefined, stored: undefined } })];
  expect(await kept(all, { last: 1 })).toEqual(names(all.slice(1)));
});

test.each<[what: string, more: Partial<Backup['manifest']>]>([
  ['from a member that may have left the cluster', { outside: 'it has another cluster ID' }],
  ['with a signature that this installation cannot check', { signature: {} as Backup['manifest']['signature'] }],
])('neither counts nor deletes backups %s', async (_, more) => {
  const all = [backupAt(0, { more }), backupAt(1), backupAt(2, { more })];
  expect(await kept(all, { last: 1 })).toEqual(names(all));
});

test('stops when it is aborted', async () => {
  await expect(planRetention(a, { ...optionsFor(a, {}), signal: AbortSignal.abort() })).rejects.toThrow();
});

test.each<[what: string, last: number, bad: number[], checked: number[], deleted: number[]]>([
  ['checks only the backup that the deletions rely on', 2, [], [3], [1, 0]],
  ['keeps older backups in place of damaged ones', 1, [3, 2], [3, 2, 1], [0]],
  ['deletes nothing if only the oldest backup is intact', 1, [3, 2, 1], [3, 2, 1], []],
  ['checks nothing if nothing is to be deleted', 4, [3], [], []],
])('checked retention %s', async (_, last, bad, checked, deleted) => {
  const all = [0, 1, 2, 3].map((minute) => backupAt(minute));
  const asked: number[] = [];
  const { remove, damaged } = await planCheckedRetention(all, optionsFor(all, { last }), (entry) => {
    asked.push(all.indexOf(entry));
    return Promise.resolve(bad.includes(all.indexOf(entry)));
  });
  expect(asked).toEqual(checked);
  expect(remove.map(({ snapshot }) => all.indexOf(snapshot.entry))).toEqual(deleted);
  expect(damaged.map((entry) => all.indexOf(entry))).toEqual(checked.filter((index) => bad.includes(index)));
});

const waiting = backupAt(170, { anew: 'etcd was restored' });

test.each<[what: string, rules: RetentionRules, more: Backup[], warning: RegExp]>([
  ['is silent if there is none', { last: 1 }, [], /^$/],
  ['is silent if the backups that stay fit', { totalBytes: 300 }, [], /^$/],
  ['warns if the newest chain alone is too large', { totalBytes: 299 }, [], /take 300 B.*newest backup/],
  ['warns if another rule keeps too much', { totalBytes: 300, last: 2 }, [], /take 600 B.*another rule/],
  ['warns about increments that have no full backup yet', { totalBytes: 600 }, [waiting], /take 700 B/],
])('the size limit %s', async (_what, rules, more, warning) => {
  expect((await judge([...a, ...b, ...c, ...more], rules)).warning ?? '').toMatch(warning);
});

test('backups marked as extra never cause another backup to be deleted', async () => {
  const some = fc.option(fc.integer({ min: 1, max: 3 }), { nil: undefined });
  const minutes = fc.uniqueArray(fc.nat(300), { maxLength: 6 });
  await fc.assert(
    fc.asyncProperty(minutes, some, some, some, async (extraAt, last, hourly, hundreds) => {
      const rules = { last, hourly, totalBytes: hundreds && hundreds * 300 };
      const before = [...a, ...b, ...c, backupAt(170, { extra: true })];
      const extras = extraAt.map((minute) => backupAt(minute + 0.5, { extra: true, revision: 5_000 }));
      expect(await kept([...before, ...extras], rules)).toEqual(expect.arrayContaining(await kept(before, rules)));
    }),
    { numRuns: 50 },
  );
});

test.each<[what: string, keys: string[][], lastMinute: number, expected: number[]]>([
  ['keeps the last backup of a replaced key, and the next', [['old'], ['old'], ['new'], ['new']], 3, [1, 2, 3]],
  ['deletes the last backup of a replaced key after a week', [['old'], ['old'], ['new'], ['new']], 7 * 1440 + 2, [3]],
  ['keeps the last backup of each replaced key', [['old'], ['wrong'], ['new']], 2, [0, 1, 2]],
  ['keeps nothing more when a spare key is withdrawn', [['old', 'spare'], ['old']], 1, [1]],
  ['keeps nothing more when a spare key is added', [['old'], ['old', 'spare']], 1, [1]],
  ['keeps nothing more when encryption is turned on', [[], ['new']], 1, [1]],
  ['keeps nothing more when encryption is turned off', [['old'], []], 1, [1]],
])('%s', async (_, keys, lastMinute, expected) => {
  const all = keys.map((encryptTo, index) => backupAt(index === keys.length - 1 ? lastMinute : index, { encryptTo }));
  expect(await kept(all, { last: 1 })).toEqual(names(all.filter((_, index) => expected.includes(index))));
});

test.each<[rules: RetentionRules, changeDay: number]>([
  [{ last: 1 }, 1],
  [{ last: 1 }, 7],
  [{ last: 3 }, 30],
])(
  'with %j, a key that changes %i days after its last backup keeps that backup for a week',
  async (rules, changeDay) => {
    const old = backupAt(0, { encryptTo: ['old'] });
    let stored = [old];
    for (let day = 0; day <= 8; day += 1) {
      const all = [...stored, backupAt((changeDay + day) * 1440, { encryptTo: ['new'] })];
      const keptNames = await kept(all, rules);
      stored = all.filter(({ name }) => keptNames.includes(name));
      if (day < 7) expect(stored).toContain(old);
    }
    expect(stored).toHaveLength(rules.last ?? 0);
    expect(stored).not.toContain(old);
  },
);

test.each([
  ['its time', 1440, 1],
  ['an earlier use of the key', 600, 2],
  ['a time that the store contradicts', 9_000, 2],
])('the first backup with a new key may expire only if the history has its time, given %s', (_what, minutes, count) => {
  const dated = (entry: ReturnType<typeof backupAt>) => ({
    entry,
    timeMs: Date.parse(entry.manifest.time),
    orderMs: 0,
  });
  const backups = [2880, 1440, 0].map((at) => dated(backupAt(at, { encryptTo: [at === 0 ? 'old' : 'new'] })));
  const keys = [{ recipients: hashOfRecipients(['new']), since: backupAt(minutes).manifest.time }];
  expect(findBackupsOfReplacedKeys(backups, { ...emptyHistory, keys }, () => true).size).toBe(count);
});

test("the newest backup's key doesn't count as replaced", () => {
  const entry = backupAt(0, { encryptTo: ['only'] });
  expect(findBackupsOfReplacedKeys([{ entry, timeMs: 0, orderMs: 0 }], emptyHistory, () => true).size).toBe(0);
});

test("an increment or an unverified backup can't be the last backup of a replaced key", async () => {
  const old = { encryptTo: ['old'] };
  const full = backupAt(0, old);
  const others = [backupAt(1, { ...old, after: full }), backupAt(2, { ...old, more: { verified: undefined } })];
  const { keep } = await judge([full, ...others, backupAt(3, { encryptTo: ['new'] })], { last: 1 });
  expect(keep.slice(1)).toMatchObject([
    { snapshot: { name: full.name }, because: [expect.stringContaining('earlier key')] },
  ]);
});

test("another cluster's newer backup doesn't end the week in which a replaced key's last backup stays", async () => {
  const ours = [backupAt(0, { encryptTo: ['old'] }), backupAt(1, { encryptTo: ['new'] })];
  const cluster = { ...backupAt(0).manifest.cluster, name: 'staging', uid: 'uid-2' };
  const all = [...ours, backupAt(8 * 1440, { more: { cluster } })];
  expect((await judge(all, { last: 1 })).remove).toEqual([]);
});

test.each<[what: string, bundles: (object | undefined)[], expected: number[]]>([
  ['the last complete bundle, while newer ones are incomplete', [{}, {}, { whyIncomplete: 'why' }], [1, 2]],
  [
    'the last complete bundle, while newer ones lack the keys',
    [{}, { whyNoKeys: 'why' }, { whyNoKeys: 'why' }],
    [0, 2],
  ],
  [
    "the last bundle with all of etcd's machines, while one of them is down",
    [{}, {}, { scope: { canRebuild: false, missingEtcdMachines: ['etcd1'] } }],
    [1, 2],
  ],
  ['no older bundle once the newest is complete', [{}, { whyIncomplete: 'why' }, {}], [2]],
  ['no bundle once the schedule has stopped saving them', [{}, { whyIncomplete: 'why' }, undefined], [2]],
])('keeps %s', async (_, bundles, expected) => {
  const all = bundles.map((bundle, minute) =>
    backupAt(minute, { more: { bundle: bundle && { name: 'bundle', sizeBytes: 1, sha256: '', ...bundle } } }),
  );
  expect(await kept(all, { last: 1 })).toEqual(names(all.filter((_, index) => expected.includes(index))));
});

test("applies the rules to backups whose manifests don't say how they are stored", async () => {
  const all = [0, 1].map((minute) => backupAt(minute, { more: { stored: undefined } }));
  expect(await kept(all, { last: 1 })).toEqual(names(all.slice(1)));
});

test.each([
  ['stays if it is newer than every full backup', 61, true],
  ['is deleted if a full backup is just as new', 60, false],
])('an increment whose full backup is missing %s', async (_, minute, stays) => {
  const orphan = backupAt(minute, { after: backupAt(0) });
  expect((await kept([orphan, backupAt(60, { revision: 5_000 })], { last: 1 })).includes(orphan.name)).toBe(stays);
});

test("increments that have expired don't count towards the size limit", async () => {
  const newest = backupAt(5_000);
  expect(await kept([...a, newest], { totalBytes: 200 })).toEqual(names([backupAt(0), newest]));
});

const late = backupAt(4_000).modifiedAt;

test.each<[when: string, more: Partial<Backup['manifest']>, stays: boolean]>([
  ["stays, because its writer's clock was behind", { lineage }, true],
  [
    'expires if it was also verified that late',
    { lineage, verified: { at: late.toISOString(), how: 'read-back' } },
    false,
  ],
  ['expires if it has no number', {}, false],
])('an old increment that the store received recently %s', async (_, more, stays) => {
  const increment = { ...backupAt(20, { after: backupAt(0), more }), modifiedAt: late };
  const all = [backupAt(0), increment, backupAt(5_000)];
  expect((await kept(all, { last: 2 })).includes(increment.name)).toBe(stays);
});

test("a full backup's late arrival in the store doesn't expire its increments", async () => {
  const full = { ...backupAt(0, { more: { lineage } }), modifiedAt: late };
  const all = [full, backupAt(20, { after: full })];
  expect(await kept(all, { last: 1 })).toEqual(names(all));
});

test('deletes an increment with its full backup, even if no other backup is newer', async () => {
  const [old, newest] = [backupAt(0), backupAt(60, { revision: 5_000 })];
  expect(await kept([old, backupAt(80, { after: old }), newest], { last: 1 })).toEqual([newest.name]);
});

const hourMs = 3_600_000;
const beginMs = Date.UTC(2026, 10, 21);

/**
 * Builds a history with one increment per hour, each continuing the previous one, and full snapshots at the chosen
 * hours.
 */
function history(hours: number, wholeAt: (hour: number) => boolean) {
  const common = (hour: number) => ({
    sha256: `${hour}`,
    revision: hour * 10,
    time: new Date(beginMs + hour * hourMs).toISOString(),
    cluster: { name: 'prod', etcdClusterId: 'a' },
    schedule: { name: 'main', tick: '' },
  });
  const each = Array.from({ length: hours }, (_, hour) => hour);
  const increments = each.map((hour) => {
    const before = common(hour - 1);
    const after = { name: `inc-${hour - 1}`, sha256: before.sha256, time: before.time };
    const increment = hour === 0 ? { from: 0 } : { from: before.revision, after };
    const manifest = { ...common(hour), format: incrementalManifestFormat, increment } as SnapshotManifest;
    return { name: `inc-${hour}`, timeMs: beginMs + hour * hourMs, manifest };
  });
  const whole = each.filter(wholeAt).map((hour) => {
    const manifest = { ...common(hour), format: manifestFormat } as SnapshotManifest;
    return { name: `full-${hour}`, timeMs: beginMs + hour * hourMs, manifest };
  });
  return { increments: increments.reverse(), whole: whole.reverse() };
}

const keptOf = ({ increments, whole }: ReturnType<typeof history>, nowHour: number) =>
  selectIncrementalsToKeep(increments, whole, beginMs + nowHour * hourMs);

test('keeps two days of increments that build on a full snapshot', () => {
  const kept = keptOf(
    history(100, (hour) => hour % 24 === 0),
    99,
  );
  expect(kept.get('inc-99')).toBe('less than two days old');
  expect(kept.get('inc-51')).toBe('less than two days old');
  // This increment is older than two days, but it links that morning's full snapshot to the kept increments.
  expect(kept.get('inc-49')).toMatch(/needs it$/);
  expect(kept.has('inc-47')).toBe(false);
});

test.each([
  ['from the newest backup if this clock is ahead', 1_000, 51],
  ["from this clock if a backup's clock was ahead", 60, 12],
])('counts the two days %s', (_, nowHour, firstHour) => {
  const kept = keptOf(
    history(100, () => true),
    nowHour,
  );
  expect([firstHour - 1, firstHour].map((hour) => kept.get(`inc-${hour}`))).toEqual([
    undefined,
    'less than two days old',
  ]);
});

test('keeps older increments if the only full snapshot is even older', () => {
  const kept = keptOf(
    history(100, (hour) => hour === 0),
    99,
  );
  expect(kept.size).toBe(99 + 1);
});

test("drops increments that don't build on a kept full snapshot", () => {
  const kept = keptOf(
    history(40, (hour) => hour === 30),
    39,
  );
  expect([...kept.keys()].filter((name) => name.startsWith('inc'))).toHaveLength(10);
});

test("keeps increments whose full snapshot hasn't been taken yet", () => {
  expect(
    keptOf(
      history(3, () => false),
      2,
    ).get('inc-2'),
  ).toBe('it is waiting for a full snapshot');
});

test('keeps everything that a kept increment needs for a restore', () => {
  const hours = fc.uniqueArray(fc.nat(60), { minLength: 1, maxLength: 6 });
  fc.assert(
    fc.property(hours, fc.nat(120), (wholeAt, nowHour) => {
      const all = history(61, (hour) => wholeAt.includes(hour));
      const kept = keptOf(all, nowHour);
      const stay = all.increments.filter(({ name }) => kept.has(name));
      const chains = new BackupChains([...all.whole, ...stay]);
      for (const increment of stay) {
        if (kept.get(increment.name) !== 'it is waiting for a full snapshot') {
          expect(typeof chains.chainOf(increment)).not.toBe('string');
        }
      }
    }),
    { numRuns: 30 },
  );
});
