/** Tests the simulated HashKV, which doctor compares between members. */
import { expect, test } from '@jest/globals';
import { genesis } from './boot.ts';
import { hashAt, next, type Entry } from './log.ts';

const write = (head: Entry): Entry => next(head, 1, { atMs: 0, revision: head.revision + 1, isWrite: true });
const elect = (head: Entry): Entry => next(head, 2, { atMs: 0 });
const first = genesis([], { atMs: 0 });
const behind = write(first);

test('a member that lags has the same hash as the others at a revision that they share', () => {
  for (const ahead of [write(behind), elect(behind), write(elect(behind))]) {
    expect(hashAt(ahead, behind.revision)).toBe(hashAt(behind, behind.revision));
  }
});

test('the hash differs after a write, and when a later entry created the same revision', () => {
  expect(hashAt(write(behind), 0)).not.toBe(hashAt(behind, 0));
  expect(hashAt(write(elect(first)), behind.revision)).not.toBe(hashAt(behind, behind.revision));
});
