import { mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { copyFile, mkdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { readToolVersion } from '../../../agent/etcd-tools/tool-version.ts';
import { findEtcdProgram } from '../../../agent/etcd-tools/find-etcd.ts';
import { findRestoreTool } from '../../../agent/etcd-tools/find-tool.ts';
import { findContainerFilesByPid, cacheEtcdTools } from '../../../agent/etcd-tools/cache-tools.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { directoryOfDebianEtcd } from '../../lab/etcd-packages.ts';
import { sharedLibraries } from '../../lab/shared-libraries.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { startEtcd, versionIn, type RunningEtcd } from './real-etcd.ts';

let work: string;
let state: string;
let host: string;
beforeEach(() => {
  work = temporaryFolder();
  [state, host] = [join(work, 'state'), join(work, 'host')];
  mkdirSync(host);
});

/**
 * A real, dynamically linked etcd in its own root file system, as in the lab's image. kubeadm's images differ only in
 * being statically linked.
 */
describe('caching the programs of a containerized etcd on the host:', () => {
  const image = temporaryFolder();
  let version: string;
  let etcd: RunningEtcd;
  /** `/lib64/ld-linux-x86-64.so.2` on this architecture. */
  let loader: string;
  beforeAll(async () => {
    const folder = await directoryOfDebianEtcd('3.5');
    version = versionIn(folder);
    const libraries = (await sharedLibraries(join(folder, 'etcd'))).map(({ path }) => path);
    loader = libraries.find((path) => basename(path).startsWith('ld-')) ?? '';
    for (const [path, from] of [
      ['opt/etcd/etcd', join(folder, 'etcd')],
      ['usr/local/bin/etcdctl', join(folder, 'etcdctl')],
      ['opt/tools/etcdutl', join(folder, 'etcdutl')],
      ...libraries.map((path) => [path, path] as const),
    ] as const) {
      await mkdir(dirname(join(image, path)), { recursive: true });
      await copyFile(from, join(image, path));
    }
    // An absolute symlink that resolves only inside the image.
    symlinkSync('/opt/tools/etcdutl', join(image, 'usr/local/bin/etcdutl'));
    const chroot = process.getuid?.() === 0 ? ['chroot'] : ['unshare', '--map-root-user', 'chroot'];
    etcd = await startEtcd({
      argv: [...chroot, image, '/opt/etcd/etcd'],
      folder,
      dataDirectory: '/data',
      name: 'one',
      peerUrl: `http://127.0.0.1:${await freePort()}`,
    });
  }, 60_000);
  afterAll(async () => etcd[Symbol.asyncDispose]());
  const keep = async (more: { pid?: number; version?: string } = {}) => {
    const files = await findContainerFilesByPid(more.pid ?? etcd.pid, new HostFilesystem('/'));
    if (files !== undefined) {
      await cacheEtcdTools({ from: files, version: more.version ?? version, stateDirectory: state });
    }
  };
  const kept = (...path: string[]) => join(state, 'tools', version, ...path);

  test('copies etcd, its tools and their libraries once, wherever they are in the image', async () => {
    await keep();
    expect(readdirSync(kept()).sort()).toEqual(['etcd', 'etcdctl', 'etcdutl', 'lib']);
    expect(readdirSync(kept('lib')).sort()).toEqual([basename(loader), 'libc.so.6']);
    for (const program of ['etcd', 'etcdctl', 'etcdutl']) expect(statSync(kept(program)).mode & 0o777).toBe(0o755);
    const { mtimeMs } = statSync(kept('etcdutl'));
    await keep();
    expect(statSync(kept('etcdutl')).mtimeMs).toBe(mtimeMs);
    expect(readdirSync(join(state, 'tools'))).toEqual([version]);
  });

  test('the copies run on a bare host, using the copied dynamic loader if necessary', async () => {
    await keep();
    const find = () =>
      findRestoreTool({ version, stateDirectory: state, root: new HostFilesystem(host), needsBump: true });
    const direct = { path: kept('etcdutl'), program: 'etcdutl', version, argvPrefix: [] as string[], canBump: true };
    expect(await find()).toEqual(direct);
    const program = readFileSync(kept('etcdutl'));
    program.write('9', program.indexOf(loader) + loader.length - 1);
    writeFileSync(kept('etcdutl'), program);
    expect(await readToolVersion([kept('etcdutl'), 'version'])).toEqual({
      why: 'does not run: its loader is missing (it is dynamically linked)',
    });
    const tool = await find();
    expect(tool).toEqual({ ...direct, argvPrefix: [kept('lib', basename(loader)), '--library-path', kept('lib')] });
    expect(await readToolVersion([...tool.argvPrefix, tool.path, 'version'])).toEqual({ version });
  });

  test('keeps the previous version, and deletes older and partial copies', async () => {
    for (const [name, seconds] of [
      ['3.5.1', 2_000],
      ['3.4.30', 1_000],
      ['.3.5.2.part', 3_000],
      [`.${version}.part`, 4_000],
    ] as const) {
      mkdirSync(join(state, 'tools', name, 'lib'), { recursive: true });
      utimesSync(join(state, 'tools', name), seconds, seconds);
    }
    await keep();
    expect(readdirSync(join(state, 'tools')).sort()).toEqual([version, '3.5.1'].sort());
  });

  test("doesn't cache an upgraded etcd under the old version number", async () => {
    await keep({ version: '3.5.1' });
    expect(readdirSync(join(state, 'tools'))).toEqual([]);
  });

  test.each([
    ["a process that doesn't run in a container", { pid: process.pid }, undefined],
    ['a version with a path traversal', { version: '3.5.1/../../..' }, 'tools-not-kept'],
    ['a process that has exited', { pid: 2 ** 22 + 1 }, 'tools-not-kept'],
  ])('copies nothing for %s', async (_what, more, expected) => {
    const refused = await keep(more).catch((error: unknown) => (error as { reason: string }).reason);
    expect(refused).toEqual(expected);
    expect(readdirSync(work)).toEqual(['host']);
  });
});

/** Scripts that print a version stand in for releases that aren't available here. */
describe('choosing etcdutl or etcdctl for a restore', () => {
  const place = (path: string, said: string) => putFile(join(work, path), `#!/bin/sh\n${said}\n`, { mode: 0o755 });
  const find = (version: string, needsBump = false) =>
    findRestoreTool({
      version,
      stateDirectory: state,
      root: new HostFilesystem(host),
      etcdFolder: '/opt/etcd',
      needsBump,
    });

  test.each<[string, string, boolean, Record<string, string>, string]>([
    [
      "prefers the copy cached from etcd's image to the host's tool",
      ...(['3.5.16', false] as const),
      { 'state/tools/3.5.16/etcdutl': '3.5.16', 'host/usr/bin/etcdutl': '3.5.16' },
      'state/tools/3.5.16/etcdutl',
    ],
    [
      'prefers etcdutl to etcdctl',
      ...(['3.5.16', false] as const),
      { 'state/tools/3.5.16/etcdctl': '3.5.16', 'state/tools/3.5.16/etcdutl': '3.5.16' },
      'state/tools/3.5.16/etcdutl',
    ],
    [
      'uses etcdctl if the image had no etcdutl',
      ...(['3.5.16', true] as const),
      { 'state/tools/3.5.16/etcdctl': '3.5.16', 'host/usr/bin/etcdutl': '3.5.16' },
      'state/tools/3.5.16/etcdctl',
    ],
    [
      'prefers the newest cached patch release',
      ...(['3.5.16', false] as const),
      {
        'state/tools/3.5.9/etcdutl': '3.5.9',
        'state/tools/3.5.10/etcdutl': '3.5.10',
        'host/usr/bin/etcdutl': '3.5.16',
      },
      'state/tools/3.5.10/etcdutl',
    ],
    [
      'picks a tool that supports --bump-revision if that is needed',
      ...(['3.5.9', true] as const),
      { 'state/tools/3.5.9/etcdutl': '3.5.9', 'host/usr/local/bin/etcdutl': '3.5.21' },
      'host/usr/local/bin/etcdutl',
    ],
    [
      "prefers etcd's own directory to the PATH",
      ...(['3.5.16', false] as const),
      { 'host/opt/etcd/etcdctl': '3.5.16', 'host/usr/local/sbin/etcdutl': '3.5.16' },
      'host/opt/etcd/etcdctl',
    ],
    [
      'never picks another minor version',
      ...(['3.5.16', false] as const),
      { 'state/tools/3.6.1/etcdutl': '3.6.1', 'state/tools/3.5.16/etcdutl': '3.6.1', 'host/usr/bin/etcdutl': '3.5.1' },
      'host/usr/bin/etcdutl',
    ],
  ])('%s', async (_what, version, needsBump, there, expected) => {
    for (const [path, says] of Object.entries(there)) {
      place(path, `echo "${path.endsWith('etcdctl') ? 'etcdctl' : 'etcdutl'} version: ${says}"`);
    }
    expect((await find(version, needsBump)).path).toBe(join(work, expected));
  });

  test("resolves host symlinks relative to the host's root", async () => {
    place('host/opt/etcd-3.5/etcdutl', 'echo "etcdutl version: 3.5.16"');
    mkdirSync(join(host, 'usr'), { recursive: true });
    symlinkSync('/opt/etcd-3.5', join(host, 'usr/bin'));
    expect((await find('3.5.16')).path).toBe(join(host, 'opt/etcd-3.5/etcdutl'));
  });

  test("doesn't run a script named etcd", async () => {
    place('host/usr/local/bin/etcd', `echo run >> ${join(work, 'was-run')}; echo "etcd Version: 3.5.16"`);
    await expect(
      findEtcdProgram({ version: '3.5.16', stateDirectory: state, root: new HostFilesystem(host) }),
    ).rejects.toMatchObject({
      why: '/usr/local/bin/etcd is a script, and was skipped because running it might start etcd',
    });
    expect(readdirSync(work)).not.toContain('was-run');
  });

  test.each<[string, string, Record<string, string>]>([
    ['there is no tool', '3.5.16', {}],
    ['the only tool is an etcdctl that cannot restore', '3.6.4', { 'state/tools/3.6.4/etcdctl': '3.6.4' }],
    ['no tool can bump the revision', '3.5.9', { 'state/tools/3.5.9/etcdctl': '3.5.9' }],
  ])('picks the built-in restore if %s', async (_what, version, there) => {
    for (const [path, says] of Object.entries(there)) place(path, `echo "etcdctl version: ${says}"`);
    expect(await find(version, true)).toMatchObject({ program: 'built-in', version, canBump: true });
  });

  test('lists every candidate and its problem if neither they nor the built-in restore are suitable', async () => {
    place('state/tools/3.8.1/etcdctl', 'echo "etcdctl version: 3.4.23"');
    place('host/usr/local/bin/etcdutl', 'echo "etcdutl version: 3.9.1"');
    place('host/usr/bin/etcdutl', 'echo hello');
    place('host/usr/bin/etcdctl', 'echo "Error: out of order" >&2; exit 1');
    place('host/sbin/etcdctl', 'exec sleep 60');
    place('host/opt/etcd/etcdutl', '');
    writeFileSync(join(host, 'opt/etcd/etcdutl'), 'no program', { mode: 0o755 });
    const failed = await find('3.8.1').catch((error: unknown) => error as { reason: string; why: string });
    expect(failed).toMatchObject({
      reason: 'no-etcd-tool',
      what: 'no etcdutl or etcdctl on this node can build data for etcd 3.8.1',
      next: expect.stringContaining('etcdutl 3.8.1'),
    });
    const { why } = failed as { why: string };
    expect(why.split('; ')).toEqual(
      expect.arrayContaining([
        `${join(state, 'tools/3.8.1/etcdctl')} is 3.4.23: older by more than a patch release`,
        '/usr/local/bin/etcdutl is 3.9.1: newer by more than a patch release',
        '/usr/bin/etcdutl does not report its version',
        '/usr/bin/etcdctl does not run: out of order',
        '/sbin/etcdctl does not run: no answer within 5 s',
        expect.stringMatching(/^\/opt\/etcd\/etcdutl does not run: /),
        expect.stringMatching(/^there is neither etcdutl nor etcdctl in \/usr\/local\/sbin, /),
        "the built-in restore doesn't know this version",
      ]),
    );
  });
});
