import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdir, readdir, readFile, stat, symlink, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { openStore } from '../../../core/backups/store/open-store.ts';
import type { StoreConnectionConfig } from '../../../core/backups/store/definition.ts';
import { inPieces, listed, readAll, storeSuite } from '../../support/suites/store.ts';
import { startTcpProxy, type TcpProxy } from './fault-proxy.ts';
import { killInMidWrite } from './killed.ts';
import { makeKey, startSftp, type SftpServer } from './sftp-server.ts';

const { signal } = new AbortController();
let server: SftpServer;
let folders = 0;
beforeAll(async () => {
  server = await startSftp();
}, 120_000);
afterAll(async () => {
  await server.stop();
});

const open = (folder: string, more: Partial<StoreConnectionConfig> = {}) =>
  openStore(
    {
      url: server.url(folder),
      credentials: { kind: 'sftp', privateKey: server.privateKey },
      options: { hostKeys: [server.hostKey] },
      ...more,
    },
    { signal, onNode: true },
  );

describe('SFTP', () => {
  storeSuite({
    make: async () => {
      const folder = `tests-${String((folders += 1))}`;
      return { store: await open(folder), elsewhere: await open(folder) };
    },
  });

  test('creates files that only their owner can access', async () => {
    const store = await open('modes');
    expect(await store.exists?.(signal)).toBe(false);
    await store.write('secret', inPieces(Buffer.from('x')), {}, signal);
    expect(await store.exists?.(signal)).toBe(true);
    await store.close();
    expect((await stat(join(server.files, 'modes'))).mode & 0o777).toBe(0o700);
    expect((await stat(join(server.files, 'modes/secret'))).mode & 0o777).toBe(0o600);
    expect(await readdir(join(server.files, 'modes'))).toEqual(['secret']);
  });

  test('gets a checksum from a server that can run commands, and still writes to a server that cannot', async () => {
    const bytes = randomBytes(17 * 1024 ** 2);
    const whole = { sizeBytes: bytes.length, exclusive: 'by-store' };
    const sha256 = createHash('sha256').update(bytes).digest('hex');
    const store = await open('digests');
    expect(await store.write('one', inPieces(bytes), {}, signal)).toEqual({ ...whole, sha256 });
    await store.close();
    const strict = await startSftp({ forceCommand: 'internal-sftp' });
    try {
      const other = await open('digests', {
        url: strict.url('digests'),
        credentials: { kind: 'sftp', privateKey: strict.privateKey },
        options: { hostKeys: [strict.hostKey] },
      });
      expect(await other.write('one', inPieces(bytes), {}, signal)).toEqual(whole);
      await other.close();
    } finally {
      await strict.stop();
    }
  });

  test('does not create missing parent directories', async () => {
    const store = await open('above/below');
    const missing = { reason: 'store-directory-missing' };
    await expect(store.write('one', inPieces(Buffer.from('x')), {}, signal)).rejects.toMatchObject(missing);
    await expect(listed(store)).rejects.toMatchObject(missing);
    await store.close();
  });

  test('lists and reads only regular files, and sweeps only old partial files', async () => {
    const folder = join(server.files, 'mixed');
    await mkdir(join(folder, 'folder'), { recursive: true });
    await symlink('/etc/passwd', join(folder, 'link'));
    const old = new Date(Date.now() - 7_200_000);
    for (const name of ['file', '.hidden', '.a.0123456789abcdef.part', '.b.0123456789abcdef.part', 'x.part']) {
      await writeFile(join(folder, name), 'x');
    }
    for (const name of ['file', '.hidden', '.a.0123456789abcdef.part', 'x.part']) {
      await utimes(join(folder, name), old, old);
    }
    const store = await open('mixed');
    expect(await listed(store)).toEqual([['file', 1]]);
    for (const name of ['link', 'folder']) {
      await expect(readAll(store, name)).rejects.toMatchObject({ reason: 'store-file-missing' });
    }
    expect(await store.sweep(3_600_000, signal, (name) => name !== 'a')).toBe(0);
    expect(await store.sweep(3_600_000, signal, (name) => name === 'a')).toBe(1);
    expect(await readdir(folder)).not.toContain('.a.0123456789abcdef.part');
    expect(await readdir(folder)).toContain('.b.0123456789abcdef.part');
    await store.close();
  });

  test('reports a full disk, both before and during a write', async () => {
    const folder = join(server.files, 'small');
    await mkdir(folder);
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'tmpfs', folder]);
    const store = await open('small');
    try {
      const full = { reason: 'store-full' };
      const large = () => inPieces(Buffer.alloc(8 * 1024 ** 2));
      await expect(store.write('large', large(), { expectedBytes: 8e6 }, signal)).rejects.toMatchObject(full);
      await expect(store.write('large', large(), {}, signal)).rejects.toMatchObject(full);
      expect(await readdir(folder)).toEqual([]);
    } finally {
      await store.close();
      execFileSync('umount', [folder]);
    }
  });
});

