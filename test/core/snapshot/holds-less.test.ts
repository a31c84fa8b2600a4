import { expect, test } from '@jest/globals';
import { farLess, type Holding } from '../../../core/snapshot/holds-less.ts';

const mebibyte = 1024 * 1024;
const live = (keys: number, mebibytes: number) => ({ unleased: { keys, bytes: mebibytes * mebibyte } });
const before: Holding = {
  revision: 1000,
  sizeBytes: 400 * mebibyte,
  keys: 1000,
  inUseBytes: 100 * mebibyte,
  ...live(800, 8),
};
const small = { sizeBytes: 10 * mebibyte, inUseBytes: 9 * mebibyte };
const older = { unleased: undefined };
const uncounted = { ...older, keys: undefined };

test.each<[what: string, one: Partial<Holding>, before: Partial<Holding>, expected: string | undefined]>([
  ['the same data', {}, {}, undefined],
  ['a recreated cluster', { revision: 4, keys: 1 }, {}, 'revision 4 instead of 1000'],
  ['an old state, restored without a revision bump', { revision: 999 }, {}, 'revision 999 instead of 1000'],
  ['history was compacted and defragmented', small, {}, undefined],
  ['leased keys have expired', { ...small, keys: 800 }, { keys: 50_000 }, undefined],
  ['half of the keys are left', live(400, 8), {}, undefined],
  ['less than half of the keys are left', live(399, 8), {}, '399 keys instead of 800'],
  ['a quarter of the live bytes are left', live(800, 2), {}, undefined],
  ['the values were emptied', live(800, 1), {}, '1.0 MiB instead of 8.0'],
  ['there was hardly any data to begin with', live(800, 0), live(800, 0.5), undefined],
  ['an older manifest, and history was compacted', small, older, undefined],
  ['an older manifest, and keys were lost', { keys: 499 }, older, '499 keys instead of 1000'],
  ['no key count: the bytes in use decide', small, uncounted, '9.0 MiB instead of 100.0'],
  ['no key count, and only defragmented', { sizeBytes: 99 * mebibyte }, uncounted, undefined],
  ['only the file size is known', small, { ...uncounted, inUseBytes: undefined }, '10.0 MiB instead of 400.0'],
])('decides whether a snapshot holds far less than the previous one: %s', (_what, one, more, expected) => {
  expect(farLess({ ...before, ...one }, { ...before, ...more })).toBe(expected);
});
