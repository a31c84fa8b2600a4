import { readdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { encodeMetaPage } from '../../../../core/data/bbolt/meta.ts';
import { tarHeaderOf, writeTar } from '../../../../core/base/files/archive/write-tar.ts';
import { compressAndEncrypt, observeChunks } from '../../../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../../../core/backups/seal/unseal.ts';
import { databasesIn, extractThirdPartySnapshot } from '../../../../core/backups/unpack/read-foreign.ts';
import { reasonOf } from '../../../support/local/failures.ts';
import { inPieces, readAll } from '../../../support/local/pieces.ts';
import { zipOf } from '../../base/files/archive/zip-of.ts';
import { readFixture } from '../../data/snapshot/fixtures/fixtures.ts';

let database: Buffer;
let identity: string;
let encryptTo: string[];
beforeAll(async () => {
  database = await readFixture('etcd35');
  identity = await generateX25519Identity();
  encryptTo = [await identityToRecipient(identity)];
});

async function tar(files: Readonly<Record<string, Buffer | string>>): Promise<Buffer> {
  async function* each() {
    for (const [path, text] of Object.entries(files)) {
      await Promise.resolve();
      yield { path, mode: 0o644, bytes: Buffer.from(text) };
    }
  }
  return await readAll(writeTar(each(), { modifiedAt: new Date(0) }));
}

async function reading(stored: Buffer, { entry, pieceBytes = 10_000 }: { entry?: string; pieceBytes?: number } = {}) {
  const foreign = extractThirdPartySnapshot(inPieces(stored, pieceBytes), { identities: [identity], entry });
  const bytes = await readAll(foreign.bytes);
  return { whole: bytes.equals(database), bytes: bytes.length, ...foreign.location() };
}

const others = { 'README.md': 'backups', 'pki/ca.crt': 'x'.repeat(3000) };

describe('snapshots from other tools', () => {
  test.each<[string, () => Promise<Buffer>, readonly string[], string | undefined]>([
    ['.db', () => Promise.resolve(database), [], undefined],
    ['.db.gz', () => Promise.resolve(gzipSync(database)), ['gzip'], undefined],
    ['.db.zst', () => Promise.resolve(zstdCompressSync(database)), ['zstd'], undefined],
    ['.tar', () => tar({ ...others, 'snapshot.db': database }), ['tar'], 'snapshot.db'],
    [
      '.tar.gz',
      async () => gzipSync(await tar({ 'a/b/etcd-backup': database, ...others })),
      ['gzip', 'tar'],
      'a/b/etcd-backup',
    ],
    ['.zip, as k3s writes it', () => Promise.resolve(zipOf({ 'on-demand-1': database })), ['zip'], 'on-demand-1'],
    [
      '.zip with 64-bit sizes (ZIP64)',
      () => Promise.resolve(zipOf({ ...others, 'x.db': database }, { isLarge: true })),
      ['zip'],
      'x.db',
    ],
    ['.db.gz inside a .tar', () => tar({ 'x.db.gz': gzipSync(database) }), ['tar', 'gzip'], 'x.db.gz'],
    [
      '.tar.zst.age',
      async () =>
        readAll(
          compressAndEncrypt(inPieces(await tar({ 'x.db': database }), 999), { compress: 'zstd', encryptTo }).bytes,
        ),
      ['age', 'zstd', 'tar'],
      'x.db',
    ],
  ])('reads a snapshot stored as %s', async (_, make, layers, entry) => {
    const stored = await make();
    for (const pieceBytes of [511, 10_000, stored.length]) {
      expect(await reading(stored, { pieceBytes })).toEqual({ whole: true, bytes: database.length, layers, entry });
    }
  });

  test('lists the databases if an archive contains several, and lets the caller choose one', async () => {
    const stored = gzipSync(await tar({ 'monday.db': database, 'tuesday.db': database }));
    await expect(reading(stored)).rejects.toMatchObject({ reason: 'import-ambiguous', why: 'monday.db, tuesday.db' });
    expect(await reading(stored, { entry: 'tuesday.db' })).toMatchObject({ whole: true, entry: 'tuesday.db' });
    expect(await reasonOf(reading(stored, { entry: 'friday.db' }))).toBe('import-nothing-found');
  });

  test('rejects a tar archive that has no database, is truncated or is damaged', async () => {
    expect(await reasonOf(reading(await tar(others)))).toBe('import-nothing-found');
    const stored = await tar({ 'x.db': database });
    expect(await reasonOf(reading(stored.subarray(0, stored.length / 2)))).toBe('archive-damaged');
    const damaged = Buffer.from(await tar({ 'README.md': 'x', 'x.db': database }));
    damaged[1024 + 3] = 0x7f;
    expect(await reasonOf(reading(damaged))).toBe('archive-damaged');
  });

  test('rejects a zip archive that is damaged, truncated, too large or has no database', async () => {
    const zip = zipOf({ 'x.db': database });
    const altered = Buffer.from(zip);
    altered.writeUInt8(altered.readUInt8(1000) ^ 1, 1000);
    for (const wrong of [altered, zip.subarray(0, -30), zip.subarray(0, 1000)]) {
      expect(await reasonOf(reading(wrong))).toBe('archive-damaged');
    }
    expect(await reasonOf(reading(zipOf(others)))).toBe('import-nothing-found');
    const bomb = zipOf({ 'x.db': Buffer.concat([database, Buffer.alloc(40_000_000)]) });
    expect(await reasonOf(reading(bomb))).toBe('import-too-large');
    expect(readdirSync(tmpdir()).filter((name) => name.startsWith('kubectl-etcd-zip-'))).toEqual([]);
  });

  test('says that a zip archive is protected by a password', async () => {
    const zip = zipOf({ 'x.db': database });
    // Bit 0 of the flags in the central directory means "encrypted".
    const flagsAt = zip.lastIndexOf('PK\x01\x02') + 8;
    zip.writeUInt8(zip.readUInt8(flagsAt) | 1, flagsAt);
    await expect(reading(zip)).rejects.toMatchObject({ what: 'the archive is protected by a password' });
  });

  /** Endless zeros after `start`, so that only a refusal ends the test. */
  async function* bombAfter(start: Buffer) {
    yield zstdCompressSync(start);
    const zeros = zstdCompressSync(Buffer.alloc(4 * 1024 ** 2));
    for (;;) yield await Promise.resolve(zeros);
  }
  const drain = async (bytes: AsyncIterable<Buffer>) => {
    for await (const chunk of bytes) expect(chunk.length).toBeGreaterThan(0);
  };
  const inTar = (start: Buffer) =>
    Buffer.concat([tarHeaderOf({ path: 'x.db', mode: 0o600, sizeBytes: 2 ** 32, modifiedAt: new Date(0) }), start]);

  test.each<[string, () => Buffer, string]>([
    ['nothing', () => Buffer.alloc(1), 'not-a-database'],
    ['a first page', () => database.subarray(0, 4096), 'import-too-large'],
    ['a whole snapshot', () => database, 'import-too-large'],
    ['a snapshot in a tar', () => inTar(database), 'import-too-large'],
  ])('refuses endless zeros after %s', async (_, start, reason) => {
    expect(await reasonOf(drain(extractThirdPartySnapshot(bombAfter(start()), { identities: [] }).bytes))).toBe(reason);
  });

  test("the agents' search and drills stop at the declared size too", async () => {
    const search = async () => {
      const options = { identities: [], onOtherFile: () => undefined };
      for await (const { bytes } of databasesIn(bombAfter(inTar(database)), options)) await drain(bytes);
    };
    expect(await reasonOf(search())).toBe('import-too-large');
    const { bytes } = decryptAndDecompress(bombAfter(database), { identities: [] });
    expect(await reasonOf(drain(bytes))).toBe('import-too-large');
  });

  test("accepts a member's own file with the room that bbolt reserves, and one whose first page is lost", async () => {
    const grown = Buffer.concat([database.subarray(0, -32), Buffer.alloc(16 * 1024 ** 2)]);
    expect(await reading(zstdCompressSync(grown))).toMatchObject({ bytes: grown.length });
    expect(await reading(zstdCompressSync(grown.fill(0, 0, 4096)))).toMatchObject({ bytes: grown.length });
    expect(await reading(await tar({ 'snap/db': Buffer.alloc(100_000) }))).toMatchObject({ bytes: 100_000 });
  });

  test.each<[string, () => Buffer, number]>([
    [
      'its declared size',
      () => encodeMetaPage({ page: 0, pageBytes: 4096, root: 3, freelist: 2, pageCount: 2 ** 20 }),
      0,
    ],
    ['half of the room, if it declares no size', () => Buffer.alloc(1), 4_000_000],
  ])('stops a database at %s', async (_, start, minBytes) => {
    const requireRoom = (neededBytes: number) => {
      if (neededBytes > 10_000_000) throw new Error('no room');
    };
    const options = { identities: [], acceptsAnyContent: true, requireRoom };
    let sizeBytes = 0;
    const { bytes } = extractThirdPartySnapshot(bombAfter(start()), options);
    await expect(drain(observeChunks(bytes, ({ length }) => (sizeBytes += length)))).rejects.toThrow('no room');
    expect(sizeBytes).toBeGreaterThan(minBytes);
    expect(sizeBytes).toBeLessThanOrEqual(minBytes + 1_000_000);
  });

  test("closes the source if the reader stops early, and passes on the source's error", async () => {
    const stored = await tar({ 'x.db': database, 'y.txt': 'x' });
    let left = false;
    async function* watched() {
      try {
        yield* inPieces(stored, 1000);
      } finally {
        left = true;
      }
    }
    for await (const piece of extractThirdPartySnapshot(watched(), { identities: [] }).bytes) {
      if (piece.length > 0) break;
    }
    expect(left).toBe(true);
    async function* failing() {
      yield* inPieces(stored.subarray(0, 9000), 1000);
      throw new Error('the disk is gone');
    }
    expect(await reasonOf(readAll(extractThirdPartySnapshot(failing(), { identities: [] }).bytes))).toBe(
      'not a Failure: Error: the disk is gone',
    );
  });
});
