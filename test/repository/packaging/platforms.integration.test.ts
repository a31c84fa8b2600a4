/**
 * Builds and starts the plugin with the packages that npm installs on other platforms. Their binaries can't run here,
 * so this machine's Node.js and esbuild take their place.
 */
import { execFile } from 'node:child_process';
import { cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { programVersion } from '../../../core/base/versions/version.ts';
import { installedNodes, platforms } from '../../../packaging/platforms.cjs';
import { thirdPartyNotices } from '../../../packaging/third-party-notices.ts';
import { checkout } from '../../lab/where.ts';
import { testAll } from '../../support/local/tier.ts';
import { downloading } from '../../lab/closed-network.ts';

interface LockedPackage {
  readonly os?: string;
  readonly cpu?: string;
  readonly bin?: { readonly node?: string };
}

const lockFile = await readFile(join(checkout, 'package-lock.json'), 'utf8');
const lockedNodes = Object.entries(
  (JSON.parse(lockFile) as { packages: Record<string, LockedPackage> }).packages,
).flatMap(([folder, { os = '', cpu = '', bin }]) =>
  bin?.node === undefined ? [] : [{ os, cpu, folder, binary: join(folder, bin.node) }],
);
type LockedNode = (typeof lockedNodes)[number];

let root: string;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'kubectl-etcd platform-'));
});
afterEach(() => rm(root, { recursive: true }));

async function run(program: string, argv: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
  return (await promisify(execFile)(program, argv, { cwd: root, env: { ...process.env, ...env } })).stdout;
}

async function copy(...paths: readonly string[]): Promise<void> {
  for (const path of paths) await cp(join(checkout, path), join(root, path), { recursive: true });
}

/** The replacement sets NODE_PACKAGE, so that a test can tell it from a Node.js on the PATH. */
async function replaceBinary({ folder, binary }: LockedNode): Promise<void> {
  await mkdir(dirname(join(root, binary)), { recursive: true });
  const script = `#!/bin/sh\nNODE_PACKAGE=${folder} exec '${process.execPath}' "$@"\n`;
  await writeFile(join(root, binary), script, { mode: 0o755 });
}

/** Lays out a Node.js package without downloading it. The real one for Windows has no licence text either. */
async function imitatePackage(node: LockedNode): Promise<void> {
  await replaceBinary(node);
  for (const file of node.os === 'win32' ? ['package.json'] : ['package.json', 'LICENSE']) {
    await cp(
      join(installedNodes(join(checkout, 'node_modules'))[0]?.folder ?? '', file),
      join(root, node.folder, file),
    );
  }
}

async function expectWorkingBuild(env?: NodeJS.ProcessEnv): Promise<void> {
  await copy(
    'package.json',
    'tsconfig.json',
    'build.ts',
    'hack/node',
    'packaging',
    'core',
    'agent',
    'plugin',
    'manifests',
  );
  await run('hack/node', ['build.ts'], env);
  expect(await run('dist/kubectl-etcd', ['version', '--client'], { PATH: root })).toContain(programVersion);
}

test("the table of platforms has exactly the lock file's Node.js packages", () => {
  const folders = platforms.map(({ node }) => `node_modules/${node}`);
  expect(new Set(folders)).toEqual(new Set(lockedNodes.map(({ folder }) => folder)));
});

test.each(lockedNodes)('the launchers and the notices find the Node.js for $os on $cpu', async (node) => {
  await imitatePackage(node);
  await copy('hack/node', 'packaging');
  const program = 'dist/program/kubectl-etcd.cjs';
  await cp(join(root, 'packaging/launcher.sh'), join(root, 'dist/program/kubectl-etcd'));
  await writeFile(join(root, program), 'process.stdout.write(process.env.NODE_PACKAGE)');
  const onOldNode = `
    Object.defineProperties(process, { platform: { value: '${node.os}' }, arch: { value: '${node.cpu}' } });
    Object.defineProperty(process.versions, 'node', { value: '18.0.0' });
    require('./packaging/npm-command.cjs');`;

  expect(await run('hack/node', [program])).toBe(node.folder);
  expect(await run('sh', ['dist/program/kubectl-etcd'])).toBe(node.folder);
  expect(await run(process.execPath, ['-e', onOldNode])).toBe(node.folder);
  expect(await thirdPartyNotices({ root, packages: [], legalComments: [], libraryNotices: [] })).toContain(
    node.os === 'win32' ? 'nodejs/node/blob/main/LICENSE' : 'Node.js is licensed for use as follows',
  );
});

test.each([
  ["npm's command", 'packaging/npm-command.cjs', 'dist/program', symlink],
  ["the image's script", 'packaging/image-stand-in.cjs', 'lib/kubectl-etcd', cp],
])('%s tells the plugin that it was started as etcdutl', async (_name, launcher, folder, install) => {
  await copy('packaging');
  for (const path of [folder, 'bin']) await mkdir(join(root, path), { recursive: true });
  await writeFile(join(root, folder, 'kubectl-etcd.cjs'), 'process.stdout.write(process.argv.slice(2).join())');
  await install(join(root, launcher), join(root, 'bin/etcdutl'));
  expect(await run(process.execPath, ['bin/etcdutl', '--run', 'a'])).toBe('__etcdutl,--run,a');
});

testAll(
  "builds without Linux's Node.js, and doesn't pack a Mac's for the nodes",
  async () => {
    for (const node of lockedNodes.filter(({ os }) => os === 'darwin')) await imitatePackage(node);
    for (const name of await readdir(join(checkout, 'node_modules'))) {
      if (platforms.some(({ node }) => node === name)) continue;
      await symlink(join(checkout, 'node_modules', name), join(root, 'node_modules', name));
    }
    await expectWorkingBuild();
    expect((await readdir(join(root, 'dist/program'))).filter((name) => name.startsWith('node-'))).toEqual([]);
  },
  120_000,
);

testAll.each(lockedNodes.filter(({ os }) => os !== 'linux'))(
  'builds after npm ci --os=$os --cpu=$cpu',
  async (node) => {
    await copy('package.json', 'package-lock.json', '.npmrc');
    const [program = '', ...argv] = downloading(['npm', 'ci', `--os=${node.os}`, `--cpu=${node.cpu}`]);
    await run(program, [...argv, '--prefer-offline', '--no-audit']);
    await replaceBinary(node);
    await expectWorkingBuild({
      ESBUILD_BINARY_PATH: join(checkout, `node_modules/@esbuild/linux-${process.arch}/bin/esbuild`),
    });
  },
  300_000,
);
