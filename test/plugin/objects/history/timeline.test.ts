import { expect, test } from '@jest/globals';
import { KeyHistoryTimeline } from '../../../../plugin/objects/history/timeline.ts';

test.each([
  [103, true],
  [104, false],
])('a version from revision 103 is exact before a deletion that replaced revision %d: %s', (previous, isExact) => {
  const timeline = new KeyHistoryTimeline();
  timeline.add({ kind: 'log', name: 'cp1', span: { from: 100, to: 110, isWhole: false } }, [
    { key: 'a', revision: 103, previous: 0, value: () => Buffer.from('x') },
    { key: 'a', revision: 106, previous },
  ]);
  expect(timeline.stateAt(105)).toMatchObject([{ version: { revision: 103 }, isExact }]);
});

test.each([
  ['b', 'd', 'bc'],
  ['ab', 'c\0', 'bc'],
  ['c', '\0', 'cd'],
  ['', '\0', 'abcd'],
  ['b', '', 'b'],
  ['e', 'f', ''],
])('a deletion from %j to %j includes the keys %j, also if a later source reveals them', (key, end, deleted) => {
  const timeline = new KeyHistoryTimeline();
  const versionsOf = (keys: string[]) => keys.map((key) => ({ key, revision: 50, value: () => Buffer.from('x') }));
  const deletedKeys = () => timeline.keys().filter((key) => timeline.versionsOf(key).at(-1)?.value === undefined);
  timeline.add({ kind: 'log', name: 'cp1', span: { from: 40, to: 110, isWhole: false } }, [
    ...versionsOf(['d', 'b']),
    { key, end, revision: 106 },
  ]);
  expect(deletedKeys().join('')).toBe(deleted.replaceAll(/[ac]/g, ''));
  timeline.add({ kind: 'backup', name: 'a.db', span: { from: 60, to: 60, isWhole: true } }, versionsOf(['c', 'a']));
  expect(deletedKeys().join('')).toBe(deleted);
});
