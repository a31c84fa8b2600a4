import { afterEach, expect, jest, test } from '@jest/globals';
import { fstatSync, readdirSync, statSync } from 'node:fs';
import {
  chmod,
  type FileHandle,
  mkdir,
  mkdtempDisposable,
  open,
  readdir,
  readFile,
  stat,
  symlink,
  writeFile,
} from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  appendDurably,
  AtomicFileWriter,
  createDurably,
  removeDurably,
  renameDurably,
  replaceFile,
  syncAndRename,
  writeDurably,
} from '../../../../core/base/files/durable.ts';

const newFolder = () => mkdtempDisposable(join(tmpdir(), 'durable-'));

afterEach(() => void jest.restoreAllMocks());

/** Records each sync below `root`: a file by its name at that moment, and a directory with its entries. */
async function recordSyncs(root: string): Promise<string[]> {
  const syncs: string[] = [];
  function record(this: FileHandle) {
    const synced = fstatSync(this.fd);
    const names = ['.', ...readdirSync(root, { recursive: true, encoding: 'utf8' })];
    for (const name of names.filter((candidate) => statSync(join(root, candidate)).ino === synced.ino)) {
      syncs.push(synced.isDirectory() ? `${name}/{${readdirSync(join(root, name)).sort().join()}}` : name);
    }
    return Promise.resolve();
  }
  await using handle = await open(root);
  const prototype = Object.getPrototypeOf(handle) as FileHandle;
  for (const method of ['sync', 'datasync'] as const) jest.spyOn(prototype, method).mockImplementation(record);
  return syncs;
}

test.each<[what: string, change: (at: (name: string) => string) => Promise<void>, syncs: string]>([
  ['replacing a file', (at) => replaceFile(at('a/b/c'), 'new'), 'a/b/.c.part a/b/{c}'],
  ['writing into a new directory', (at) => writeDurably(at('d/e'), 'new'), 'd/.e.part d/{e} ./{a,d}'],
  ['creating a file', (at) => createDurably(at('d'), 'new'), 'd ./{a,d}'],
  ['appending to a file', (at) => appendDurably(at('a/b/c'), 'new'), 'a/b/c'],
  ['naming a finished file', (at) => syncAndRename(at('a/b/c'), at('a/b/d')), 'a/b/c a/b/{d}'],
  ['naming a finished tree', (at) => syncAndRename(at('a'), at('d')), 'a/b/c a/b/{c} a/{b} ./{d}'],
  ['moving into a new directory', (at) => renameDurably(at('a/b/c'), at('d/e/c')), 'd/e/{c} d/{e} ./{a,d} a/b/{}'],
  ['removing a file', (at) => removeDurably(at('a/b/c')), 'a/b/{}'],
])('%s syncs in an order that survives a power cut', async (_, change, expectedSyncs) => {
  await using folder = await newFolder();
  const at = (name: string) => join(folder.path, name);
  await mkdir(at('a/b'), { recursive: true });
  await writeFile(at('a/b/c'), 'old');
  const syncs = await recordSyncs(folder.path);
  await change(at);
  expect(syncs.join(' ')).toBe(expectedSyncs);
});

test.each([
  ['0600 by default', () => ({}), 0o600],
  ['the given mode, despite the umask', () => ({ mode: 0o666 }), 0o666],
  ["another file's mode", (path: string) => ({ permissionsFrom: path }), 0o640],
])('a replaced file gets %s', async (_, optionsFor, mode) => {
  await using folder = await newFolder();
  const path = join(folder.path, 'a');
  await writeFile(path, 'old');
  await chmod(path, 0o640);
  await writeDurably(path, 'new', optionsFor(path));
  expect([await readFile(path, 'utf8'), (await stat(path)).mode & 0o7777]).toEqual(['new', mode]);
});

test("deletes a leftover under the temporary name, and doesn't write through it", async () => {
  await using folder = await newFolder();
  await writeFile(join(folder.path, 'other'), 'kept');
  await symlink('other', join(folder.path, '.a.part'));
  await writeDurably(join(folder.path, 'a'), 'new');
  expect((await readdir(folder.path)).sort()).toEqual(['a', 'other']);
  expect(await readFile(join(folder.path, 'other'), 'utf8')).toBe('kept');
});

test("replaceFile doesn't bring back a deleted directory", async () => {
  await using folder = await newFolder();
  await expect(replaceFile(join(folder.path, 'gone/a'), 'new')).rejects.toMatchObject({ code: 'ENOENT' });
});

test('an abandoned stream leaves nothing behind', async () => {
  await using folder = await newFolder();
  {
    await using file = await AtomicFileWriter.create({
      path: join(folder.path, 'a'),
      partPath: join(folder.path, 'b'),
    });
    await file.write(Buffer.from('half'));
  }
  expect(await readdir(folder.path)).toEqual([]);
});

test.each([0, 5])(
  "an overtaken attempt neither commits nor deletes the retry's file of %i bytes",
  async (sizeBytes) => {
    await using folder = await newFolder();
    const paths = { path: join(folder.path, 'a'), partPath: join(folder.path, 'a.part') };
    const first = await AtomicFileWriter.create(paths);
    await first.write(Buffer.from('first'));
    await using retry = await AtomicFileWriter.create(paths);
    await retry.write(Buffer.from('second').subarray(0, sizeBytes));
    await expect(first.commit({ replace: true })).rejects.toThrow('another program has replaced');
    await first[Symbol.asyncDispose]();
    await retry.write(Buffer.from('second').subarray(sizeBytes));
    await retry.commit({ replace: true });
    expect(await readFile(paths.path, 'utf8')).toBe('second');
  },
);
