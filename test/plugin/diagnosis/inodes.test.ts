import { expect, test } from '@jest/globals';
import { inspected, rulesIn } from './inspections.ts';

test.each([
  [1000, 49, ['warning inodes-low cp1']],
  [1000, 50, []],
  [0, 0, []],
])('a disk with %i inodes, of which %i are free', (total, free, expected) => {
  expect(rulesIn(inspected([], { ofNodes: [{ inodes: { total, free } }] }))).toEqual(expected);
});
