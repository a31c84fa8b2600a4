import { expect, test } from '@jest/globals';
import { parseChanges } from '../../../../plugin/repairs/config/settings.ts';

test.each([
  ['250', '250'],
  ['250ms', '250'],
  ['1.1s', '1100'],
])('reads the time %s as %s milliseconds', (text, ms) => {
  expect(parseChanges(['election-timeout', text])).toEqual({ 'election-timeout': ms });
});

test.each(['5', '100.5', '5m', 'soon'])('rejects the time %s', (text) => {
  expect(() => parseChanges(['election-timeout', text])).toThrow('is not a value for election-timeout');
});

test('points to recover instead of force-new-cluster', () => {
  expect(() => parseChanges(['force-new-cluster=true'])).toThrow(
    expect.objectContaining({ next: expect.stringContaining('kubectl etcd recover') }),
  );
});
