import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import type { RetentionCandidate } from '../../../../core/backups/retention/candidate.ts';
import { selectRetained, findDuplicateScheduledBackups } from '../../../../core/backups/retention/keep.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';

const cluster = { name: 'prod', uid: 'u-1' };
const nowMs = Date.parse('2026-11-21T12:00:00Z');

/**
 * Builds snapshots from shorthand. Each has 10 bytes and is dated in November 2026: `21T08`, `20T23:30 v` (verified),
 * `20 v cut` (from a partitioned member), `19 other` (from another cluster), `18 v keys=7`.
 */
const snapshots = (text: string): RetentionCandidate[] =>
  text.split('; ').map((line) => {
    const [time = '', ...words] = line.split(' ');
    const [day = '', hours = '00'] = time.split('T');
    const clock = hours.includes(':') ? hours : `${hours}:00`;
    return {
      name: line,
      timeMs: Date.parse(`2026-11-${day}T${clock}:00Z`),
      storedBytes: 10,
      cluster: words.includes('other') ? { name: 'prod', uid: 'u-2' } : cluster,
      verified: words.includes('v'),
      confirmed: !words.includes('cut'),
      isAgreed: words.includes('agreed'),
      isDisputed: words.includes('disputed'),
      contentStats: holdingOf(Number(/keys=(\d+)/.exec(line)?.[1] ?? 100)),
    };
  });

const holdingOf = (keys: number) => ({ revision: 100, sizeBytes: 10, keys });

const kept = (text: string, rules: RetentionRules, inUse: readonly string[] = []) =>
  selectRetained(snapshots(text), rules, { nowMs, cluster, inUse: new Set(inUse) })
    .keep.map(({ snapshot }) => snapshot.name)
    .join('; ');

test.each([
  ['21 v; 20 v disputed; 19 v agreed; 18 v agreed', '21 v; 19 v agreed'],
  ['21 v disputed; 20 v disputed; 19 v; 18 v', '21 v disputed; 19 v'],
  ['21 v agreed; 20 v agreed; 19 v', '21 v agreed'],
])("snapshots that the members don't agree on never replace all others: %s", (text, expected) => {
  expect(kept(text, { last: 1 })).toBe(expected);
});

const hours = '21T11 v; 21T10:30 v; 21T10 v; 21T09 v; 20T23 v; 20T22 v; 16T01 v; 15T01 v; 09T01 v; 02T01 v';

test.each<[string, RetentionRules, string]>([
  ['keeps every snapshot if there are no rules', {}, hours],
  ['with "last 2" keeps the two newest snapshots', { last: 2 }, '21T11 v; 21T10:30 v'],
  ['with "hourly 2" keeps the newest snapshot of each of the last two hours', { hourly: 2 }, '21T11 v; 21T10:30 v'],
  // Hours without a snapshot don't count.
  ['with "hourly 4" doesn\'t count hours without a snapshot', { hourly: 4 }, '21T11 v; 21T10:30 v; 21T09 v; 20T23 v'],
  ['with "daily 2" keeps the newest snapshot of each of the last two days', { daily: 2 }, '21T11 v; 20T23 v'],
  // The 16th is a Monday, the 15th a Sunday.
  [
    'with "weekly 3" keeps the newest snapshot of each of three weeks, which start on Monday',
    { weekly: 3 },
    '21T11 v; 15T01 v; 02T01 v',
  ],
  ['with "monthly 5" keeps only one snapshot if all are from the same month', { monthly: 5 }, '21T11 v'],
  [
    'with an age limit of two days keeps the snapshots younger than that',
    { withinSeconds: 2 * 86_400 },
    '21T11 v; 21T10:30 v; 21T10 v; 21T09 v; 20T23 v; 20T22 v',
  ],
  ['keeps a snapshot that is exactly at the age limit', { withinSeconds: 3_600 }, '21T11 v; 21T10:30 v; 21T10 v'],
  ['with a size limit keeps the newest snapshots that fit', { totalBytes: 35 }, '21T11 v; 21T10:30 v; 21T10 v'],
  ['keeps the newest snapshot even if it exceeds the size limit', { totalBytes: 5 }, '21T11 v'],
  ['keeps a snapshot that any rule keeps', { last: 1, daily: 2, weekly: 2 }, '21T11 v; 20T23 v; 15T01 v'],
])('retention %s', (_, rules, expected) => {
  expect(kept(hours, rules)).toBe(expected);
});

