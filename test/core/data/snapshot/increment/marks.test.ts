import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import {
  computeMarks,
  encodeMarks,
  marksOf,
  samplesOf,
  spanAfter,
  type RevisionSample,
} from '../../../../../core/data/snapshot/increment/marks.ts';
import { backupAt } from '../../../../support/suites/backup-chains.ts';

const startMs = Date.UTC(2026, 10, 21);
const span = { fromMs: startMs, toMs: startMs + 2_500, fromRevision: 10, toRevision: 20 };
const confirmed = (atMs: number, revision: number, tookMs = 5): RevisionSample => ({
  revision,
  currentMs: startMs + atMs,
  reachedMs: startMs + atMs + tookMs,
});
const seen = (atMs: number, revision: number): RevisionSample => ({ revision, reachedMs: startMs + atMs });
const steady = [10, 12, 12, 15, 20].map((revision, index) => confirmed(500 * index - 150, revision));

test.each<[what: string, witnesses: RevisionSample[][], steps: string]>([
  ['each mark has the last revision before it', [steady], ',2,,3,5'],
  ['nothing is known without samples', [[]], '?,?,?,?,?'],
  ['a later read shows that an idle etcd had not changed', [[confirmed(1_900, 10)]], ',,,,'],
  ['a slow reply counts only from its arrival', [[confirmed(-150, 10), confirmed(350, 14, 900)]], ',?,?,4?,?'],
  [
    "an election leaves the member's own revision, unconfirmed",
    [[confirmed(-150, 10), seen(400, 13), confirmed(1_850, 20)]],
    ',3?,?,?,7',
  ],
  ['another agent fills a gap', [steady.slice(0, 2), steady], ',2,,3,5'],
  ['a stale member confirms nothing', [[confirmed(-150, 10), confirmed(350, 12)], [seen(1_900, 11)]], ',2,?,?,?'],
  ['samples from before a restore are ignored', [[confirmed(-9_000, 18), confirmed(300, 99), ...steady]], ',2,,3,5'],
])('%s', (_what, witnesses, steps) => {
  expect(encodeMarks(span, computeMarks(span, witnesses)).steps).toBe(steps);
});

test('a mark never has a write from after its time, and a confirmed one lacks none from half a second before', () => {
  const offsets = fc.array(fc.integer({ min: 0, max: 2_500 }), { maxLength: 10 });
  const reads = fc.array(fc.tuple(fc.integer({ min: -300, max: 3_000 }), fc.nat(700), fc.nat(700)), { maxLength: 12 });
  fc.assert(
    fc.property(offsets, reads, reads, (writeTimes, ...witnesses) => {
      const revisionAt = (atMs: number) => 10 + writeTimes.filter((writtenMs) => writtenMs <= atMs).length;
      const samples = witnesses.map((each) =>
        each.map(([atMs, thereMs, backMs]) => confirmed(atMs, revisionAt(atMs + thereMs), thereMs + backMs)),
      );
      for (const { timeMs, revision, isConfirmed } of computeMarks(span, samples)) {
        expect(revision).toBeLessThanOrEqual(revisionAt(timeMs - startMs));
        expect(revision).toBeGreaterThanOrEqual(isConfirmed ? revisionAt(timeMs - startMs - 500) : 10);
      }
    }),
  );
});

test('a merged increment can take over the marks of one that it replaces', () => {
  const marks = computeMarks(span, [steady.slice(0, 4)]);
  const { manifest } = backupAt(2, { more: { increment: { from: 10, marks: encodeMarks(span, marks) } } });
  expect(marksOf(manifest)).toEqual(marks);
  expect(computeMarks(span, [[], samplesOf(manifest)])).toEqual(marks);
});

test.each([
  ['begins at the time of a full backup', 4_200, [0, 4_500]],
  ['is empty if the clock is behind that time', -9_000, [-9_000, -9_000]],
  ['is limited after a long interruption', 3_600_000, [2_700_000, 3_600_000]],
])('the span of an increment %s', (_what, endMs, expected) => {
  const { fromMs, toMs } = spanAfter(backupAt(0).manifest, { revision: 5, timeMs: startMs + endMs });
  expect([fromMs - startMs, toMs - startMs]).toEqual(expected);
});
