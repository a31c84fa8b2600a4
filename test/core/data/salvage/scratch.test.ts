import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { blockBytes, BlockCache } from '../../../../core/data/salvage/block-cache.ts';
import { KeyInternTable } from '../../../../core/data/salvage/key-intern-table.ts';
import { DiskBackedNumberList } from '../../../../core/data/salvage/numbers.ts';

test('a disk-backed list of numbers sorts like an array, and keeps equal numbers in their original order', () => {
  const byTens = (one: number, other: number) => Math.floor(one / 10) - Math.floor(other / 10);
  fc.assert(
    fc.property(fc.array(fc.nat(200), { maxLength: 60 }), (values) => {
      using cache = new BlockCache(4 * blockBytes);
      const list = new DiskBackedNumberList(cache);
      for (const value of values) list.push(value);
      expect([...list.sorted(byTens)]).toEqual(values.toSorted(byTens));
    }),
  );
});

test('the disk-backed table of key names finds every name, even if only two blocks fit in memory', () => {
  using cache = new BlockCache(2 * blockBytes);
  const keys = new KeyInternTable(cache);
  // "plumless" and "buckeroo" have the same CRC-32.
  const names = ['', 'plumless', 'buckeroo', '\xff'.repeat(3 * blockBytes)];
  for (let at = 0; at < 2000; at++) names.push(`/registry/pods/default/${at}`);
  const numbers = names.map((_, at) => at);
  expect(names.map((name) => keys.keyOf(name))).toEqual(numbers);
  expect(names.map((name) => keys.keyOf(name))).toEqual(numbers);
  expect(numbers.map((key) => keys.nameOf(key))).toEqual(names);
});
