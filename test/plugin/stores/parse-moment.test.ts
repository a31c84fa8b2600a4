import { expect, test } from '@jest/globals';
import { formatMoment, parseMoment, splitMoment, withAgeAsTime } from '../../../plugin/stores/parse-moment.ts';

const nowMs = Date.parse('2026-11-21T19:00:00Z');

test.each([
  ['2026-11-21T18:52:10Z', '2026-11-21T18:52:10Z'],
  ['2026-11-21 18:52+01:00', '2026-11-21T18:52:00+01:00'],
  ['2026-11-21 18:52:10.250 -0330', '2026-11-21T18:52:10-03:30'],
  ['2026-11-21t18:52 utc', '2026-11-21T18:52:00Z'],
  ['20261121T101502Z', '2026-11-21T10:15:02Z'],
  ['8:05Z', '2026-11-21T08:05:00Z'],
  ['19:00:01Z', '2026-11-20T19:00:01Z'],
  // It is already the next day there.
  ['03:30+09', '2026-11-22T03:30:00+09:00'],
  ['r48120994', 'r48120994'],
])('reads %s as %s', (text, expected) => {
  expect(formatMoment(parseMoment(text, nowMs))).toBe(expected);
});

test("a time without a zone is this machine's, and an age counts back from now", () => {
  expect(parseMoment('2026-07-01 18:52', nowMs)).toEqual({ timeMs: new Date(2026, 6, 1, 18, 52).getTime() });
  expect(parseMoment('1h30m', nowMs)).toEqual({ timeMs: nowMs - 5_400_000 });
});

test.each([
  '',
  'yesterday',
  '2026-11-21',
  '2026-11-31T10:00Z',
  '25:00',
  '24:00Z',
  '18:60',
  '18:52 CET',
  '48120994',
  'r',
  'r-1',
  '999999y',
])('refuses %j', (text) => {
  expect(() => parseMoment(text, nowMs)).toThrow(expect.objectContaining({ reason: 'bad-time', exit: 2 }));
});

test.each([
  ['latest@r7', { name: 'latest', moment: { revision: 7 } }],
  ['prod-20261121T101502Z.inc.zst@r7', { name: 'prod-20261121T101502Z.inc.zst', moment: { revision: 7 } }],
  ['root@cp1.db', { name: 'root@cp1.db' }],
])('splits %s', (text, expected) => {
  expect(splitMoment(text)).toEqual(expected);
});

test('turns an age such as 2h into a time, and leaves other snapshot names unchanged', () => {
  const [name, time = ''] = withAgeAsTime('s3://bucket/prod/latest@2h').split('@');
  expect([name, Math.round((Date.now() - Date.parse(time)) / 60_000)]).toEqual(['s3://bucket/prod/latest', 120]);
  const others = ['latest', 'latest@r7', 'latest@18:52:10.250', 'sftp://latest@host/prod.db', 'old@2h'];
  expect(others.map(withAgeAsTime)).toEqual(others);
  expect(() => withAgeAsTime('latest@25:00')).toThrow(expect.objectContaining({ reason: 'bad-time' }));
});
