import { beforeAll, describe, expect, test } from '@jest/globals';
import { createHash, randomBytes } from 'node:crypto';
import { constants, gzipSync, zstdCompressSync } from 'node:zlib';
import fc from 'fast-check';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import {
  compressAndEncrypt,
  encodedFileExtension,
  type BackupEncodingOptions,
} from '../../../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../../../core/backups/seal/unseal.ts';
import { reasonOf } from '../../../support/local/failures.ts';
import { inPieces, readAll } from '../../../support/local/pieces.ts';
import { runs, testEach } from '../../../support/local/tier.ts';

let identity: string;
let recipient: string;
let stranger: string;
beforeAll(async () => {
  [identity, stranger] = await Promise.all([generateX25519Identity(), generateX25519Identity()]);
  recipient = await identityToRecipient(identity);
});

const sealed = async (plain: Buffer, options: BackupEncodingOptions, pieceBytes = 100_000) =>
  await readAll(compressAndEncrypt(inPieces(plain, pieceBytes), options).bytes);
const unsealed = async (stored: Buffer, identities = [identity], pieceBytes = 70_001) =>
  await readAll(decryptAndDecompress(inPieces(stored, pieceBytes), { identities }).bytes);
const sha256 = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

const compressions = ['zstd', 'gzip', 'none'] as const;
/** Compressible, but still several age chunks long after compression. */
const half = Buffer.concat([Buffer.alloc(200_000, 'etcd '), randomBytes(200_000), Buffer.alloc(16)]);

describe('sealing (compressing and encrypting)', () => {
  test.each(
    compressions.flatMap((compress) => [
      { compress, encrypt: false },
      { compress, encrypt: true },
    ]),
  )('round-trips data and reports the right hashes (compression: $compress, encryption: $encrypt)', async (each) => {
    const options = { compress: each.compress, encryptTo: each.encrypt ? [recipient] : [] };
    for (const sizeBytes of [1, 31, 65_535, 65_536, 65_537, 131_072, half.length]) {
      const plain = half.subarray(half.length - sizeBytes);
      const sealing = compressAndEncrypt(inPieces(plain, 50_000), options);
      const stored = await readAll(sealing.bytes);
      const end = sealing.end();
      expect(end.plain).toMatchObject({ sizeBytes, sha256: sha256(plain) });
      expect(end.stored).toEqual({ sizeBytes: stored.length, sha256: sha256(stored) });
      const unsealing = decryptAndDecompress(inPieces(stored, 33_333), { identities: [stranger, identity] });
      expect((await readAll(unsealing.bytes)).equals(plain)).toBe(true);
      expect(unsealing.stored()).toEqual(end.stored);
      expect(unsealing.layers()).toEqual([
        ...(each.encrypt ? ['age'] : []),
        ...(each.compress === 'none' ? [] : [each.compress]),
      ]);
      if (each.encrypt) expect(stored.includes(plain.subarray(0, 16)) && sizeBytes > 16).toBe(false);
    }
  });

  testEach(['12', '28'], ['12'])(
    'round-trips %s MiB in several compression blocks, even if the last block is full',
    async (mebibytes) => {
      const mebibyte = 1024 ** 2;
      const plain = Buffer.concat(
        Array.from({ length: Number(mebibytes) }, (_, number) =>
          Buffer.concat([randomBytes(1024), Buffer.alloc(mebibyte - 1024, number)]),
        ),
      );
      for (const compress of ['zstd', 'gzip'] as const) {
        for (const sizeBytes of [plain.length - mebibyte / 2, plain.length]) {
          const part = plain.subarray(0, sizeBytes);
          const stored = await sealed(part, { compress, encryptTo: [] }, 300_000);
          expect((await unsealed(stored)).equals(part)).toBe(true);
        }
      }
    },
    180_000,
  );

  test('round-trips arbitrary bytes in arbitrary chunks', async () => {
    const options = fc.record({
      compress: fc.constantFrom(...compressions),
      encryptTo: fc.constantFrom<readonly string[]>([], [recipient]),
    });
    const piece = fc.integer({ min: 1, max: 5000 });
    await fc.assert(
      fc.asyncProperty(fc.uint8Array({ maxLength: 4000 }), options, piece, piece, async (bytes, how, into, from) => {
        const plain = Buffer.concat([Buffer.alloc(1), bytes]);
        const stored = await sealed(plain, how, into);
        expect((await unsealed(stored, [identity], from)).equals(plain)).toBe(true);
      }),
      { numRuns: runs(200) },
    );
  });

  test("doesn't corrupt data if the source reuses a buffer two chunks later", async () => {
    async function* reusing(): AsyncGenerator<Buffer, void, undefined> {
      const buffers = [Buffer.alloc(10_000), Buffer.alloc(10_000)] as const;
      for (let at = 0, turn = 0; at < half.length; at += 10_000, turn ^= 1) {
        const piece = half.subarray(at, at + 10_000);
        const buffer = turn === 0 ? buffers[0] : buffers[1];
        buffer.fill(0);
        await new Promise((resolve) => setImmediate(resolve));
        piece.copy(buffer);
        yield buffer.subarray(0, piece.length);
      }
    }
    for (const compress of compressions) {
      const stored = await readAll(compressAndEncrypt(reusing(), { compress, encryptTo: [recipient] }).bytes);
      expect((await unsealed(stored)).equals(half)).toBe(true);
    }
  });

  test("passes on the source's error with any options", async () => {
    async function* failing(): AsyncGenerator<Buffer, void, undefined> {
      yield half;
      await Promise.resolve();
      throw new Error('etcd is gone');
    }
    for (const compress of compressions) {
      for (const encryptTo of [[], [recipient]]) {
        const sealing = compressAndEncrypt(failing(), { compress, encryptTo });
        await expect(readAll(sealing.bytes)).rejects.toThrow('etcd is gone');
        expect(() => sealing.end()).toThrow('not ended');
        await expect(readAll(decryptAndDecompress(failing(), { identities: [] }).bytes)).rejects.toThrow(
          'etcd is gone',
        );
      }
    }
  });

  test("closes the source when the reader stops early, and doesn't read far ahead", async () => {
    for (const compress of compressions) {
      let pieces = 0;
      let left = false;
      // oxlint-disable-next-line typescript/require-await -- an async source whose data is all available at once
      async function* endless(): AsyncGenerator<Buffer, void, undefined> {
        try {
          for (;;) {
            pieces += 1;
            yield randomBytes(100_000);
          }
        } finally {
          left = true;
        }
      }
      for await (const piece of compressAndEncrypt(endless(), { compress, encryptTo: [recipient] }).bytes) {
        if (piece.length > 60_000) {
          await new Promise((resolve) => setTimeout(resolve, 50));
          break;
        }
      }
      // Compression reads ahead by three blocks of 4 MiB.
      const few = pieces < (compress === 'none' ? 30 : 160);
      expect({ compress, left, few }).toEqual({ compress, left: true, few: true });
    }
  });

  test('lets each recipient decrypt independently', async () => {
    const other = await identityToRecipient(stranger);
    const stored = await sealed(half, { compress: 'zstd', encryptTo: [recipient, other] });
    expect((await unsealed(stored, [identity])).equals(half)).toBe(true);
    expect((await unsealed(stored, [stranger])).equals(half)).toBe(true);
  });

  test('derives the file suffix from the options', () => {
    expect(encodedFileExtension({ compress: 'zstd', encryptTo: ['age1'] })).toBe('.zst.age');
    expect(encodedFileExtension({ compress: 'gzip', encryptTo: [] })).toBe('.gz');
    expect(encodedFileExtension({ compress: 'none', encryptTo: [] })).toBe('');
  });
});

