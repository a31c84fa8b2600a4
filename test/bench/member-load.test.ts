import { expect, test } from '@jest/globals';
import { between, quantile, readHistogram } from './member-load.ts';

const page = (...counts: readonly number[]) =>
  [
    '# TYPE commit_seconds histogram',
    ...[0.001, 0.002, 0.004, '+Inf'].map((most, at) => `commit_seconds_bucket{le="${most}"} ${counts[at]}`),
    'commit_seconds_sum 1.5',
    'other_commit_seconds_bucket{le="0.001"} 7',
  ].join('\n');
const read = (...counts: readonly number[]) => readHistogram(page(...counts), 'commit_seconds');

test('computes a quantile from the bucket increases, summed over all intervals', () => {
  const came = between([
    [read(1000, 1000, 1000, 1000), read(1050, 1080, 1090, 1090)],
    [read(2000, 2000, 2000, 2000), read(2000, 2000, 2010, 2010)],
  ]);
  expect([...came]).toEqual([
    [0.001, 50],
    [0.002, 80],
    [0.004, 100],
    [Infinity, 100],
  ]);
  expect(quantile(came, 0.5)).toBeCloseTo(0.001);
  expect(quantile(came, 0.9)).toBeCloseTo(0.003);
});

test('caps a quantile at the largest finite bucket, and returns NaN without samples', () => {
  expect(quantile(read(0, 0, 0, 5), 0.99)).toBe(0.004);
  expect(quantile(between([[read(5, 5, 5, 5), read(5, 5, 5, 5)]]), 0.99)).toBeNaN();
});
