import { expect, test } from '@jest/globals';
import {
  decimalId,
  formatDecimalSize,
  formatGoDuration,
  formatLikeEtcdctl,
  omitEmpty,
  parseWriteOut,
} from '../../../plugin/report/etcdctl-format.ts';

test.each([
  [0, '0 B'],
  [999, '999 B'],
  [4096, '4.1 kB'],
  [9_990, '10 kB'],
  [20_480, '20 kB'],
  [21_504, '22 kB'],
  [24_576, '25 kB'],
  [1_000_000, '1.0 MB'],
  [2_147_483_648, '2.1 GB'],
])('prints %d bytes as %s', (sizeBytes, text) => {
  expect(formatDecimalSize(sizeBytes)).toBe(text);
});

test.each([
  [0, '0s'],
  [0.75, '750µs'],
  [3.302491, '3.302491ms'],
  [1500, '1.5s'],
])('prints %d ms as %s', (durationMs, text) => {
  expect(formatGoDuration(durationMs)).toBe(text);
});

test('JSON keeps all digits of an ID, and omits empty fields', () => {
  const json = omitEmpty({ ID: decimalId('b5dbe7d8b9b9f5f9'), leader: decimalId('0'), name: '', urls: [], is: false });
  expect(formatLikeEtcdctl('json', { json, columns: [], rows: [] })).toBe('{"ID":13104322458779514361}\n');
});

test.each([
  [{ writeOut: 'fields' }, '"fields" is not an output format here'],
  [{ writeOut: 'json', output: 'json' }, '-w and -o cannot be used together'],
])('refuses %j', (flags, what) => {
  expect(() => parseWriteOut(flags)).toThrow(what);
});