test.each<[string, string, RetentionRules, string]>([
  [
    'keeps the newest verified snapshot, even if no rule keeps it',
    '21T11; 21T10; 21T09 v; 21T08 v',
    { last: 1 },
    '21T11; 21T09 v',
  ],
  [
    'keeps the only verified snapshot, even if no quorum has confirmed it',
    '21T11; 21T10 v cut',
    { last: 1 },
    '21T11; 21T10 v cut',
  ],
  ['keeps the newest snapshot if none is verified', '21T11 cut; 21T10 cut', { totalBytes: 1 }, '21T11 cut'],
  [
    'also keeps the newest confirmed snapshot if none is verified',
    '21T11 cut; 21T10; 21T09',
    { totalBytes: 1 },
    '21T11 cut; 21T10',
  ],
  ['prefers a confirmed snapshot that is verified', '21T11 v cut; 21T10; 21T09 v', { last: 1 }, '21T11 v cut; 21T09 v'],
  [
    "doesn't let another cluster's snapshot take the place of ours",
    '21T11 v other; 21T10 v; 21T09 v',
    { last: 2 },
    '21T11 v other; 21T10 v; 21T09 v',
  ],
  ['sorts by time, and then by name', '20 v; 21 v b; 21 v a; 21 v c; 19 v', {}, '21 v a; 21 v b; 21 v c; 20 v; 19 v'],
  [
    "keeps another cluster's snapshots without counting them",
    '21T11 other; 21T10 v; 20 other; 19 v',
    { last: 1 },
    '21T11 other; 21T10 v; 20 other',
  ],
  [
    'keeps the newest quorum-confirmed snapshot if the newer ones come from a partitioned member',
    '21T11 v cut; 21T10 v cut; 21T09 v; 21T08 v',
    { last: 1 },
    '21T11 v cut; 21T09 v',
  ],
  [
    'measures age from the newest snapshot if the clock is ahead',
    '10T11 v; 10T10 v; 09T10 v',
    { withinSeconds: 7200 },
    '10T11 v; 10T10 v',
  ],
  ['treats a future snapshot as recent', '22T11; 21T10 v', { withinSeconds: 60 }, '22T11; 21T10 v'],
  [
    'keeps the last large snapshot before much smaller ones',
    '21T11 v keys=3; 21T10 v keys=2; 21T09 v; 21T08 v',
    { last: 1 },
    '21T11 v keys=3; 21T09 v',
  ],
  [
    'drops the last large snapshot before a loss of keys once a newer one is as large',
    '21T11 v; 21T10 v keys=2; 21T09 v',
    { last: 1 },
    '21T11 v',
  ],
  [
    'keeps the last large snapshot before a loss of keys while the newer large one is unverified',
    '21T11; 21T10 v keys=2; 21T09 v',
    { last: 1 },
    '21T11; 21T10 v keys=2; 21T09 v',
  ],
  [
    "doesn't keep an older snapshot just because the newer one has half as many keys",
    '21T11 v keys=50; 21T10 v',
    { last: 1 },
    '21T11 v keys=50',
  ],
])('retention %s', (_, all, rules, expected) => {
  expect(kept(all, rules)).toBe(expected);
});

test('keeps a snapshot that is being read, regardless of the rules', () => {
  expect(kept(hours, { last: 1 }, ['09T01 v'])).toBe('21T11 v; 09T01 v');
});

test('gives a reason for keeping or removing each snapshot', () => {
  const { keep: stay, remove } = selectRetained(
    snapshots('21T11 v; 20T11; 19T11'),
    { last: 1, daily: 2 },
    { nowMs, cluster, inUse: new Set() },
  );
  expect(stay.map(({ because }) => because)).toEqual([
    ['last 1 of 1', 'daily 1 of 2 (2026-11-21)', 'the newest verified one'],
    ['daily 2 of 2 (2026-11-20)'],
  ]);
  expect(remove.map(({ because }) => because)).toEqual([['no rule keeps it']]);
});

/** A verified snapshot named `name`, taken `minutes` before now. */
const before = (name: string, minutes: number, more: Partial<RetentionCandidate> = {}): RetentionCandidate => ({
  name,
  timeMs: nowMs - minutes * 60_000,
  storedBytes: 10,
  cluster,
  verified: true,
  confirmed: true,
  contentStats: holdingOf(100),
  ...more,
});
const decide = (all: readonly RetentionCandidate[], rules: RetentionRules) =>
  selectRetained(all, rules, { nowMs, cluster, inUse: new Set() });

test.each<[rules: RetentionRules, reason: string]>([
  [{ hourly: 2 }, 'hourly 2 of 2 (2026-10-31T23)'],
  [{ weekly: 2 }, 'weekly 2 of 2 (week of 2026-10-26)'],
  [{ monthly: 2 }, 'monthly 2 of 2 (2026-10)'],
])('explains that the rule %j keeps an older snapshot', (rules, reason) => {
  const all = [before('new', 0), before('old', 0, { timeMs: Date.parse('2026-10-31T23:00Z') })];
  expect(decide(all, rules).keep[1]?.because).toEqual([reason]);
});

