import { beforeEach, describe, expect, test } from '@jest/globals';
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { cp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { installAgentProgram, createCommandSymlink } from '../../../agent/install/program.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

describe('installing the program on a node', () => {
  let work: string;
  let image: string;
  let state: string;
  beforeEach(() => {
    work = temporaryFolder();
    image = join(work, 'image');
    state = join(work, 'state');
    mkdirSync(join(image, 'lib64'), { recursive: true });
    mkdirSync(join(image, 'modules'));
    for (const name of [
      'kubectl-etcd.cjs',
      'kubectl-etcd-agent.cjs',
      'modules/chunk.mjs',
      'package.json',
      'THIRD-PARTY-NOTICES',
    ]) {
      writeFileSync(join(image, name), `${name} 1`);
    }
    for (const name of ['kubectl-etcd', 'kubectl-etcd-agent', 'node']) {
      writeFileSync(join(image, name), `#!/bin/sh\necho ${name} 1\n`, { mode: 0o755 });
    }
    writeFileSync(join(image, 'lib64/libc.so.6.1'), 'the library');
    symlinkSync('libc.so.6.1', join(image, 'lib64/libc.so.6'));
    writeFileSync(join(image, 'lib64/readme'), 'no library');
  });
  const leave = () =>
    installAgentProgram(
      { folder: image, node: join(image, 'node'), libraryFolders: [join(image, 'lib64'), join(image, 'nowhere')] },
      state,
    );
  const programs = () => readdirSync(join(state, 'program')).sort();

  test('copies bundles, launchers, Node.js and libraries to `current`, following symlinks', async () => {
    const { folder, changed } = await leave();
    expect(changed).toBe(true);
    const current = join(state, 'program/current');
    expect(join(state, 'program', readlinkSync(current))).toBe(folder);
    expect(readdirSync(current).sort()).toEqual([
      'THIRD-PARTY-NOTICES',
      'kubectl-etcd',
      'kubectl-etcd-agent',
      'kubectl-etcd-agent.cjs',
      'kubectl-etcd.cjs',
      'lib',
      'modules',
      'node',
      'package.json',
    ]);
    expect(readdirSync(join(current, 'modules'))).toEqual(['chunk.mjs']);
    expect(readdirSync(join(current, 'lib'))).toEqual(['libc.so.6', 'libc.so.6.1']);
    expect(lstatSync(join(current, 'lib/libc.so.6')).isFile()).toBe(true);
    expect(lstatSync(join(current, 'kubectl-etcd')).mode & 0o777).toBe(0o755);
  });

  test('changes nothing when repeated', async () => {
    const { folder } = await leave();
    const before = lstatSync(join(folder, 'node')).mtimeMs;
    expect(await leave()).toEqual({ folder, changed: false });
    expect(lstatSync(join(folder, 'node')).mtimeMs).toBe(before);
  });

  test('switches to a new build, and keeps the previous one until the next run', async () => {
    const { folder: before } = await leave();
    writeFileSync(join(image, 'kubectl-etcd-agent.cjs'), 'of another build');
    const { folder, changed } = await leave();
    expect(changed).toBe(true);
    expect(folder).not.toBe(before);
    expect(existsSync(before)).toBe(true);
    expect(readFileSync(join(state, 'program/current/kubectl-etcd-agent.cjs'), 'utf8')).toBe('of another build');
    await leave();
    expect(existsSync(before)).toBe(false);
    expect(programs()).toHaveLength(2);
    writeFileSync(join(image, 'modules/chunk.mjs'), 'of another build');
    expect((await leave()).changed).toBe(true);
  });

  test('uses an uploaded program in place, and leaves unfinished uploads alone', async () => {
    await leave();
    const place = join(state, 'program/0.2.0-abc');
    await cp(image, place, { recursive: true });
    mkdirSync(join(state, 'program/.arriving.4711'));
    // The pod reaches it through a symlink.
    symlinkSync(place, join(work, 'link'));
    const brought = {
      folder: join(work, 'link'),
      node: join(work, 'link/node'),
      libraryFolders: [join(image, 'lib64')],
    };
    expect(await installAgentProgram(brought, state)).toEqual({ folder: place, changed: true });
    expect(readlinkSync(join(state, 'program/current'))).toBe('0.2.0-abc');
    expect(existsSync(join(place, 'lib'))).toBe(false);
    expect(programs()).toContain('.arriving.4711');
    expect(await installAgentProgram(brought, state)).toEqual({ folder: place, changed: false });
  });

  test('redoes a copy that a killed installer pod left unfinished', async () => {
    const { folder } = await leave();
    const [name = ''] = programs().filter((each) => each !== 'current');
    await rm(folder, { recursive: true });
    mkdirSync(join(state, 'program', `.${name}.part`));
    writeFileSync(join(state, 'program', `.${name}.part`, 'node'), 'half of it');
    symlinkSync('nowhere', join(state, 'program/.current.part'));
    await leave();
    expect(programs()).toEqual([name, 'current']);
    expect(readFileSync(join(folder, 'node'), 'utf8')).toContain('node 1');
  });

  test("links the command into the PATH, but never replaces someone else's file", async () => {
    const link = join(work, 'usr/local/bin/kubectl-etcd');
    await createCommandSymlink(work, state);
    expect(readlinkSync(link)).toBe(join(state, 'program/current/kubectl-etcd'));
    await createCommandSymlink(work, state);
    expect(readlinkSync(link)).toBe(join(state, 'program/current/kubectl-etcd'));
    await rm(link);
    writeFileSync(link, 'of somebody else');
    await createCommandSymlink(work, state);
    expect(readFileSync(link, 'utf8')).toBe('of somebody else');
  });

  test('returns a warning if the link cannot be created', async () => {
    writeFileSync(join(work, 'usr'), 'as read-only as can be');
    expect(await createCommandSymlink(work, state)).toMatch(
      /^cannot create \/usr\/local\/bin\/kubectl-etcd: .*program\/current\/kubectl-etcd$/,
    );
  });
});
