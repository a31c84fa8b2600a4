/** Installs the archive as krew does, on a machine without a checkout or Node. */
import { execFile } from 'node:child_process';
import { cp, mkdir, readdir, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { join, matchesGlob } from 'node:path';
import { beforeAll, expect, test } from '@jest/globals';
import { extract } from 'tar';
import * as v from 'valibot';
import { parse } from 'yaml';
import { pluginContent, writeArchive } from '../../krew/archive.ts';
import { nodeBinary } from '../../krew/node-binary.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const root = join(import.meta.dirname, '../..');
const manifest = v.looseObject({
  spec: v.looseObject({
    platforms: v.array(
      v.looseObject({ bin: v.string(), files: v.array(v.looseObject({ from: v.string(), to: v.literal('.') })) }),
    ),
  }),
});

const directory = temporaryFolder();
let bin: string;
beforeAll(async () => {
  const [dist, unpacked, store] = [
    join(directory, 'dist'),
    join(directory, 'unpacked'),
    join(directory, 'store/etcd/v0'),
  ];
  await cp(join(root, 'dist'), dist, { recursive: true, filter: (path) => path !== join(root, 'dist/krew') });
  const node = await nodeBinary({ root, name: `node-linux-${process.arch}`, scratch: directory });
  const file = join(directory, 'archive.tar.gz');
  await writeArchive({
    file,
    content: await pluginContent({
      root,
      dist,
      os: 'linux',
      arch: process.arch === 'arm64' ? 'arm64' : 'amd64',
      node,
      packedNodes: [],
    }),
    scratch: join(directory, 'content'),
  });
  await rm(dist, { recursive: true });

  // Install as krew does: unpack, copy the files listed in the manifest, and link the manifest's `bin` under the
  // plugin's name.
  const { spec } = v.parse(manifest, parse(await readFile(join(root, 'krew/etcd.yaml'), 'utf8')));
  const [platform] = spec.platforms;
  if (platform === undefined) throw new Error('krew/etcd.yaml names no platform');
  await mkdir(unpacked);
  await extract({ file, cwd: unpacked });
  // krew accepts patterns in the syntax of Go's filepath.Glob.
  const names = await readdir(unpacked);
  const taken = platform.files.flatMap(({ from }) => names.filter((name) => matchesGlob(name, from)));
  expect(taken.sort()).toEqual(names.sort());
  await mkdir(store, { recursive: true });
  for (const name of taken) await rename(join(unpacked, name), join(store, name));
  bin = join(directory, 'bin');
  await mkdir(bin);
  await symlink(join(store, platform.bin), join(bin, 'kubectl-etcd'));
}, 120_000);

function start(
  program: string,
): Promise<{ readonly stdout: string; readonly stderr: string; readonly code: number | null }> {
  return new Promise((resolve) => {
    const env = { PATH: bin, HOME: join(directory, 'home') };
    const child = execFile(program, ['--help'], { env, cwd: directory }, (_failed, stdout, stderr) => {
      resolve({ stdout, stderr, code: child.exitCode });
    });
  });
}

test('the plugin runs with nothing but its own directory and the link on PATH', async () => {
  expect(await start(join(bin, 'kubectl-etcd'))).toMatchObject({
    code: 0,
    stderr: '',
    stdout: expect.stringContaining('Usage:\n  kubectl'),
  });
});

test('uses its bundled Node even if an old one is on PATH', async () => {
  await writeFile(join(bin, 'node'), '#!/bin/sh\necho v18.19.0\n', { mode: 0o755 });
  expect(await start(join(bin, 'kubectl-etcd'))).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('Usage:\n  kubectl'),
  });
});

test('without its bundled Node, refuses an old Node on PATH with a clear message', async () => {
  await rm(join(directory, 'store/etcd/v0/program/node'));
  expect(await start(join(bin, 'kubectl-etcd'))).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('is v18.19.0; install a newer one'),
  });
});