test.each([
  [90, '90 s'],
  [24 * 3600, '24 h'],
  [48 * 3600, '2 days'],
  [49 * 3600, '49 h'],
])('shows an age limit of %d seconds as %s', (withinSeconds, text) => {
  expect(decide([before('a', 0)], { withinSeconds }).keep[0]?.because[0]).toBe(`not older than ${text}`);
});

test("measures a chain's age by the store's clock too, from its last increment", () => {
  const stored = (name: string, storeMinutes: number) =>
    before(name, 1_000, {
      storeTimeMs: nowMs - storeMinutes * 60_000,
      increments: { storedBytes: 1, endMs: nowMs - 970 * 60_000 },
    });
  const { keep } = decide([before('new', 0), stored('recent', 90), stored('expired', 91)], { withinSeconds: 3_600 });
  expect(keep.slice(1).map(({ snapshot, because }) => [snapshot.name, because])).toEqual([
    ['recent', ["not older than 1 h, by the store's clock"]],
  ]);
});

test.each<[when: string, newer: Partial<RetentionCandidate>, older: Partial<RetentionCandidate>, stays: boolean]>([
  ['in the same timeline', { timeline: 2 }, { timeline: 2 }, true],
  ['and the timelines are unknown', {}, {}, true],
  ['because of a restore', { timeline: 3 }, { timeline: 2 }, false],
  ['and the owner has accepted the loss', {}, { isReleased: true }, false],
])('decides on the last snapshot before the revision went back %s', (_, newer, older, stays) => {
  const all = [
    before('new', 0, { ...newer, contentStats: { ...holdingOf(100), revision: 50 } }),
    before('old', 1, older),
  ];
  expect(decide(all, { last: 1 }).keep).toHaveLength(stays ? 2 : 1);
});

describe('of the snapshots for one scheduled time', () => {
  const ofTick = (name: string, minutes: number, more: Partial<RetentionCandidate> = {}) =>
    before(name, minutes, { orderMs: nowMs - minutes * 60_000, schedule: { name: 'main', tick: '1' }, ...more });
  const ofOtherTick = (minutes: number) =>
    ofTick(`other ${minutes}`, minutes, { schedule: { name: 'main', tick: `at ${minutes}` } });
  const small = { contentStats: holdingOf(2) };
  const unnumbered = { orderMs: undefined };

  test.each<[what: string, all: RetentionCandidate[], deleted: string[]]>([
    ['the latest stays', [ofTick('a', 2), ofTick('b', 0), ofTick('c', 1)], ['a', 'c']],
    [
      'the first by name stays if the order is unknown',
      [ofTick('b', 0, unnumbered), ofTick('a', 500, unnumbered), ofTick('c', 0, unnumbered)],
      ['b', 'c'],
    ],
    [
      'a complete one stays instead of a far smaller one',
      [ofTick('a', 0, small), ofTick('b', 1), ofTick('c', 0, small)],
      ['a', 'c'],
    ],
    ['one that is being read stays too', [ofTick('a', 0), ofTick('read', 1)], []],
    ['one that is an hour older is a duplicate', [ofTick('a', 0), ofTick('b', 60)], ['b']],
    [
      'one that was stored over an hour apart stays too',
      [ofTick('a', 0), ofTick('b', 1, { storeTimeMs: nowMs + 3_600_001 })],
      [],
    ],
    [
      'one that is over an hour earlier in the history stays too',
      [ofTick('a', 0), ofTick('b', 1, { orderMs: nowMs - 3_600_001 })],
      [],
    ],
    ['both stay if another scheduled time came between them', [ofTick('a', 0), ofOtherTick(1), ofTick('b', 2)], []],
    [
      'one goes if the other scheduled times came before or after',
      [ofTick('a', 1), ofTick('b', 2), ...[0, 1, 2, 3].map(ofOtherTick)],
      ['b'],
    ],
  ])('%s', (_, all, deleted) => {
    for (const listed of [all, all.toReversed()]) {
      const duplicates = findDuplicateScheduledBackups(listed, { cluster, inUse: new Set(['read']) });
      expect(duplicates.map(({ name }) => name).sort()).toEqual(deleted);
    }
  });
});