describe('unsealing bad input', () => {
  let stored: Record<(typeof compressions)[number], Buffer>;
  let clear: Record<'zstd' | 'gzip', Buffer>;
  beforeAll(async () => {
    const under = async (compress: (typeof compressions)[number], encryptTo: readonly string[]) =>
      await sealed(half, { compress, encryptTo });
    const to = [recipient];
    stored = { zstd: await under('zstd', to), gzip: await under('gzip', to), none: await under('none', to) };
    clear = { zstd: await under('zstd', []), gzip: await under('gzip', []) };
  });

  test('fails without an identity, or with the wrong one', async () => {
    expect(await reasonOf(unsealed(stored.zstd, []))).toBe('seal-identity-needed');
    expect(await reasonOf(unsealed(stored.zstd, [stranger]))).toBe('seal-wrong-identity');
  });

  test('detects any flipped bit in an encrypted file', async () => {
    const sample = stored.zstd;
    await fc.assert(
      fc.asyncProperty(fc.nat(sample.length * 8 - 1), async (bit) => {
        const damaged = Buffer.from(sample);
        damaged[bit >> 3] = (damaged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
        // Damage to the first line makes it look unencrypted. The caller's database check or hash catches that.
        const expected = bit >> 3 < 22 ? ['none'] : ['seal-damaged', 'seal-wrong-identity'];
        expect(expected).toContain(await reasonOf(unsealed(damaged)));
      }),
      { numRuns: runs(150) },
    );
  });

  test('either fails or returns the original bytes if a bit flips in a compressed file', async () => {
    for (const sample of [clear.zstd, clear.gzip]) {
      await fc.assert(
        fc.asyncProperty(fc.nat(sample.length * 8 - 1), async (bit) => {
          const damaged = Buffer.from(sample);
          damaged[bit >> 3] = (damaged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
          if (bit >> 3 < 4) return;
          // Some bits are never read, such as the time and name in gzip's header. The hash of the stored bytes covers
          // them.
          const reason = await reasonOf(
            unsealed(damaged).then((plain) => {
              if (!plain.equals(half)) throw new Error('other bytes');
            }),
          );
          expect(['seal-damaged', 'seal-window-too-large', 'none']).toContain(reason);
        }),
        { numRuns: runs(100) },
      );
    }
  });

  test('rejects a file that is truncated or has trailing data', async () => {
    const samples = [...Object.values(stored), ...Object.values(clear)];
    await fc.assert(
      fc.asyncProperty(
        fc.constantFrom(...samples),
        fc.double({ min: 0, max: 1, noNaN: true }),
        async (sample, part) => {
          const keptBytes = 40 + Math.floor(part * (sample.length - 41));
          expect(await reasonOf(unsealed(sample.subarray(0, keptBytes)))).toBe('seal-damaged');
        },
      ),
      { numRuns: runs(100) },
    );
    const tails = [Buffer.alloc(1), Buffer.from('x'), Buffer.alloc(70_000), randomBytes(100)];
    for (const sample of samples) {
      for (const tail of tails) {
        // Test the trailing data both in the same chunk and in a separate chunk.
        expect(await reasonOf(unsealed(Buffer.concat([sample, tail]), [identity], 10_000_000))).toBe('seal-damaged');
        expect(await reasonOf(unsealed(Buffer.concat([sample, tail]), [identity], sample.length))).toBe('seal-damaged');
      }
    }
  });

  test('rejects age chunks that are swapped, missing or duplicated', async () => {
    const sample = stored.none;
    const header = sample.indexOf('\n', sample.indexOf('\n--- ') + 1) + 1 + 16;
    const chunk = (number: number) => sample.subarray(header + number * 65_552, header + (number + 1) * 65_552);
    const head = sample.subarray(0, header);
    const rest = sample.subarray(header + 2 * 65_552);
    for (const order of [
      [chunk(1), chunk(0), rest],
      [chunk(0), rest],
      [chunk(0), chunk(1), chunk(1), rest],
      [chunk(0), chunk(1)],
      [],
    ]) {
      expect(await reasonOf(unsealed(Buffer.concat([head, ...order])))).toBe('seal-damaged');
    }
    expect((await unsealed(Buffer.concat([head, chunk(0), chunk(1), rest]))).equals(half)).toBe(true);
  });

  test('rejects ASCII-armored files, endless age headers and too many layers of compression', async () => {
    expect(await reasonOf(unsealed(Buffer.from('-----BEGIN AGE ENCRYPTED FILE-----\nYWdl')))).toBe('seal-armored');
    const endless = Buffer.concat([Buffer.from('age-encryption.org/v1\n'), Buffer.alloc(3_000_000, 'a')]);
    expect(await reasonOf(unsealed(endless))).toBe('seal-damaged');
    expect(await reasonOf(unsealed([1, 2, 3, 4].reduce((bytes) => gzipSync(bytes), half)))).toBe('seal-damaged');
  });

  test('passes plain data through unchanged, even if it is empty', async () => {
    expect((await unsealed(half)).equals(half)).toBe(true);
    expect(await unsealed(Buffer.alloc(0))).toHaveLength(0);
  });
});

describe('files from other programs', () => {
  const skippable = Buffer.from([0x5a, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3]);
  const frame = zstdCompressSync(half, { params: { [constants.ZSTD_c_checksumFlag]: 1 } });
  test.each([
    ['two zstd frames', Buffer.concat([frame, frame]), 2],
    ['skippable frames', Buffer.concat([skippable, frame, skippable, frame, skippable]), 2],
    ['two gzip members', Buffer.concat([gzipSync(half), gzipSync(half)]), 2],
  ])('reads %s in chunks of any size', async (_, stored, times) => {
    const expected = Buffer.concat(Array.from({ length: times }, () => half));
    for (const pieceBytes of [1009, frame.length, frame.length + 1, 10_000_000]) {
      expect((await unsealed(stored, [], pieceBytes)).equals(expected)).toBe(true);
    }
  });
});

describe('recipients', () => {
  test.each([
    ['arbitrary text', 'hello'],
    ['a truncated key', 'age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac'],
    ['an SSH key', 'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIHsKLqeplhpW+uObz5dvMgjz1OxfM/XXUB+VHtZ6isGN'],
  ])('refuses %s before reading any input', async (_, bad) => {
    let read = false;
    // oxlint-disable-next-line typescript/require-await -- an async source that must never be read
    async function* source(): AsyncGenerator<Buffer, void, undefined> {
      read = true;
      yield half;
    }
    expect(
      await reasonOf(readAll(compressAndEncrypt(source(), { compress: 'none', encryptTo: [recipient, bad] }).bytes)),
    ).toBe('bad-recipient');
    expect(read).toBe(false);
  });

  test('refuses a private key without quoting it', async () => {
    const work = readAll(compressAndEncrypt(inPieces(half, 1000), { compress: 'none', encryptTo: [identity] }).bytes);
    const failure = await work.catch((error: unknown) => error);
    expect(failure).toMatchObject({ reason: 'bad-recipient' });
    expect(JSON.stringify(failure) + String(failure)).not.toContain(identity.slice(16));
  });
});
