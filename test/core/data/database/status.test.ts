import { createHash } from 'node:crypto';
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { crc32c, Crc32cHasher } from '../../../../core/base/encoding/crc32c.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { Database } from '../../../../core/data/bbolt/database.ts';
import { readStatus } from '../../../../core/data/database/status.ts';
import { verifySnapshot } from '../../../../core/data/snapshot/verify.ts';
import { repeats } from '../../../support/local/tier.ts';
import { flipped, inMemory, readFixture, resealed, structuresOf, withFreelist } from '../snapshot/fixtures/fixtures.ts';

// Output of Debian 13's `etcdutl snapshot status -w json` for the same files.
test.each([
  ['etcd34', { hash: 2_642_810_810, revision: 67, totalKey: 65, totalSize: 69_632 }],
  ['etcd35', { hash: 3_301_270_241, revision: 67, totalKey: 67, totalSize: 65_536 }],
] as const)(
  'reports the same hash, revision, key count and size as etcdutl for the snapshot %s',
  async (name, etcdutl) => {
    const { hash, totalEntries, summary } = await readStatus(inMemory(await readFixture(name)));
    expect({ hash, revision: summary.revision, totalKey: totalEntries, totalSize: summary.databaseBytes }).toEqual(
      etcdutl,
    );
  },
);

test('CRC-32C gives the standard check value for "123456789"', () => {
  expect(crc32c(Buffer.from('123456789'))).toBe(0xe306_9283);
});

test('CRC-32C continues from the checksum of the preceding bytes', () => {
  fc.assert(
    fc.property(fc.uint8Array(), fc.uint8Array(), (first, second) => {
      expect(crc32c(second, crc32c(first))).toBe(crc32c(Buffer.concat([first, second])));
    }),
  );
});

test('the hasher for large inputs agrees with plain CRC-32C after every piece', () => {
  const noise = createHash('shake128', { outputLength: 1_000_000 }).digest();
  // The hasher's window is full after 482,084 bytes.
  const examples: [number[]][] = [[[0, 1]], [[482_083, 1, 1]], [[noise.length]]];
  fc.assert(
    fc.property(fc.array(fc.nat(noise.length), { maxLength: 4 }), (lengths) => {
      const hasher = new Crc32cHasher();
      let expected = 0;
      for (const length of lengths) {
        const piece = noise.subarray(noise.length - length);
        hasher.update(piece);
        expected = crc32c(piece, expected);
        expect(hasher.digest()).toBe(expected);
      }
    }),
    { examples, numRuns: 20 },
  );
});

/** The nightly job picks other bits. */
const flips = repeats({ usual: 30, all: 300, nightly: 10_000 });
const timeoutMs = 600_000;

const snapshots: [name: string, make: () => Promise<Buffer>][] = [
  ['etcd 3.4', () => readFixture('etcd34')],
  ['etcd 3.5', () => readFixture('etcd35')],
  ['etcd 3.5 with a freelist on disk', async () => await withFreelist(await readFixture('etcd35'))],
];

describe.each(snapshots)('a bit flipped in a snapshot of %s', (_name, make) => {
  test('(control case) the unmodified snapshot passes verification', async () => {
    expect(await verifySnapshot({ source: inMemory(await make()) })).toMatchObject({ sound: true, trailer: 'matches' });
  });

  test(
    'is detected at any position',
    async () => {
      const snapshot = await make();
      await fc.assert(
        fc.asyncProperty(fc.nat(snapshot.length * 8 - 1), async (bit) => {
          const verdict = await verifySnapshot({ source: inMemory(flipped(snapshot, bit >>> 3, bit & 7)) });
          expect(verdict.sound).toBe(false);
        }),
        { numRuns: flips },
      );
    },
    timeoutMs,
  );

  test(
    "is reported with its page and offset if it hits a page's structure, even when the checksum is valid",
    async () => {
      const snapshot = await make();
      const structures = await structuresOf(snapshot);
      const places = structures.flatMap(({ page, offset, lengthBytes }) =>
        Array.from({ length: lengthBytes }, (_, at) => ({ page, offset: offset + at })),
      );
      await fc.assert(
        fc.asyncProperty(fc.constantFrom(...places), fc.nat(7), async (place, bit) => {
          const verdict = await verifySnapshot({ source: inMemory(resealed(flipped(snapshot, place.offset, bit))) });
          const named = verdict.problems.filter(({ page, offset }) => page === place.page && offset !== undefined);
          if (named.length === 0) {
            throw new Error(`nothing names page ${place.page}: ${JSON.stringify(verdict.problems)}`);
          }
        }),
        { numRuns: flips },
      );
    },
    timeoutMs,
  );

  test(
    'never makes a reader crash or loop, even with a valid checksum',
    async () => {
      const snapshot = await make();
      await fc.assert(
        fc.asyncProperty(fc.nat((snapshot.length - 32) * 8 - 1), async (bit) => {
          const source = inMemory(resealed(flipped(snapshot, bit >>> 3, bit & 7)));
          const verdict = await verifySnapshot({ source });
          try {
            await readStatus(source);
          } catch (error) {
            expect(error).toBeInstanceOf(Failure);
            expect(verdict.sound).toBe(false);
          }
        }),
        { numRuns: flips },
      );
    },
    timeoutMs,
  );
});

test('reports a bbolt freelist whose count is one too low, and the page that leaks as a result', async () => {
  const snapshot = await withFreelist(await readFixture('etcd35'));
  const { meta } = await Database.open(inMemory(snapshot));
  const page = meta.freelist ?? 0;
  const fewer = Buffer.from(snapshot);
  const countAt = page * meta.pageBytes + 10;
  fewer.writeUInt16LE(snapshot.readUInt16LE(countAt) - 1, countAt);
  const { problems } = await verifySnapshot({ source: inMemory(resealed(fewer)) });
  expect(problems[0]).toMatchObject({ page, offset: countAt });
  expect(problems[1]?.text).toMatch(/neither in use nor in the freelist/);
});
