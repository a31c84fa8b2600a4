import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { nextPageKeyRange } from '../../../../core/cluster/etcd/next-range.ts';
import type { KeyRange } from '../../../../core/cluster/etcd/member-client.ts';
import { runs } from '../../../support/local/tier.ts';

const start = { from: Buffer.from([0]), end: Buffer.from([0]) };

/**
 * Simulates etcd's reply for a range. `left` is the number of extra keys that etcd visits in its index to count them.
 */
function page(keys: readonly Buffer[], { from, end }: KeyRange, limit: number) {
  const begin = placeOf(keys, from);
  const behind = end.equals(start.end) ? keys.length : placeOf(keys, end);
  const found = keys.slice(begin, Math.min(begin + limit, behind));
  return { found, left: behind - begin - found.length };
}

/** The index of the first key that is at least `key`. */
function placeOf(keys: readonly Buffer[], key: Buffer): number {
  let [low, high] = [0, keys.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((keys[middle]?.compare(key) ?? 0) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function listed(keys: readonly Buffer[], limit: number, fullRange: KeyRange = start) {
  const all = { found: [] as Buffer[], wentOver: 0, pages: 0 };
  for (let range: KeyRange | undefined = fullRange; range !== undefined;) {
    const { found, left: remainingKeys } = page(keys, range, limit);
    all.found.push(...found);
    all.wentOver += found.length + remainingKeys;
    all.pages += 1;
    if (all.pages > 20_000) throw new Error('it goes round');
    const [first, last = first] = [found[0], found.at(-1)];
    range = nextPageKeyRange(
      range,
      first === undefined || last === undefined ? undefined : { first, last, remainingKeys },
      fullRange.end,
    );
  }
  return all;
}

const sorted = (names: readonly string[]) =>
  names.map((name) => Buffer.from(name, 'latin1')).sort((a, b) => a.compare(b));

/** Comparing one string is much faster than comparing thousands of buffers. */
const inHex = (keys: readonly Buffer[]) => keys.map((key) => key.toString('hex')).join('\n');

const part = fc.constantFrom('a', 'b', '/', '\u00ff', '\0');
const names = fc.uniqueArray(fc.string({ unit: part, minLength: 1, maxLength: 8 }), { maxLength: 60 });

test("paging through etcd's keys returns every key once, in order", () => {
  const meetsAll = (all: readonly string[], limit: number) => {
    const keys = sorted(all);
    expect(inHex(listed(keys, limit).found)).toBe(inHex(keys));
  };
  fc.assert(
    fc.property(names, (few) => meetsAll(few, 3)),
    { numRuns: runs(1000) },
  );
  // Enough keys to trigger narrowing, mixed with random ones. The first page ends within a prefix that has a 0xff byte.
  const many = (count: number, beginning: string) => Array.from({ length: count }, (_, at) => `${beginning}${at}`);
  const much = [
    ...many(400, 'b\u00fe'),
    ...many(400, 'b\u00ff'),
    ...many(9_000, 'b\u00ff\u00ff/'),
    ...many(9_000, 'c/'),
  ];
  meetsAll(much, 500);
  fc.assert(
    fc.property(names, (few) => meetsAll([...new Set([...few, ...much])], 500)),
    { numRuns: runs(15) },
  );
});

test.each(['a/95', 'b', '\u00ff\u00ff5'])('paging stops at the end of a range that ends at %j', (end) => {
  const keys = sorted(
    ['a/', '\u00ff\u00ff'].flatMap((prefix) => Array.from({ length: 10_000 }, (_, at) => `${prefix}${at}`)),
  );
  const range = { from: Buffer.from('a'), end: Buffer.from(end, 'latin1') };
  expect(inHex(listed(keys, 500, range).found)).toBe(inHex(keys.filter((key) => key.compare(range.end) < 0)));
});

test.each([
  [
    'spread over many prefixes',
    (at: number) => `/registry/${'abcde'[at % 5] ?? ''}s/n${Math.floor(at / 5) % 50}/x${at}`,
  ],
  ['under a single prefix', (at: number) => `/registry/pods/default/${at * 7919}`],
  [
    'with a long common prefix',
    (at: number) => `/registry/pods/default/${'x'.repeat(60)}${String(at).padStart(6, '0')}`,
  ],
])('paging with narrowed ranges makes etcd scan far fewer index entries, for keys %s', (_what, name) => {
  const keys = sorted(Array.from({ length: 60_000 }, (_, at) => name(at)));
  const { found, wentOver, pages } = listed(keys, 1_000);
  expect(found).toHaveLength(60_000);
  expect(pages).toBeLessThan(400);
  // A single range would take 60 pages, visiting 30,000 keys each on average.
  expect(wentOver).toBeLessThan(1_800_000 / 2);
});
