import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, test } from '@jest/globals';
import { scratchRoot } from './scratch-root.ts';

test.each([
  ['/etc/plain', '/etc/plain'],
  ['/etc/kubernetes/pki/ca.crt', '/data/pki/ca.crt'],
  ['/etc/relative', '/etc/plain'],
  ['/etc/above', '/etc/plain'],
  ['/etc/chain', '/data/pki/ca.crt'],
  ['/etc/nowhere', '/not/there'],
  ['/etc/../../../etc/./plain', '/etc/plain'],
  ['/etc/kubernetes/pki/../x', '/data/x'],
  ['/etc/kubernetes/pki/../admin.conf', '/data/admin.conf'],
])("resolves the host path %s to %s, following symlinks within the host's root", async (path, canonical) => {
  await using scratch = await scratchRoot({
    '/etc/plain': 'plain',
    '/data/pki/ca.crt': 'ca',
    '/etc/kubernetes/pki': '-> /data/pki',
    '/etc/kubernetes/admin.conf': 'not meant',
    '/etc/relative': '-> plain',
    '/etc/above': '-> ../../../../etc/plain',
    '/etc/chain': '-> /etc/kubernetes/pki/ca.crt',
    '/etc/nowhere': '-> /not/there',
  });
  expect(await scratch.root.canonical(path)).toBe(canonical);
});

test('detects symlink loops, including ones that keep growing', async () => {
  await using scratch = await scratchRoot({ '/loop': '-> /loop', '/grows': '-> grows/more' });
  await expect(scratch.root.readFile('/loop')).rejects.toMatchObject({ reason: 'host-path-loop' });
  await expect(scratch.root.readFile('/grows')).rejects.toMatchObject({ reason: 'host-path-loop' });
});

test('reads a host file within the size limit, and reports a file that is too large, missing or a directory', async () => {
  await using scratch = await scratchRoot({ '/full': 'x'.repeat(100), '/folder/file': '' });
  expect((await scratch.root.readFile('/full', 100)).length).toBe(100);
  await expect(scratch.root.readFile('/full', 99)).rejects.toMatchObject({ reason: 'host-file-too-large' });
  await expect(scratch.root.readFile('/missing')).rejects.toMatchObject({ reason: 'host-file-missing' });
  await expect(scratch.root.readFile('/full/below')).rejects.toMatchObject({ reason: 'host-file-missing' });
  await expect(scratch.root.readFile('/folder')).rejects.toMatchObject({ reason: 'host-file-unreadable' });
});

test("stats the file that a symlink leads to within the host's root", async () => {
  await using scratch = await scratchRoot({
    '/data/ca.crt': 'three',
    '/etc/ca.crt': '-> /data/ca.crt',
    '/gone': '-> /etc/passwd',
  });
  expect((await scratch.root.stat('/etc/ca.crt')).size).toBe(5);
  await expect(scratch.root.stat('/gone')).rejects.toMatchObject({ code: 'ENOENT' });
});

test('does not wait for a pipe that nobody writes to', async () => {
  await using scratch = await scratchRoot({});
  await promisify(execFile)('mkfifo', [join(scratch.folder, 'pipe')]);
  await expect(scratch.root.readFile('/pipe')).rejects.toMatchObject({ why: 'it is not a file' });
});

test("follows links and reports the same failures in the process's own root", async () => {
  await using scratch = await scratchRoot({ '/plain': 'plain', '/link': '-> plain', '/loop': '-> loop' });
  const read = async (name: string) => new HostFilesystem('/').readText(join(await scratch.root.localPath('/'), name));
  expect(await read('link')).toBe('plain');
  await expect(read('loop')).rejects.toMatchObject({ reason: 'host-path-loop' });
  await expect(read('plain/below')).rejects.toMatchObject({ reason: 'host-file-missing' });
});

test('only a cached copy remembers a result, and a later inspection reads again', async () => {
  let reads = 0;
  const read = () => Promise.resolve((reads += 1));
  const root = new HostFilesystem('/');
  const copy = root.cached();
  const together = root.cached();
  await new Promise(setImmediate);
  const results = await Promise.all(
    [root, root, copy, together, root.cached()].map((filesystem) => filesystem.once(read)),
  );
  expect(results).toEqual([1, 2, 3, 3, 4]);
});
