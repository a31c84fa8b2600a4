import { mkdir, readFile, readdir, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { Header } from 'tar';
import { readBundle, encodeBundle, type BundleFile } from '../../../../core/backups/bundle/bundle.ts';
import { compressAndEncrypt } from '../../../../core/backups/seal/seal.ts';
import { recoveryBundleFileName } from '../../../../core/data/snapshot/store-names.ts';
import { extractBundle } from '../../../../plugin/backups/extract-bundle.ts';
import { reasonOf } from '../../../support/local/failures.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let identity: string;
let encryptTo: string[];
beforeAll(async () => {
  identity = await generateX25519Identity();
  encryptTo = [await identityToRecipient(identity)];
});

async function* each<Item>(items: readonly Item[]): AsyncGenerator<Item, void, undefined> {
  for (const item of items) {
    await Promise.resolve();
    yield item;
  }
}

const long = `/etc/kubernetes/${'long-folder/'.repeat(25)}ключ.key`;
const files: readonly BundleFile[] = [
  { path: '/etc/kubernetes/pki/ca.key', mode: 0o600, bytes: Buffer.from('secret') },
  { path: '/etc/kubernetes/pki/empty', mode: 0o644, bytes: Buffer.alloc(0) },
  { path: '/etc/kubernetes/pki/block', mode: 0o644, bytes: Buffer.alloc(512, 'x') },
  { path: long, mode: 0o640, bytes: Buffer.alloc(100_000, 'y') },
];
const sealed = async (of = files) =>
  Buffer.concat(await Array.fromAsync(encodeBundle(each(of), { encryptTo, at: new Date(0) }).bytes));
const read = (stored: Buffer) => Array.fromAsync(readBundle(each([stored]), { identities: [identity] }));

describe('a recovery bundle', () => {
  test('is encrypted, and reads back unchanged', async () => {
    const stored = await sealed();
    expect(stored.subarray(0, 21).toString()).toBe('age-encryption.org/v1');
    expect(await read(stored)).toEqual(files);
  });

  test('is never written without encryption', async () => {
    expect(await reasonOf(() => encodeBundle(each(files), { encryptTo: [], at: new Date() }))).toBe(
      'bundle-not-encrypted',
    );
  });

  test('is named after its snapshot', () => {
    expect(recoveryBundleFileName('prod-20261121T101502Z.db.zst.age')).toBe('prod-20261121T101502Z.pki.tar.zst.age');
    expect(recoveryBundleFileName('prod-20261121T101502Z.db')).toBe('prod-20261121T101502Z.pki.tar.zst.age');
  });

  test('is rejected if truncated at any point', async () => {
    const stored = await sealed();
    for (const part of [0.2, 0.5, 0.9, 0.999]) {
      expect(await reasonOf(read(stored.subarray(0, Math.floor(stored.length * part))))).toBe('seal-damaged');
    }
  });

  test.each([
    ['../../etc/passwd', 'File'],
    ['/etc/passwd', 'File'],
    ['etc/./x', 'File'],
    ['etc//x', 'File'],
    ['etc/link', 'SymbolicLink'],
    ['etc/hard', 'Link'],
    ['dev/sda', 'BlockDevice'],
  ] as const)('is rejected if it contains %s (%s)', async (path, type) => {
    const block = Buffer.alloc(512);
    const linkpath = type === 'SymbolicLink' || type === 'Link' ? { linkpath: '/etc/shadow' } : {};
    new Header({ path, type, size: 0, mode: 0o644, mtime: new Date(0), ...linkpath }).encode(block);
    const archive = Buffer.concat([block, Buffer.alloc(1024)]);
    const stored = Buffer.concat(
      await Array.fromAsync(compressAndEncrypt(each([archive]), { compress: 'zstd', encryptTo }).bytes),
    );
    expect(await reasonOf(read(stored))).toBe('bundle-unusable');
  });
});

describe('extracting a recovery bundle', () => {
  test('writes private files and directories, and only into an empty directory', async () => {
    const directory = temporaryFolder();
    const into = join(directory, 'new');
    const written = await extractBundle(each(files), into);
    expect(written).toEqual(files.map(({ path }) => join(into, path)));
    expect((await stat(join(into, 'etc/kubernetes/pki'))).mode & 0o777).toBe(0o700);
    expect((await stat(join(into, long))).mode & 0o777).toBe(0o600);
    expect(await readFile(join(into, 'etc/kubernetes/pki/ca.key'), 'utf8')).toBe('secret');
    expect(await reasonOf(extractBundle(each(files), into))).toBe('directory-not-empty');
    await mkdir(join(directory, 'elsewhere'));
    await symlink(join(directory, 'elsewhere'), join(directory, 'link'));
    expect(await reasonOf(extractBundle(each(files), join(directory, 'link')))).toBe('directory-not-empty');
    expect(await readdir(join(directory, 'elsewhere'))).toEqual([]);
    await writeFile(join(directory, 'file'), '');
    expect(await reasonOf(extractBundle(each(files), join(directory, 'file')))).toBe('directory-not-empty');
    expect(await reasonOf(extractBundle(each(files), join(directory, 'no/such')))).toBe('bundle-not-extracted');
  });
});
