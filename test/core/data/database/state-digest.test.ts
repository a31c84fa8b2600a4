import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { checkPages } from '../../../../core/data/database/check-pages.ts';
import { revisionKey } from '../../../../core/data/database/revision.ts';
import { StateDigest } from '../../../../core/data/database/state-digest.ts';
import { readSummary } from '../../../../core/data/database/summary.ts';
import { ProtobufWriter } from '../../../bench/protobuf-writer.ts';
import { runs } from '../../../support/local/tier.ts';
import { writeSnapshot } from '../snapshot/fixtures/bbolt-writer.ts';
import { inMemory, readFixture } from '../snapshot/fixtures/fixtures.ts';

/** A write without a value is a deletion. The first write has revision 2. */
type Write = readonly [key: string, value?: string | undefined, lease?: number];

interface Options {
  /** A compaction up to `revision`, which has deleted the obsolete records up to `progress`. */
  readonly compaction?: { readonly revision: number; readonly progress: number };
  readonly maxKeys?: number;
}

async function digestOf(writes: readonly Write[], revision: number, { compaction, maxKeys }: Options = {}) {
  const records: Record<string, Buffer> = {};
  const { revision: compacted = 0, progress = 0 } = compaction ?? {};
  for (const [index, [key, value, lease]] of writes.entries()) {
    const isReplaced = writes.slice(index + 1, Math.max(0, compacted - 1)).some(([other]) => other === key);
    if (index + 2 <= Math.min(progress, compacted) && (isReplaced || value === undefined)) continue;
    const writer = new ProtobufWriter().text(1, key);
    if (value !== undefined) writer.number(3, index + 2).text(5, value);
    if (lease !== undefined) writer.number(6, lease);
    records[revisionKey(index + 2).toString('latin1') + (value === undefined ? 't' : '')] = Buffer.from(writer.take());
  }
  const meta = compaction === undefined ? {} : { scheduledCompactRev: revisionKey(compacted) };
  const digest = new StateDigest(revision, maxKeys);
  const result = await checkPages(inMemory(writeSnapshot({ key: records, meta })), undefined, digest);
  expect(result).toHaveProperty('summary');
  return digest.value;
}

test('depends neither on later writes, nor on the progress of a compaction, nor on the number of scans', async () => {
  const write = fc.tuple(fc.constantFrom(...'a b c d e f'.split(' ')), fc.constantFrom(undefined, '', 'x', 'y'));
  const history = fc.array(write, { minLength: 1, maxLength: 20, size: 'max' });
  const property = fc.asyncProperty(
    history,
    history,
    fc.nat(),
    fc.nat(22),
    fc.integer({ min: 1, max: 7 }),
    async (writes, later, seed, progress, maxKeys) => {
      const revision = writes.length + 1;
      const compaction = { revision: 2 + (seed % writes.length), progress };
      const expected = await digestOf(writes, revision);
      expect(expected).toBeDefined();
      expect(await digestOf(writes, revision, { compaction })).toBe(expected);
      expect(await digestOf([...writes, ...later], revision, { compaction, maxKeys })).toBe(expected);
    },
  );
  await fc.assert(property, { numRuns: runs(200) });
});

test.each(['etcd34', 'etcd35', 'kubernetes'] as const)(
  'is the same in one scan and in many for the snapshot %s',
  async (name) => {
    const source = inMemory(await readFixture(name));
    const { revision } = await readSummary(source);
    const [whole, inShares] = [new StateDigest(revision), new StateDigest(revision, 2)];
    for (const digest of [whole, inShares]) await checkPages(source, undefined, digest);
    expect(whole.value).toBeGreaterThan(0);
    expect(inShares.value).toBe(whole.value);
  },
);

test.each<[what: string, write: Write]>([
  ['value', ['b', '3']],
  ['key', ['c', '2']],
  ['boundary between key and value', ['2b', '']],
  ['lease', ['b', '2', 9]],
  ['kind of write', ['b']],
])('changes with another %s', async (_what, write) => {
  const first: Write = ['a', '1'];
  for (const maxKeys of [1, 9]) {
    expect(await digestOf([first, write], 3, { maxKeys })).not.toBe(await digestOf([first, ['b', '2']], 3));
  }
});

test('has no value for a revision that the database has not reached, or has begun to compact', async () => {
  const writes = ['1', '2', '3'].map((value): Write => ['a', value]);
  expect(await digestOf(writes, 5)).toBeUndefined();
  expect(await digestOf(writes, 3, { compaction: { revision: 4, progress: 2 } })).toBeUndefined();
  expect(await digestOf([], 1)).toBe(0);
});
