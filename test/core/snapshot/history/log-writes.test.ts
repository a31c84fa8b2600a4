import { expect, test } from '@jest/globals';
import { LogWrites } from '../../../../core/snapshot/history/log-writes.ts';
import type { Action, Operation } from '../../../../core/wal/request.ts';

/**
 * Parses shorthand: `a=x@5` sets a to x if a has revision 5, and `a@5` deletes a on the same condition. Without `@` the
 * write is unconditional.
 */
function request(text: string): Action {
  if (text === 'revoke') return { kind: 'revoke', lease: 1n };
  const [write = '', expected] = text.split('@');
  const [key = '', value] = write.split('=');
  const operation: Operation =
    value === undefined
      ? { kind: 'delete', key, end: '' }
      : { kind: 'put', key, value: Buffer.from(value), lease: 0n, keepsValue: false, keepsLease: false };
  if (expected === undefined) return operation;
  const comparison = {
    key,
    end: '',
    target: 'mod',
    result: 'equal',
    number: BigInt(expected),
    value: Buffer.alloc(0),
  } as const;
  return { kind: 'transaction', comparisons: [comparison], success: [operation], failure: [] };
}

/** Each log begins with three renewals of a lease, at revisions 100 to 102. */
test.each([
  [
    "gives a key's creation, update and deletion consecutive revisions",
    'a=x@0 a=y@103 a@104',
    105,
    'a=x:103 a=y:104 a:105',
  ],
  ['skips a failed attempt to create a key that already exists', 'a=x@0 a=no@0 a@103', 104, 'a=x:103 a:104'],
  ['skips an update that lost a conflict', 'a=x@0 a=y@103 a=no@103 a@104', 105, 'a=x:103 a=y:104 a:105'],
  ['skips a failed attempt to create a key that is older than the log', 'a=no@0 a@7', 103, 'a:103'],
  ["skips a key's first logged update if it expected an outdated revision", 'a=no@5 a=y@7 a@103', 104, 'a=y:103 a:104'],
  ["skips a key's first logged deletion if it expected an outdated revision", 'a@5 a=y@7 a@103', 104, 'a=y:103 a:104'],
  ['skips an update of a key that was already deleted', 'a=x@0 a@103 a=no@103 a=z@0', 105, 'a=x:103 a:104 a=z:105'],
  ['counts unconditional writes, but not the deletion of a missing key', 'a=x a a', 104, 'a=x:103 a:104'],
  ['counts a revision for revoking a lease that had keys', 'a=x@0 revoke a@103', 105, 'a=x:103 a:105'],
  ['counts no revision for revoking a lease without keys', 'a=x@0 revoke a@103', 104, 'a=x:103 a:104'],
  [
    'marks a revision as estimated if only one of two revoked leases had keys',
    'a=x@0 revoke revoke a@103',
    105,
    'a=x:103 a:~104',
  ],
])('deriving revisions from the write-ahead log %s', (_title, log, revision, expected) => {
  const writes = new LogWrites<string>();
  for (const text of `l=1@90 l=2@100 l=3@101 ${log}`.split(' ')) writes.add(request(text), String);
  const found = writes.finish(revision).writes.filter(({ key }) => key === 'a');
  const shown = found.map(
    (each) => `a${each.place ? `=${each.place}` : ''}:${each.isEstimate ? '~' : ''}${each.revision}`,
  );
  expect(shown.join(' ')).toBe(expected);
});
