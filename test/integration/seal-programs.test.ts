/** Checks that age, zstd and gzip can open our sealed files, and that we can open theirs. */
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { readmeText } from '../../core/backups/readme.ts';
import { compressAndEncrypt } from '../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../core/backups/seal/unseal.ts';
import { readIdentityFile } from '../../plugin/snapshot-source/identity-file.ts';
import { installPackages } from '../lab/packages.ts';
import { readAll } from '../support/local/pieces.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const run = promisify(execFile);
const database = join(import.meta.dirname, '../core/data/snapshot/fixtures/etcd-3.5.db');
const directory = temporaryFolder();
let plain: Buffer;
let identities: readonly string[];
let recipient: string;
const at = (name: string) => join(directory, name);

beforeAll(async () => {
  await installPackages(['age', 'zstd', 'gzip']);
  // Larger than an age chunk and a zlib window, and not a multiple of either.
  plain = Buffer.concat([await readFile(database), randomBytes(300_001), await readFile(database)]);
  await writeFile(at('plain'), plain);
  await run('age-keygen', ['-o', at('key')]);
  identities = await readIdentityFile(at('key'));
  recipient = (await run('age-keygen', ['-y', at('key')])).stdout.trim();
}, 300_000);

const file = (name: string): AsyncIterable<Buffer> => createReadStream(at(name));

describe('the standard tools open our files', () => {
  test.each([
    ['zstd', ['zstd', '-d', '-q', '-c']],
    ['gzip', ['gzip', '-d', '-c']],
    ['none', ['cat']],
  ] as const)('decrypt and unpack a file with the compression "%s"', async (compress, [program, ...flags]) => {
    await writeFile(
      at('ours.age'),
      await readAll(compressAndEncrypt(file('plain'), { compress, encryptTo: [recipient] }).bytes),
    );
    await run('age', ['-d', '-i', at('key'), '-o', at('ours'), at('ours.age')]);
    await run('sh', ['-c', `${[program, ...flags].join(' ')} <"$1" >"$2"`, 'sh', at('ours'), at('opened')]);
    expect((await readFile(at('opened'))).equals(plain)).toBe(true);
  });
});

describe("the commands in every store's README.txt", () => {
  test.each([
    ['.db.zst.age', 'zstd', true],
    ['.db.gz.age', 'gzip', true],
    ['.db.age', 'none', true],
    ['.db.zst', 'zstd', false],
  ] as const)('open a file named NAME%s', async (suffix, compress, isEncrypted) => {
    const encryptTo = isEncrypted ? [recipient] : [];
    await writeFile(
      at(`one${suffix}`),
      await readAll(compressAndEncrypt(file('plain'), { compress, encryptTo }).bytes),
    );
    const line = readmeText.split('\n').find((candidate) => candidate.includes(` NAME${suffix} `)) ?? 'false';
    await run('sh', ['-c', line.replace('NAME', 'one').replace('key.txt', 'key')], { cwd: directory });
    expect((await readFile(at('snapshot.db'))).equals(plain)).toBe(true);
    await rm(at('snapshot.db'));
  });
});

describe('we open files from the standard tools', () => {
  test.each([
    ['zstd -3', 'zstd -q -c "$1" | age -r "$2"'],
    ['zstd -19 --long', 'zstd -q -19 --long -c "$1" | age -r "$2"'],
    ['zstd in two frames', '{ head -c 1000 "$1" | zstd -q -c; tail -c +1001 "$1" | zstd -q -c; } | age -r "$2"'],
    ['zstd without a checksum', 'zstd -q --no-check -c "$1" | age -r "$2"'],
    ['multi-threaded zstd', 'zstd -q -T4 -c "$1" | age -r "$2"'],
    ['gzip', 'gzip -c "$1" | age -r "$2"'],
    ['age without compression', 'age -r "$2" "$1"'],
  ])('opens a file written by %s', async (_, line) => {
    await run('sh', ['-c', `(${line}) >"$3"`, 'sh', at('plain'), recipient, at('theirs')]);
    expect((await readAll(decryptAndDecompress(file('theirs'), { identities }).bytes)).equals(plain)).toBe(true);
  });

  test('rejects a zstd window larger than 128 MiB', async () => {
    await run('sh', ['-c', 'head -c 300000000 /dev/zero | zstd -q --long=28 -c >"$1"', 'sh', at('wide')]);
    await expect(readAll(decryptAndDecompress(file('wide'), { identities }).bytes)).rejects.toMatchObject({
      reason: 'seal-window-too-large',
    });
  });

  test('explains that a file needs a passphrase', async () => {
    // age reads a passphrase only from a terminal, so use a ready-made header.
    const header =
      'age-encryption.org/v1\n-> scrypt rF0/NwblUHHTpgQgRpe5CQ 10\ngUjEymFKMVXQEKdMMHL24oYexjE3TIC0O0zGSqJ2aUY\n';
    const text = `${header}--- IqQ6+TCYPQ9P8PQnUvbGuTDkEu7qvz1yqV6PnaaZv0s\n${'x'.repeat(100)}`;
    await writeFile(at('passphrase'), text);
    await expect(readAll(decryptAndDecompress(file('passphrase'), { identities }).bytes)).rejects.toMatchObject({
      reason: 'seal-wrong-identity',
      why: expect.stringContaining('passphrase') as unknown,
    });
  });
});
