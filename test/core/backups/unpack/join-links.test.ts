import { readdir } from 'node:fs/promises';
import { beforeEach, expect, test } from '@jest/globals';
import { Database } from '../../../../core/data/bbolt/database.ts';
import { revisionKey } from '../../../../core/data/database/revision.ts';
import { readKeys } from '../../../../core/data/keyspace/keyspace.ts';
import { compressAndEncrypt } from '../../../../core/backups/seal/seal.ts';
import { createIncrementalBackupStream } from '../../../../core/data/snapshot/increment/increment.ts';
import type { SnapshotManifest, NamedBackup } from '../../../../core/data/snapshot/manifest.ts';
import { mergeBackupChain } from '../../../../core/backups/unpack/join-links.ts';
import { ProtobufWriter } from '../../../bench/protobuf-writer.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { writeSnapshot } from '../../data/snapshot/fixtures/bbolt-writer.ts';
import { flipped, inMemory } from '../../data/snapshot/fixtures/fixtures.ts';

let folder: string;
beforeEach(() => void (folder = temporaryFolder()));

/**
 * Builds a database from writes by revision: `a=1` puts, `a` deletes.
 * @param compacted the compaction revision; the caller omits the compacted writes.
 */
function databaseOf(writes: Readonly<Record<number, string>>, compacted = 0): Buffer {
  const key = Object.entries(writes).map(([revision, write]) => {
    const [name = '', value] = write.split('=');
    const at = revisionKey(Number(revision)).toString('latin1');
    const record = new ProtobufWriter().text(1, name);
    if (value === undefined) return [`${at}t`, record.take()];
    return [at, record.number(2, 1).number(3, Number(revision)).number(4, 1).text(5, value).take()];
  });
  const meta = compacted === 0 ? {} : { finishedCompactRev: revisionKey(compacted) };
  return writeSnapshot({ key: Object.fromEntries(key) as Record<string, Buffer>, meta });
}

interface Stored extends NamedBackup {
  readonly bytes: Buffer;
}

async function stored(name: string, plain: AsyncIterable<Buffer>): Promise<Stored> {
  const sealed = compressAndEncrypt(plain, { compress: 'zstd', encryptTo: [] });
  const pieces = [];
  for await (const piece of sealed.bytes) pieces.push(Buffer.from(piece));
  const { sha256, sizeBytes } = sealed.end().plain;
  return { name, bytes: Buffer.concat(pieces), manifest: { sha256, sizeBytes } as SnapshotManifest };
}

async function* once(bytes: Buffer) {
  yield await Promise.resolve(bytes);
}

const whole = (writes: Readonly<Record<number, string>>) => stored('full', once(databaseOf(writes)));
const since = async (revision: number, database: Buffer) =>
  stored('increment', (await createIncrementalBackupStream(await Database.open(inMemory(database)), revision)).bytes);

async function joined(...links: Stored[]): Promise<string[]> {
  const read = ({ bytes }: Stored) => once(bytes);
  const { signal } = new AbortController();
  const pieces = [];
  for await (const piece of mergeBackupChain(links, {
    read,
    folder,
    signal,
    identities: [],
    onFetched: () => undefined,
  })) {
    pieces.push(Buffer.from(piece));
  }
  const database = await Database.open(inMemory(Buffer.concat(pieces)));
  const found = [];
  for await (const { key, modRevision } of readKeys({ database, prefixes: [''] })) found.push(`${key}@${modRevision}`);
  return found;
}

test('joining an increment to a full snapshot applies changed, added and deleted keys, even after a compaction', async () => {
  const first = await whole({ 2: 'a=1', 3: 'b=1', 4: 'c=1' });
  const live = databaseOf({ 3: 'b=1', 5: 'a=2', 6: 'c', 7: 'd=1' }, 4);
  expect(await joined(first, await since(4, live))).toEqual(['a@5', 'b@3', 'd@7']);
  expect(await readdir(folder)).toEqual([]);
});

test('joins an increment that overlaps the full snapshot', async () => {
  const live = { 2: 'a=1', 3: 'b=1', 4: 'a=2', 5: 'b=2' };
  expect(await joined(await whole({ 2: 'a=1', 3: 'b=1', 4: 'a=2' }), await since(2, databaseOf(live)))).toEqual([
    'a@4',
    'b@5',
  ]);
});

test('rejects an increment that was altered after it was saved, and names the file', async () => {
  const increment = await since(2, databaseOf({ 2: 'a=1', 3: 'b=1' }));
  const { manifest } = await since(2, databaseOf({ 2: 'a=1', 3: 'b=2' }));
  const first = await whole({ 2: 'a=1' });
  await expect(joined(first, { ...increment, manifest })).rejects.toMatchObject({
    reason: 'snapshot-altered',
    what: 'increment has changed since it was saved under that name',
  });
  await expect(joined(first, { ...increment, bytes: flipped(increment.bytes, 200) })).rejects.toThrow();
  expect(await readdir(folder)).toEqual([]);
});

test("rejects an increment whose writes differ from the full snapshot's at the same revisions", async () => {
  const live = databaseOf({ 2: 'a=1', 3: 'x=1', 4: 'y=1', 5: 'z=1' });
  await expect(joined(await whole({ 2: 'a=1', 3: 'b=1', 4: 'c=1' }), await since(2, live))).rejects.toMatchObject({
    reason: 'increment-of-another-history',
  });
});

test("rejects an increment whose writes differ from the previous increment's at the same revisions", async () => {
  const earlier = [await whole({ 2: 'a=1' }), await since(2, databaseOf({ 2: 'a=1', 3: 'b=1', 4: 'c=1' }))];
  const lastWith = (write: string) => since(2, databaseOf({ 2: 'a=1', 3: 'b=1', 4: write, 5: 'd=1' }));
  expect(await joined(...earlier, await lastWith('c=1'))).toEqual(['a@2', 'b@3', 'c@4', 'd@5']);
  await expect(joined(...earlier, await lastWith('x=1'))).rejects.toMatchObject({
    reason: 'increment-of-another-history',
  });
});
