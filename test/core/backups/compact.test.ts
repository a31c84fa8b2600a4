import { readFile } from 'node:fs/promises';
import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { SnapshotCompactor } from '../../../core/backups/compact.ts';
import { examineSnapshot } from '../../../core/backups/examine.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { revisionKey } from '../../../core/data/database/revision.ts';
import { writeFields } from '../../../core/base/encoding/protobuf.ts';
import { verifySnapshot } from '../../../core/data/snapshot/verify.ts';
import { writeSnapshot } from '../data/snapshot/fixtures/bbolt-writer.ts';
import { flipped, inMemory, readFixture, temporaryFile } from '../data/snapshot/fixtures/fixtures.ts';

const { signal } = new AbortController();

async function compact(bytes: Buffer, { compactor = new SnapshotCompactor(), source = inMemory(bytes) } = {}) {
  const original = await examineSnapshot({
    source: inMemory(bytes),
    title: 'original.db',
    onRevision: (revision) => compactor.add(revision),
    signal,
  });
  await using neighbor = await temporaryFile(Buffer.alloc(0));
  const file = `${neighbor.path}.copy`;
  const facts = await compactor.writeCopy({ source, original, file, signal });
  return { facts, copy: await readFile(file) };
}

async function readRecords(bytes: Buffer, isWanted: (bucket: string) => boolean): Promise<string[]> {
  const records: string[] = [];
  for await (const bucket of (await openDatabase(inMemory(bytes))).buckets()) {
    for await (const { page } of isWanted(bucket.name) ? bucket.leaves() : []) {
      for (let index = 0; index < page.count; index++) {
        records.push(`${bucket.name} ${page.key(index).toString('hex')} ${page.value(index).toString('hex')}`);
      }
    }
  }
  return records;
}
const readRevisions = (bytes: Buffer) => readRecords(bytes, (bucket) => bucket === 'key');

/** A null value is a deletion. */
type Write = readonly [key: string, value: string | null];

function snapshotOf(writes: readonly Write[]): Buffer {
  const states = new Map<string, { created: number; version: number }>();
  const records = writes.map(([key, value], index): [string, Buffer] => {
    const revision = index + 2;
    const name = revisionKey(revision).toString('latin1');
    if (value === null) {
      states.delete(key);
      return [`${name}t`, writeFields([1, Buffer.from(key)])];
    }
    const { created, version } = states.get(key) ?? { created: revision, version: 1 };
    states.set(key, { created, version: version + 1 });
    return [
      name,
      writeFields([1, Buffer.from(key)], [2, created], [3, revision], [4, version], [5, Buffer.from(value)]),
    ];
  });
  return writeSnapshot({ key: Object.fromEntries(records), meta: { consistent_index: Buffer.alloc(8) } });
}

const histories = fc.array(fc.tuple(fc.constantFrom('a', 'b', 'c', 'd'), fc.constantFrom('x', 'y', null)), {
  minLength: 1,
  maxLength: 60,
  size: 'max',
});

test('keeps exactly the live records and the last revision', async () => {
  const property = fc.asyncProperty(histories, async (writes) => {
    const original = snapshotOf(writes);
    const isLive = writes.map(
      ([key, value], index) => value !== null && index === writes.findLastIndex(([other]) => other === key),
    );
    const expected = (await readRevisions(original)).filter(
      (_, index) => isLive[index] === true || index === writes.length - 1,
    );
    expect(await readRevisions((await compact(original)).copy)).toEqual(expected);
  });
  await fc.assert(property, { numRuns: 40 });
});

test('keeps the history and the deletions of keys that it has no memory for', async () => {
  const original = snapshotOf([
    ['a', '1'],
    ['b', '1'],
    ['b', null],
    ['a', '2'],
  ]);
  const { copy } = await compact(original, { compactor: new SnapshotCompactor(1) });
  expect(await readRevisions(copy)).toEqual((await readRevisions(original)).slice(1));
});

test.each(['etcd34', 'etcd35', 'kubernetes'] as const)(
  'the copy of %s is sound and has all other buckets',
  async (name) => {
    const original = await readFixture(name);
    const { facts, copy } = await compact(original);
    expect(await verifySnapshot({ source: inMemory(copy) })).toMatchObject({
      sound: true,
      trailer: 'matches',
      sizeBytes: facts.sizeBytes,
      sha256: facts.sha256,
    });
    const isOther = (bucket: string) => bucket !== 'key';
    expect(await readRecords(copy, isOther)).toEqual(await readRecords(original, isOther));
  },
);

test('fails if a value reads differently than when it was checked', async () => {
  const original = snapshotOf([['a', 'precious']]);
  const source = inMemory(flipped(original, original.indexOf('precious')));
  await expect(compact(original, { source })).rejects.toThrow("the copy's data differs");
});
