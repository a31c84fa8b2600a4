import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { execFileSync, spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmod, mkdir, readdir, stat, symlink, truncate, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { DirectoryStore } from '../../../../core/backups/store/directory/directory-store.ts';
import type { Store } from '../../../../core/backups/store/store.ts';
import { until } from '../../../lab/command.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { inPieces, listed, readAll, storeSuite, withUrl } from '../../../support/suites/store.ts';

const never = new AbortController().signal;
let scratch: string;
beforeEach(() => void (scratch = temporaryFolder()));

const open = (directory: string, hostRoot?: string) =>
  DirectoryStore.open({ url: `file://${directory}`, directory, locality: 'shared', hostRoot });

describe('a directory store', () => {
  storeSuite({
    make: async () => ({ store: await open(join(scratch, 'kept')), elsewhere: await open(join(scratch, 'kept')) }),
  });

  test('creates its directory as 0700 and files as 0600', async () => {
    const store = await open(join(scratch, 'kept'));
    await store.write('secret', inPieces(Buffer.from('x')), {}, never);
    expect((await stat(join(scratch, 'kept'))).mode & 0o777).toBe(0o700);
    expect((await stat(join(scratch, 'kept/secret'))).mode & 0o777).toBe(0o600);
    expect(await readdir(join(scratch, 'kept'))).toEqual(['secret']);
  });

  test('keeps the mode of an existing directory', async () => {
    await mkdir(join(scratch, 'kept'));
    await chmod(join(scratch, 'kept'), 0o750);
    await (await open(join(scratch, 'kept'))).write('one', inPieces(Buffer.from('x')), {}, never);
    expect((await stat(join(scratch, 'kept'))).mode & 0o777).toBe(0o750);
  });

  test('does not create missing parent directories', async () => {
    const store = await open(join(scratch, 'mnt/backups'));
    expect(await store.exists(never)).toBe(false);
    const missing = { reason: 'store-directory-missing', message: withUrl(store) };
    await expect(store.write('one', inPieces(Buffer.from('x')), {}, never)).rejects.toMatchObject(missing);
    await expect(listed(store)).rejects.toMatchObject(missing);
    expect(await readdir(scratch)).toEqual([]);
  });

  test('rejects a path that is a file', async () => {
    await writeFile(join(scratch, 'file'), '');
    const store = await open(join(scratch, 'file'));
    for (const doing of [listed(store), store.write('one', inPieces(Buffer.from('x')), {}, never)]) {
      await expect(doing).rejects.toMatchObject({ reason: 'store-directory-missing' });
    }
  });

  test('lists no folders, links, hidden files or part files', async () => {
    await mkdir(join(scratch, 'folder'));
    await writeFile(join(scratch, '.hidden'), 'x');
    await writeFile(join(scratch, 'other.db.part'), 'x');
    await symlink('/etc/passwd', join(scratch, 'link'));
    await writeFile(join(scratch, 'file'), 'x');
    const store = await open(scratch);
    expect(await listed(store)).toEqual([['file', 1]]);
    // A symlink must not trick an agent into reading root-only files.
    for (const name of ['link', 'folder']) {
      await expect(readAll(store, name)).rejects.toMatchObject({ reason: 'store-file-missing' });
    }
    await expect(store.write('link', inPieces(Buffer.from('x')), {}, never)).rejects.toMatchObject({
      reason: 'store-file-exists',
    });
  });

  test('cleans up only its own old part files', async () => {
    const old = new Date(Date.now() - 7_200_000);
    const left = '.a.db.0123456789abcdef.part';
    for (const name of [left, '.a.db.fedcba9876543210.part', '.other.part', 'old.db', 'old.db.part']) {
      await writeFile(join(scratch, name), 'x');
    }
    for (const name of [left, '.other.part', 'old.db', 'old.db.part']) await utimes(join(scratch, name), old, old);
    const store = await open(scratch);
    expect(await store.sweep(3_600_000, never, (name) => name !== 'a.db')).toBe(0);
    expect(await store.sweep(3_600_000, never, (name) => name === 'a.db')).toBe(1);
    expect((await readdir(scratch)).sort()).toEqual(
      ['.a.db.fedcba9876543210.part', '.other.part', 'old.db', 'old.db.part'].sort(),
    );
  });

  test('reports a file truncated during a read', async () => {
    const store = await open(scratch);
    await store.write('cut', inPieces(Buffer.alloc(8 * 1024 ** 2)), {}, never);
    const reading = (async () => {
      for await (const bytes of store.read('cut', undefined, never)) {
        expect(bytes.length).toBeGreaterThan(0);
        await truncate(join(scratch, 'cut'), 1024 ** 2);
      }
    })();
    await expect(reading).rejects.toMatchObject({ reason: 'store-interrupted' });
  });

  test('writes chunks of any size from a source that reuses its buffer', async () => {
    const chunks = [5 * 1024 ** 2 + 1, 0, 7, 1024 ** 2, 100_000].map((sizeBytes) => randomBytes(sizeBytes));
    const reused = Buffer.alloc(6 * 1024 ** 2);
    async function* source() {
      for (const chunk of chunks) {
        yield await Promise.resolve(reused.subarray(0, chunk.copy(reused)));
        reused.fill(0);
      }
    }
    const store = await open(scratch);
    await store.write('mixed', source(), {}, never);
    expect((await readAll(store, 'mixed')).equals(Buffer.concat(chunks))).toBe(true);
  });

  test('reports a part file deleted during a write', async () => {
    const store = await open(scratch);
    async function* source() {
      yield Buffer.from('x');
      // The write is still under way, and may just have changed the file's time.
      await store.sweep(-1_000, never);
    }
    await expect(store.write('slow', source(), {}, never)).rejects.toMatchObject({ reason: 'store-interrupted' });
    expect(await readdir(scratch)).toEqual([]);
  });

  test("resolves symlinks relative to the host's root", async () => {
    // /backups links to /data/etcd on the host. The kernel would resolve that link against this process's root instead.
    await mkdir(join(scratch, 'host/data/etcd'), { recursive: true });
    await symlink('/data/etcd', join(scratch, 'host/backups'));
    const store = await open('/backups/daily', join(scratch, 'host'));
    await store.write('one', inPieces(Buffer.from('x')), {}, never);
    expect(await readdir(join(scratch, 'host/data/etcd/daily'))).toEqual(['one']);
    expect(await listed(store)).toEqual([['one', 1]]);
  });
});

describe('a store on a full or read-only disk', () => {
  const diskBytes = 4 * 1024 ** 2;
  let disk: string;
  beforeEach(async () => {
    disk = join(scratch, 'disk');
    await mkdir(disk);
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${diskBytes}`, 'tmpfs', disk]);
  });
  afterEach(() => {
    execFileSync('umount', [disk]);
  });

  test('reports lack of space before writing if the size is known', async () => {
    const store = await open(disk);
    let asked = false;
    // oxlint-disable-next-line typescript/require-await
    async function* source() {
      asked = true;
      yield Buffer.alloc(1);
    }
    const writing = store.write('large', source(), { expectedBytes: 2 * diskBytes }, never);
    await expect(writing).rejects.toMatchObject({ reason: 'store-full' });
    expect(asked).toBe(false);
  });

  test('reports lack of space during a write and deletes the part file', async () => {
    const store = await open(disk);
    await store.write('small', inPieces(Buffer.alloc(1000)), {}, never);
    const writing = store.write('large', inPieces(Buffer.alloc(2 * diskBytes)), {}, never);
    await expect(writing).rejects.toMatchObject({ reason: 'store-full', message: withUrl(store) });
    expect(await readdir(disk)).toEqual(['small']);
    await store.write('fits', inPieces(Buffer.alloc(diskBytes / 2)), {}, never);
  });

  test('reports a read-only disk as forbidden', async () => {
    execFileSync('mount', ['-o', 'remount,ro', disk]);
    const store = await open(disk);
    expect(await listed(store)).toEqual([]);
    const writing = store.write('one', inPieces(Buffer.from('x')), {}, never);
    await expect(writing).rejects.toMatchObject({ reason: 'store-forbidden' });
  });
});

/** Simulates a dead NFS server with a FUSE mount whose requests nobody reads. */
describe('a store on a file system that hangs', () => {
  let mounted: string;
  let server: ChildProcess;
  beforeEach(async () => {
    mounted = join(scratch, 'mounted');
    await mkdir(mounted);
    const options = 'fd=3,rootmode=40000,user_id=0,group_id=0';
    const script = `exec 3<>/dev/fuse; mount -i -t fuse -o ${options} none ${mounted} && echo mounted; exec sleep 60`;
    server = spawn('sh', ['-c', script], { stdio: ['ignore', 'pipe', 'inherit'] });
    if (server.stdout !== null) await once(server.stdout, 'data');
  });
  const end = async () => {
    if (server.exitCode !== null || server.signalCode !== null) return;
    server.kill();
    await once(server, 'exit');
    execFileSync('umount', ['-l', mounted]);
  };
  afterEach(end);

  test('can be aborted, blocks only one thread, and works again once the file system recovers', async () => {
    const [store, again] = [await open(mounted), await open(mounted)];
    const late = new Error('that is long enough');
    await expect(listed(store, abortedSoon(late))).rejects.toBe(late);
    const refused = { reason: 'store-hangs', message: withUrl(store) };
    for (const ask of [
      () => open(mounted),
      () => listed(again),
      () => again.stat('one', never),
      () => readAll(again, 'one'),
      () => again.write('one', inPieces(Buffer.from('x')), {}, never),
      () => again.delete('one', never),
      () => again.sweep(0, never),
    ]) {
      await expect(ask()).rejects.toMatchObject(refused);
    }
    const other = await open(scratch);
    await other.write('one', inPieces(Buffer.from('x')), {}, never);

    await end();
    // The hung call returns on another thread.
    const hasReturned = () => listed(again).then(() => true as const, String);
    await until('the hung call to return', hasReturned, { timeoutMs: 5_000 });
    await again.write('one', inPieces(Buffer.from('x')), {}, never);
    expect(await listed(again)).toEqual([['one', 1]]);
  }, 20_000);

  test.each<[string, (store: Store, signal: AbortSignal) => Promise<unknown>]>([
    ['a stat', (store, signal) => store.stat('one', signal)],
    ['a read', (store, signal) => readAll(store, 'one', undefined, signal)],
    ['a write', (store, signal) => store.write('one', inPieces(Buffer.from('x')), {}, signal)],
  ])(
    'rejects %s with the abort reason when it is aborted',
    async (_what, ask) => {
      const late = new Error('that is long enough');
      await expect(ask(await open(mounted), abortedSoon(late))).rejects.toBe(late);
    },
    20_000,
  );
});

function abortedSoon(reason: Error): AbortSignal {
  const aborting = new AbortController();
  setTimeout(() => aborting.abort(reason), 50);
  return aborting.signal;
}
