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
  ['a key that is created, updated and deleted', 'a=x@0 a=y@103 a@104', 105, 'a=x:103 a=y:104 a:105'],
  ['a second creation', 'a=x@0 a=no@0 a@103', 104, 'a=x:103 a:104'],
  ['a conflict', 'a=x@0 a=y@103 a=no@103 a@104', 105, 'a=x:103 a=y:104 a:105'],
  ['a failed creation of a key that is older than the log', 'a=no@0 a@7', 103, 'a:103'],
  ['a stale first update', 'a=no@5 a=y@7 a@103', 104, 'a=y:103 a:104'],
  ['a stale first deletion', 'a@5 a=y@7 a@103', 104, 'a=y:103 a:104'],
  ['an update after the deletion', 'a=x@0 a@103 a=no@103 a=z@0', 105, 'a=x:103 a:104 a=z:105'],
  ['unconditional writes', 'a=x a a', 104, 'a=x:103 a:104'],
  ['a lease that had keys', 'a=x@0 revoke a@103', 105, 'a=x:103 a:105'],
  ['a lease that had none', 'a=x@0 revoke a@103', 104, 'a=x:103 a:104'],
  ['two leases of which one had keys', 'a=x@0 revoke revoke a@103', 105, 'a=x:103 a:~104'],
])("derives revisions from the log's writes: %s", (_title, log, revision, expected) => {
  const writes = new LogWrites<string>();
  for (const text of `l=1@90 l=2@100 l=3@101 ${log}`.split(' ')) writes.add(request(text), String);
  const found = writes.finish(revision).writes.filter(({ key }) => key === 'a');
  const shown = found.map(
    (each) => `a${each.place ? `=${each.place}` : ''}:${each.isEstimate ? '~' : ''}${each.revision}`,
  );
  expect(shown.join(' ')).toBe(expected);
});