describe('host keys', () => {
  const use = async (hostKeys: string[]) => {
    const store = await open('hosts', { options: { hostKeys } });
    try {
      return await listed(store);
    } finally {
      await store.close();
    }
  };

  test("trusts any of the server's keys when pinned as a line or a fingerprint", async () => {
    const rsa = await readFile(join(server.directory, 'host_rsa.pub'), 'utf8');
    const fingerprint = execFileSync('ssh-keygen', ['-lf', join(server.directory, 'host.pub')], { encoding: 'utf8' });
    for (const pinned of [server.hostKey, rsa, fingerprint.split(' ')[1] ?? '']) {
      expect(await use([pinned])).toEqual([]);
    }
  });

  test('refuses the server when a different key is pinned', async () => {
    await makeKey(join(server.directory, 'other'), 'ed25519');
    const other = await readFile(join(server.directory, 'other.pub'), 'utf8');
    await expect(use([other])).rejects.toMatchObject({
      reason: 'store-host-key',
      what: expect.stringMatching(/host key of .* has changed/),
    });
  });

  test('refuses an unknown server, showing its fingerprint and how to pin it', async () => {
    const fingerprint = execFileSync('ssh-keygen', ['-lf', join(server.directory, 'host.pub')], { encoding: 'utf8' });
    const store = await open('hosts', { options: {} });
    const shown = { reason: 'store-host-key', exit: 5, why: expect.stringContaining(fingerprint.split(' ')[1] ?? '?') };
    await expect(listed(store)).rejects.toMatchObject(shown);
    await expect(listed(store)).rejects.toMatchObject({ next: expect.stringContaining('ssh-keyscan -p') });
    await store.close();
  });
});

describe('login', () => {
  test('accepts a key with a passphrase, and a key file on the node', async () => {
    const locked = await makeKey(join(server.directory, 'locked'), 'ed25519', 'open sesame');
    await server.authorize(await readFile(join(server.directory, 'locked.pub'), 'utf8'));
    for (const credentials of [
      { kind: 'sftp', privateKey: locked, passphrase: 'open sesame' },
      { kind: 'node-file', path: join(server.directory, 'user') },
    ] as const) {
      const store = await open('keys', { credentials });
      expect(await listed(store)).toEqual([]);
      await store.close();
    }
    await expect(open('keys', { credentials: { kind: 'sftp', privateKey: locked } })).rejects.toMatchObject({
      reason: 'store-credentials-missing',
    });
  });

  test('fails with a wrong key and password, without printing either', async () => {
    const stranger = await makeKey(join(server.directory, 'stranger'), 'ed25519');
    const store = await open('keys', { credentials: { kind: 'sftp', privateKey: stranger, password: 'hunter2' } });
    const refused = await listed(store).then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(refused).toMatchObject({ reason: 'store-credentials-refused' });
    expect(JSON.stringify(refused) + String(refused)).not.toMatch(/hunter2|BEGIN/);
    await store.close();
  });
});

describe('under faults', () => {
  let proxy: TcpProxy;
  const through = (folder: string) =>
    open(folder, { url: server.url(folder).replace(`:${server.port}/`, `:${proxy.port}/`) });
  beforeEach(async () => {
    proxy = await startTcpProxy({ host: server.address, port: server.port });
  });
  afterEach(async () => {
    await proxy.stop();
  });

  test('lists nothing from an interrupted write, and the next write succeeds', async () => {
    const store = await through('cut');
    async function* cut() {
      yield* inPieces(Buffer.alloc(4 * 1024 ** 2));
      proxy.cut();
      yield* inPieces(Buffer.alloc(4 * 1024 ** 2));
    }
    await expect(store.write('one', cut(), {}, signal)).rejects.toMatchObject({ reason: 'store-interrupted' });
    expect(await listed(store)).toEqual([]);
    // The server notices the disconnect a moment later. The partial file stays until a sweep.
    expect(await store.sweep(3_600_000, signal)).toBe(0);
    expect(await store.sweep(0, signal)).toBe(1);
    await store.write('one', inPieces(Buffer.from('x')), {}, signal);
    expect(await listed(store)).toEqual([['one', 1]]);
    await store.close();
  });

  test('reports an interrupted read', async () => {
    const store = await through('cut-read');
    await store.write('one', inPieces(Buffer.alloc(20 * 1024 ** 2)), {}, signal);
    const reading = (async () => {
      for await (const bytes of store.read('one', undefined, signal)) {
        expect(bytes.length).toBeGreaterThan(0);
        proxy.cut();
      }
    })();
    await expect(reading).rejects.toMatchObject({ reason: 'store-interrupted' });
    expect((await readAll(store, 'one')).length).toBe(20 * 1024 ** 2);
    await store.close();
  });

  test('reports an unreachable server', async () => {
    const store = await through('nowhere');
    await proxy.stop();
    await expect(listed(store)).rejects.toMatchObject({ reason: 'store-unreachable' });
    await store.close();
  });
});

test('lists no file from a killed writer, and a sweep removes the leftovers', async () => {
  await killInMidWrite({
    url: server.url('killed'),
    credentials: { kind: 'sftp', privateKey: server.privateKey },
    options: { hostKeys: [server.hostKey] },
  });
  const store = await open('killed');
  expect(await listed(store)).toEqual([]);
  expect(await store.sweep(3_600_000, signal)).toBe(0);
  expect(await store.sweep(0, signal)).toBe(1);
  expect(await readdir(join(server.files, 'killed'))).toEqual([]);
  await store.close();
});

test("a sweep also removes a killed writer's leftovers from a node directory", async () => {
  const directory = join(server.directory, 'directory');
  await killInMidWrite({ url: `node://${directory}` });
  const store = await openStore({ url: `node://${directory}` }, { signal, onNode: true });
  expect(await listed(store)).toEqual([]);
  expect(await store.sweep(0, signal)).toBe(1);
  expect(await readdir(directory)).toEqual([]);
});
