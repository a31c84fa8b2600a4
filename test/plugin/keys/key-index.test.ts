import { appendFileSync } from 'node:fs';
import { readdir, readFile, rename, stat, utimes, writeFile } from 'node:fs/promises';
import * as path from 'node:path';
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { Database } from '../../../core/data/bbolt/database.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { KeySortBuffer } from '../../../core/data/keyspace/key-run.ts';
import { readKey, readKeys, type KeyRecord } from '../../../core/data/keyspace/keyspace.ts';
import { readKeyUsingIndex, readKeysUsingIndex, KeyIndex, writeKeyIndex } from '../../../plugin/keys/indexed-keys.ts';
import { SeededRandom } from '../../bench/seeded-random.ts';
import { flipped, readFixture, temporaryFile } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { runs } from '../../support/local/tier.ts';

const directory = temporaryFolder();

async function gathered(records: AsyncIterable<KeyRecord>): Promise<KeyRecord[]> {
  const found: KeyRecord[] = [];
  for await (const record of records) found.push(record);
  return found;
}

/** Splits the records into runs of `each` records. */
async function* runsOf(records: readonly KeyRecord[], each: number): AsyncGenerator<KeySortBuffer> {
  const run = new KeySortBuffer(1000);
  for (let at = 0; at < records.length; at += each) {
    run.clear();
    for (const record of records.slice(at, at + each)) run.add(record);
    yield await Promise.resolve(run);
  }
}
const assertValid = () => Promise.resolve();

test('the on-disk key index finds the same keys as a sorted list', async () => {
  // Long enough for many blocks, and with keys that are prefixes of others.
  const key = fc.string({ unit: fc.constantFrom('a', 'b', '/', '\u00ff', '"'), maxLength: 12 });
  await fc.assert(
    fc.asyncProperty(
      fc.uniqueArray(key, { maxLength: 300 }),
      key,
      fc.integer({ min: 1, max: 300 }),
      fc.nat(2000),
      async (names, prefix, inRun, paddingBytes) => {
        const padding = 'x'.repeat(paddingBytes);
        const records = names.map((name, at): KeyRecord => ({
          key: `${name}${padding}`,
          createRevision: at,
          modRevision: at + 1,
          version: at % 7,
          valueBytes: at,
          sub: 0,
          ...(at % 2 === 0 ? {} : { lease: 'abc' }),
        }));
        expect(await writeKeyIndex(directory, 'one', { runs: () => runsOf(records, inRun), assertValid })).toBe(true);
        await using index = await KeyIndex.open(directory, 'one');
        if (index === undefined) throw new Error('not there');
        const there = records.filter((record) => record.version > 0).sort((a, b) => (a.key < b.key ? -1 : 1));
        expect(await gathered(index.range(prefix))).toEqual(there.filter((record) => record.key.startsWith(prefix)));
        for (const record of there.slice(0, 3)) expect(await index.get(record.key)).toEqual(record);
        expect(await index.get(`${prefix}none`)).toBeUndefined();
      },
    ),
    { numRuns: runs(60) },
  );
});

