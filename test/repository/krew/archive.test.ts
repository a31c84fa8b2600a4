import { createHash } from 'node:crypto';
import { chmod, mkdir, readFile, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeAll, expect, test } from '@jest/globals';
import { pluginContent, writeArchive } from '../../../krew/archive.ts';
import { lockedNode } from '../../../krew/node-binary.ts';
import { type Header, list } from 'tar';
import nodePackages from '../../../plugin/deliver/program/node-packages.json' with { type: 'json' };
import { checkIntegrity } from '../../../plugin/deliver/program/node-program.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const directory = temporaryFolder();
beforeAll(async () => {
  for (const name of ['launcher', 'program']) await writeFile(join(directory, name), `${name}\n`);
});

const write = (name: string, content: Readonly<Record<string, string>>): Promise<string> =>
  writeArchive({ file: join(directory, `${name}.tar.gz`), content, scratch: join(directory, name) });

test('the same content gives an identical archive, regardless of file order, times, modes and umask', async () => {
  const [launcher, program] = [join(directory, 'launcher'), join(directory, 'program')];
  const first = await write('first', { 'kubectl-etcd': launcher, LICENSE: program });
  await chmod(launcher, 0o600);
  await utimes(program, new Date(1e12), new Date(1e12));
  const umask = process.umask(0o077);
  const second = await write('second', { LICENSE: program, 'kubectl-etcd': launcher });
  process.umask(umask);
  expect(second).toBe(first);
  expect(
    createHash('sha256')
      .update(await readFile(join(directory, 'second.tar.gz')))
      .digest('hex'),
  ).toBe(first);
});

test('the archive contains no owners or timestamps from the build machine', async () => {
  const entries: Partial<Header>[] = [];
  await list({ file: join(directory, 'first.tar.gz'), onReadEntry: ({ header }) => entries.push(header) });
  expect(
    entries.map(({ path, mode, uid, uname, mtime }) => ({
      path,
      mode,
      owner: uid ?? 0,
      uname: uname ?? '',
      seconds: Number(mtime),
    })),
  ).toEqual([
    { path: 'LICENSE', mode: 0o644, owner: 0, uname: '', seconds: 0 },
    { path: 'kubectl-etcd', mode: 0o755, owner: 0, uname: '', seconds: 0 },
  ]);
});

test('refuses to ship a Node.js that does not match the lock file', async () => {
  const file = join(directory, 'program');
  const integrity = `sha512-${createHash('sha512').update('program\n').digest('base64')}`;
  await expect(checkIntegrity(file, integrity)).resolves.toBeUndefined();
  await writeFile(file, 'another program\n');
  await expect(checkIntegrity(file, integrity)).rejects.toMatchObject({ reason: 'node-altered' });
});

test("the plugin's list of Node.js packages for other machines matches the lock file", async () => {
  for (const [name, { version, integrity }] of Object.entries(nodePackages)) {
    expect(await lockedNode(join(import.meta.dirname, '../../..'), name)).toEqual({ name, version, integrity });
  }
});

test.each([
  ['linux', 'amd64', ['node', 'node-linux-arm64.gz']],
  ['linux', 'arm64', ['node', 'node-linux-x64.gz']],
  ['darwin', 'arm64', ['node', 'node-linux-arm64.gz', 'node-linux-x64.gz']],
] as const)('the archive for %s-%s holds each Node.js once, with both digests', async (os, arch, binaries) => {
  const dist = join(directory, 'empty');
  await mkdir(join(dist, 'program'), { recursive: true });
  const digests = ['node-linux-arm64.json', 'node-linux-x64.json'];
  const packedNodes = [...digests, 'node-linux-arm64.gz', 'node-linux-x64.gz'].map((name) => join('scratch', name));
  const names = Object.keys(await pluginContent({ root: 'r', dist, node: 'n', os, arch, packedNodes }));
  expect(names.filter((name) => name.startsWith('program/')).sort()).toEqual(
    [...binaries, ...digests].map((name) => `program/${name}`).sort(),
  );
});

test("an archive contains the platform's Node.js and launcher, and the files for the nodes", async () => {
  const program = join(directory, 'dist/program');
  await mkdir(join(program, 'modules'), { recursive: true });
  await writeFile(join(program, 'modules/chunk.mjs'), '');
  await writeFile(join(program, 'kubectl-etcd-agent.cjs'), '');
  for (const folder of ['lib-linux-x64', 'lib-linux-arm64']) {
    await mkdir(join(program, folder));
    await writeFile(join(program, folder, 'libc.so.6'), '');
  }
  const from = { root: 'r', dist: join(directory, 'dist'), node: 'n', packedNodes: ['scratch/node-linux-x64.gz'] };
  const names = async (os: 'darwin' | 'linux' | 'windows') =>
    Object.keys(await pluginContent({ ...from, os, arch: 'amd64' })).sort();
  const both = [
    'LICENSE',
    'program/kubectl-etcd-agent.cjs',
    'program/modules/chunk.mjs',
    'program/node-linux-x64.gz',
    'program/lib-linux-x64/libc.so.6',
    'program/lib-linux-arm64/libc.so.6',
  ];
  expect((await names('linux')).filter((name) => name.endsWith('.so.6'))).toEqual([
    'program/lib-linux-arm64/libc.so.6',
    'program/lib/libc.so.6',
  ]);
  expect(await names('darwin')).toEqual([...both, 'kubectl-etcd', 'kubectl_complete-etcd', 'program/node'].sort());
  expect(await names('windows')).toEqual(
    [...both, 'kubectl-etcd.cmd', 'kubectl_complete-etcd.cmd', 'program/node.exe'].sort(),
  );
});
