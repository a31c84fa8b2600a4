import { expect, test } from '@jest/globals';
import {
  decimalId,
  formatDecimalSize,
  formatFields,
  formatGoDuration,
  formatLikeEtcdctl,
  protoJson,
  goQuote,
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
  const json = protoJson({ ID: decimalId('b5dbe7d8b9b9f5f9'), leader: decimalId('0'), name: '', urls: [], is: false });
  expect(formatLikeEtcdctl('json', { json, columns: [], rows: [] })).toBe('{"ID":13104322458779514361}\n');
});

test.each([
  [{ writeOut: 'fields' }, '"fields" is not an output format here'],
  [{ writeOut: 'json', output: 'json' }, '-w and -o cannot be used together'],
])('refuses %j', (flags, what) => {
  expect(() => parseWriteOut(flags)).toThrow(what);
});

test.each([
  [{ version: '3.5.33', isHex: true }, '"ID" : 26 "Revision" : 0 "Leader" : 26 "Lease" : 26 "PrevLease" : -26 '],
  [{ version: '3.6.0' }, '"ID" : 26 "Leader" : 26 "Lease" : 26 "PrevLease" : -26 '],
  [
    { version: '3.6.0', isHex: true },
    '"ID" : 1a "Leader" : 26 "Lease" : 000000000000001a "PrevLease" : -00000000000001a ',
  ],
])('prints the fields of etcdctl %j', (style, text) => {
  const fields = Object.entries({ ID: 26n, Revision: 0n, Leader: 26n, Lease: 26n, PrevLease: -26n });
  expect(formatFields(fields, style).replaceAll('\n', ' ')).toBe(text);
});

test('quotes bytes as Go does', () => {
  const bytes = Buffer.concat([Buffer.from('a\0"\\\né\u00a0😀'), Buffer.from([0xff, 0xed, 0xa0, 0x80])]);
  expect(goQuote(bytes)).toBe(String.raw`"a\x00\"\\\né\u00a0😀\xff\xed\xa0\x80"`);
});

test('draws the table of etcdctl 3.7 with Unicode lines', () => {
  const columns = [['a', () => 1] as const, ['b', () => 2] as const];
  expect(formatLikeEtcdctl('table', { json: [], columns, rows: [0], version: '3.7.1' })).toBe(
    '┌───┬───┐\n│ A │ B │\n├───┼───┤\n│ 1 │ 2 │\n└───┴───┘\n',
  );
});