describe('reading keys through the index', () => {
  const minBytes = 1;

  test('returns the same keys as a full scan, and reuses the index the second time', async () => {
    await using file = await temporaryFile(await readFixture('etcd35'));
    await using source = await openFile(file.path, { settledMs: 0 });
    const database = await Database.open(source);
    const indexDirectory = path.join(directory, 'deep', 'down');
    const options = { database, prefixes: ['/registry/key1', '/registry/big', '/registry/key1'] };
    const scanned = await gathered(readKeys(options));
    expect(await gathered(readKeysUsingIndex({ ...options, indexDirectory, minBytes }))).toEqual(scanned);
    const [name = ''] = await readdir(indexDirectory);
    const written = await stat(path.join(indexDirectory, name));
    expect(written.mode & 0o777).toBe(0o600);
    expect((await stat(indexDirectory)).mode & 0o777).toBe(0o700);
    expect(await readFile(path.join(indexDirectory, name), 'utf8')).not.toContain('value 43');
    expect(await gathered(readKeysUsingIndex({ ...options, indexDirectory, minBytes }))).toEqual(scanned);
    expect((await stat(path.join(indexDirectory, name))).mtimeMs).toBe(written.mtimeMs);
    for (const keys of [['/registry/key7'], ['/registry/key4'], ['/registry/a', '/registry/b']]) {
      expect(await readKeyUsingIndex({ database, keys, indexDirectory, minBytes })).toEqual(
        await readKey({ database, keys }),
      );
    }
    // The index doesn't cover older revisions.
    expect(await gathered(readKeysUsingIndex({ ...options, revision: 50, indexDirectory, minBytes }))).toEqual(
      await gathered(readKeys({ ...options, revision: 50 })),
    );
  });

  test('detects that the snapshot file was rewritten, even with the same size and mtime', async () => {
    await using file = await temporaryFile(await readFixture('etcd35'));
    const identityNow = async () => {
      await using source = await openFile(file.path, { settledMs: 0 });
      return source.identity;
    };
    const before = await identityNow();
    // Same size and same mtime.
    const { atime, mtime } = await stat(file.path);
    await writeFile(file.path, await readFixture('etcd35'));
    await utimes(file.path, atime, mtime);
    expect(await identityNow()).not.toBe(before);
  });

  test('falls back to a full scan if the index cannot be written', async () => {
    await using file = await temporaryFile(await readFixture('etcd35'));
    await using source = await openFile(file.path, { settledMs: 0 });
    const database = await Database.open(source);
    const options = { database, prefixes: ['/registry/'] };
    // The directory's parent is a file.
    const found = await gathered(
      readKeysUsingIndex({ ...options, indexDirectory: path.join(file.path, 'x'), minBytes }),
    );
    expect(found).toEqual(await gathered(readKeys(options)));
  });

  /** Creates a snapshot whose index has many small runs, and returns it with its expected keys. */
  async function indexed(name: string) {
    const file = await temporaryFile(await readFixture('kubernetes'));
    const source = await openFile(file.path, { settledMs: 0 });
    const options = {
      database: await Database.open(source),
      prefixes: ['/registry/'],
      indexDirectory: path.join(directory, name),
      minBytes,
      runBytes: 500,
    };
    const scanned = await gathered(readKeys(options));
    expect(await gathered(readKeysUsingIndex(options))).toEqual(scanned);
    const [index = ''] = await readdir(options.indexDirectory);
    const indexPath = path.join(options.indexDirectory, index);
    const whole = await readFile(indexPath);
    expect(
      whole.toString('latin1').split('[["/').length + whole.toString('latin1').split('],[[').length,
    ).toBeGreaterThan(5);
    const dispose = async () => {
      await source[Symbol.asyncDispose]();
      await file[Symbol.asyncDispose]();
    };
    return { options, scanned, indexPath, whole, [Symbol.asyncDispose]: dispose };
  }

  test('returns the right keys after any bit flip in the index, and rebuilds the index', async () => {
    await using made = await indexed('flipped');
    const { options, scanned, indexPath, whole } = made;
    const key = scanned[scanned.length >> 1]?.key ?? '';
    const expected = await readKey({ ...options, keys: [key] });
    await fc.assert(
      fc.asyncProperty(fc.nat(whole.length * 8 - 1), async (bit) => {
        await writeFile(indexPath, flipped(whole, bit >>> 3, bit & 7));
        expect(await readKeyUsingIndex({ ...options, keys: [key] })).toEqual(expected);
        expect(await gathered(readKeysUsingIndex(options))).toEqual(scanned);
        expect(await gathered(readKeysUsingIndex(options))).toEqual(scanned);
        expect((await readFile(indexPath)).equals(whole)).toBe(true);
      }),
      { numRuns: runs(60) },
    );
  }, 60_000);

  test.each<[what: string, change: (whole: Buffer) => Buffer]>([
    ['is empty', () => Buffer.alloc(0)],
    ['has only its last 8 bytes', (whole) => whole.subarray(-8)],
    ['lacks its last byte', (whole) => whole.subarray(0, -1)],
    ['is truncated halfway', (whole) => whole.subarray(0, whole.length >> 1)],
    ['lacks its first byte', (whole) => whole.subarray(1)],
    ['has an extra byte at the start', (whole) => Buffer.concat([Buffer.from('x'), whole])],
    ['is all zeros, as after a power failure', (whole) => Buffer.alloc(whole.length)],
    ['has a range of zeros in the middle', (whole) => Buffer.from(whole).fill(0, 1000, 1600)],
    ['has its first blocks in the wrong order', (whole) => swapped(whole)],
    [
      'has an unknown format version',
      (whole) => Buffer.from(whole.toString('latin1').replace('keys 3', 'keys 9'), 'latin1'),
    ],
    [
      'has the previous format',
      () => Buffer.from('{"format":"kubectl-etcd keys 1","identity":"1-2"}\n["/registry/a",1,1,0,1,1,null]\n'),
    ],
    ['is random bytes', (whole) => new SeededRandom('noise').bytes(whole.length)],
  ])('returns the right keys if the index file %s', async (what, change) => {
    await using made = await indexed(what);
    const { options, scanned, indexPath, whole } = made;
    expect(change(whole).equals(whole)).toBe(false);
    for (const ask of [
      async () => expect(await gathered(readKeysUsingIndex(options))).toEqual(scanned),
      async () => expect(await readKeyUsingIndex({ ...options, keys: [scanned[3]?.key ?? ''] })).toEqual(scanned[3]),
    ]) {
      await writeFile(indexPath, change(whole));
      await ask();
    }
  });

  test('ignores the index of another snapshot file', async () => {
    await using made = await indexed('another');
    const { options, scanned, indexPath } = made;
    const none = { runs: () => runsOf([], 1), assertValid };
    await writeKeyIndex(path.dirname(indexPath), 'another', none);
    const [other = ''] = (await readdir(path.dirname(indexPath))).filter((name) => name !== path.basename(indexPath));
    // Simulate a file name collision.
    await rename(path.join(path.dirname(indexPath), other), indexPath);
    expect(await gathered(readKeysUsingIndex(options))).toEqual(scanned);
  });

  test('fails and saves no index if the snapshot changes during the scan', async () => {
    await using file = await temporaryFile(await readFixture('etcd35'));
    await using source = await openFile(file.path, { settledMs: 0 });
    const options = { database: await Database.open(source), prefixes: [''], minBytes };
    const indexDirectory = path.join(directory, 'changing');
    const asked = readKeysUsingIndex({
      ...options,
      indexDirectory,
      onProgress: () => appendFileSync(file.path, 'more'),
    });
    await expect(gathered(asked)).rejects.toMatchObject({ reason: 'snapshot-changed' });
    expect(await readdir(indexDirectory)).toEqual([]);
  });

  test("doesn't index a snapshot that was just written, since its timestamp might not reveal the next change", async () => {
    await using file = await temporaryFile(await readFixture('etcd35'));
    await using young = await openFile(file.path);
    expect(young.identity).toBeUndefined();
    await using settled = await openFile(file.path, { settledMs: 0 });
    expect(settled.identity).toBeDefined();
  });

  test('keeps at most eight indexes and removes abandoned part files', async () => {
    const kept = path.join(directory, 'kept');
    const none = { runs: () => runsOf([], 1), assertValid };
    await writeKeyIndex(kept, '0', none);
    const parts = ['abandoned.part', 'of-somebody-else.part'].map((name) => path.join(kept, name));
    for (const part of parts) await writeFile(part, '');
    await utimes(parts[0] ?? '', 1, 1);
    for (let at = 1; at < 12; at++) await writeKeyIndex(kept, String(at), none);
    expect(await readdir(kept)).toHaveLength(9);
    expect(await readdir(kept)).toContain('of-somebody-else.part');
    await using last = await KeyIndex.open(kept, '11');
    expect(last).toBeDefined();
  });
});

/** Swaps two ranges of equal length. */
function swapped(whole: Buffer): Buffer {
  const changed = Buffer.from(whole);
  whole.copy(changed, 0, 500, 1000);
  whole.copy(changed, 500, 0, 500);
  return changed;
}