const candidates = fc.array(
  fc.record({
    timeMs: fc.integer({ min: nowMs - 400 * 86_400_000, max: nowMs + 86_400_000 }),
    storedBytes: fc.integer({ min: 1, max: 1000 }),
    cluster: fc.constantFrom(cluster, { name: 'prod', uid: 'u-2' }, { name: 'prod' }, { name: 'test' }),
    verified: fc.boolean(),
    confirmed: fc.boolean(),
    contentStats: fc.integer({ min: 0, max: 1000 }).map(holdingOf),
    schedule: fc.option(fc.record({ name: fc.constantFrom('a', 'b'), tick: fc.constantFrom('1', '2') }), {
      nil: undefined,
    }),
  }),
);
const named = candidates.map((all) => all.map((each, index): RetentionCandidate => ({ ...each, name: `n${index}` })));
const some = fc.integer({ min: 1, max: 1000 });
const anyRules: fc.Arbitrary<RetentionRules> = fc.record(
  { last: some, hourly: some, daily: some, weekly: some, monthly: some, withinSeconds: some, totalBytes: some },
  { requiredKeys: [] },
);

describe('for any snapshots and rules', () => {
  const own = (candidate: RetentionCandidate) => candidate.cluster.uid !== 'u-2' && candidate.cluster.name === 'prod';

  test("keeps the newest verified snapshot and other clusters' snapshots, and gives each snapshot one decision with a reason", () => {
    fc.assert(
      fc.property(named, anyRules, (all, rules) => {
        const { keep: stay, remove } = selectRetained(all, rules, { nowMs, cluster, inUse: new Set(['n0']) });
        expect([...stay, ...remove].map(({ snapshot }) => snapshot.name).sort()).toEqual(
          all.map(({ name }) => name).sort(),
        );
        expect([...stay, ...remove].every(({ because }) => because.length > 0)).toBe(true);
        expect(remove.every(({ snapshot }) => own(snapshot) && snapshot.name !== 'n0')).toBe(true);
        const newest = Math.max(
          ...all.filter((candidate) => own(candidate) && candidate.verified).map(({ timeMs }) => timeMs),
        );
        expect(
          remove.some(
            ({ snapshot }) =>
              snapshot.verified &&
              snapshot.timeMs === newest &&
              stay.every((decision) => decision.snapshot.timeMs !== newest),
          ),
        ).toBe(false);
        if (all.some(own)) expect(stay.some(({ snapshot }) => own(snapshot))).toBe(true);
        if (Object.keys(rules).length === 0) expect(remove).toEqual([]);
      }),
    );
  });

  test('removes nothing on a second run', () => {
    fc.assert(
      fc.property(named, anyRules, (all, rules) => {
        const context = { nowMs, cluster, inUse: new Set<string>() };
        const rest = selectRetained(all, rules, context).keep.map(({ snapshot }) => snapshot);
        expect(selectRetained(rest, rules, context).remove).toEqual([]);
      }),
    );
  });

  test('keeps one snapshot per scheduled time, preferring verified ones, then quorum-confirmed ones', () => {
    fc.assert(
      fc.property(named, (all) => {
        const gone = new Set(findDuplicateScheduledBackups(all, { cluster, inUse: new Set() }));
        for (const ofTick of Map.groupBy(
          all.filter((candidate) => own(candidate) && candidate.schedule !== undefined),
          ({ schedule }) => JSON.stringify(schedule),
        ).values()) {
          const left = ofTick.filter((candidate) => !gone.has(candidate));
          expect(left).toHaveLength(1);
          const verified = ofTick.filter((candidate) => candidate.verified);
          expect(left[0]?.verified).toBe(verified.length > 0);
          expect(left[0]?.confirmed).toBe((verified.length > 0 ? verified : ofTick).some(({ confirmed }) => confirmed));
        }
        expect([...gone].every((candidate) => own(candidate) && candidate.schedule !== undefined)).toBe(true);
      }),
    );
  });
});

test.each<[string, RetentionCandidate['caKeys'][], number[]]>([
  ["keeps the last bundle with a CA's key", [{ a: false }, { a: false }, { a: true }, { a: true }], [0, 2]],
  ['keeps it after a backup without a bundle', [undefined, { a: false }, { a: true }], [0, 2]],
  ['keeps no older one while the newest has the key', [{ a: true }, { a: true }], [0]],
  ['lets the key of a replaced CA expire', [{ b: true }, { a: true }], [0]],
])('%s', (_, caKeys, expected) => {
  const all = snapshots('21 v; 20 v; 19 v; 18 v').map((snapshot, at) => ({ ...snapshot, caKeys: caKeys[at] }));
  const { keep } = selectRetained(all, { last: 1 }, { nowMs, cluster, inUse: new Set() });
  expect(keep.map(({ snapshot }) => all.indexOf(snapshot))).toEqual(expected);
});
