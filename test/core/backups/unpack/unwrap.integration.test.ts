/** Tests reading files written by the real xz and bzip2 programs. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { writeTar } from '../../../../core/base/files/archive/write-tar.ts';
import { extractThirdPartySnapshot } from '../../../../core/backups/unpack/read-foreign.ts';
import { autoDecryptAndDecompress } from '../../../../core/backups/unpack/unwrap.ts';
import { installPackages } from '../../../lab/packages.ts';
import { recut } from '../../../support/local/pieces.ts';
import { flipped, readFixture } from '../../data/snapshot/fixtures/fixtures.ts';

beforeAll(() => installPackages(['xz-utils', 'bzip2']), 300_000);

const plain = Buffer.concat([randomBytes(150_000), Buffer.alloc(300_000), Buffer.from('YZ'.repeat(100))]);
const packed = (program: string, input: Buffer, ...flags: string[]) => execFileSync(program, flags, { input });

const inPieces = (bytes: Buffer, sizeBytes = 10_000) => Readable.from(recut(bytes, [sizeBytes]));

const read = (stored: Buffer, pieceBytes?: number) =>
  buffer(autoDecryptAndDecompress(inPieces(stored, pieceBytes), { identities: [] }).bytes);

test.each([
  ['xz', '-9'],
  ['xz', '--check=crc32'],
  ['xz', '--check=none'],
  ['xz', '--block-size=100000'],
  ['bzip2', '-1'],
  ['bzip2', '-9'],
])('reads the output of %s %s', async (program, flag) => {
  expect((await read(packed(program, plain, flag))).equals(plain)).toBe(true);
});

describe.each(['xz', 'bzip2'])('decompressing %s', (program) => {
  test.each([1, 10_000])('reads every stream of a concatenated file, in pieces of %d bytes', async (pieceBytes) => {
    const padding = Buffer.alloc(program === 'xz' ? 8 : 0);
    const streams = ['one', '', 'two'].flatMap((text) => [packed(program, Buffer.from(text)), padding]);
    expect(String(await read(Buffer.concat(streams), pieceBytes))).toBe('onetwo');
  });

  test.each<[string, (stored: Buffer) => Buffer]>([
    ['that is truncated halfway', (stored) => stored.subarray(0, stored.length / 2)],
    ['without its last byte', (stored) => stored.subarray(0, -1)],
    ['with a flipped bit', (stored) => flipped(stored, 70_000)],
    ['with trailing garbage', (stored) => Buffer.concat([stored, Buffer.from('something else entirely')])],
  ])('rejects a file %s', async (_what, damage) => {
    await expect(read(damage(packed(program, plain, '-1')))).rejects.toMatchObject({ reason: 'seal-damaged' });
  });

  test('passes on an error from its source', async () => {
    async function* failing(): AsyncGenerator<Buffer> {
      yield* inPieces(packed(program, plain, '-1').subarray(0, 50_000));
      throw new Error('the disk is gone');
    }
    await expect(buffer(autoDecryptAndDecompress(failing(), { identities: [] }).bytes)).rejects.toThrow(
      /^the disk is gone$/,
    );
  });

  test('skips other compressed files in a compressed archive', async () => {
    const database = await readFixture('etcd35');
    const files = Object.entries({ 'a.log': packed(program, plain), db: database, 'z.log': packed('xz', plain) });
    const entries = Readable.from(files.map(([path, bytes]) => ({ path, bytes, mode: 0o600 })));
    const archive = packed(program, await buffer(writeTar(entries, { modifiedAt: new Date(0) })), '-1');
    expect(
      (await buffer(extractThirdPartySnapshot(inPieces(archive), { identities: [] }).bytes)).equals(database),
    ).toBe(true);
  });

  test('decodes only as much as is read', async () => {
    // 8 GB in all: decoding ahead would run out of memory or time.
    const stored = Buffer.concat(Array<Buffer>(2_000).fill(packed(program, Buffer.alloc(4_000_000), '-1')));
    const pieces = autoDecryptAndDecompress(inPieces(stored), { identities: [] }).bytes[Symbol.asyncIterator]();
    const before = process.memoryUsage().arrayBuffers;
    expect((await pieces.next()).done).toBe(false);
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(100 * 1024 ** 2);
    await pieces.return?.();
  });
});

test('suggests a workaround for an unsupported xz checksum', async () => {
  await expect(read(packed('xz', plain, '--check=sha256'))).rejects.toMatchObject({
    next: 'decompress it first: xz -dk FILE',
  });
});
