import { describe, expect, jest, test } from '@jest/globals';
import { statfsSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { BackupDiskGuard } from '../../../agent/backup/node-disks.ts';
import { BackupStoreManager } from '../../../agent/backup/node-stores.ts';
import { storeRoutes } from '../../../agent/backup/store-routes.ts';
import { takeBackup, type TakeBackupOptions } from '../../../agent/backup/take.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { findExactRoute } from '../../../core/api/server/route.ts';
import { publishSnapshot } from '../../../core/backups/publish.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { manifestOf, storedBackups } from './stored-backups.ts';
import { EtcdData, openBackup } from './year/busy-member.ts';

const { signal } = new AbortController();
const name = 'prod-20201124T101502Z.db';
const newBytes = () => ReadableStream.from([Buffer.from('new')]);

test('refuses a backup if files or manifests have taken all its possible names', async () => {
  await using stored = await storedBackups();
  for (let second = 10; second < 30; second += 1) {
    await stored.put(`prod-daily-20201124T1015${second}Z.db${second % 2 === 0 ? '' : '.json'}`);
  }
  const names = await stored.names();
  // The refusal comes before the first byte is read, so no etcd is needed.
  const options = {
    node: 'cp1',
    store: stored.store,
    seal: { compress: 'none', encryptTo: [] },
    cluster: { name: 'prod' },
    schedule: { name: 'daily', tick: '2020-11-24T10:15:10Z' },
    owner: { history: emptyHistory },
    open: () => Promise.resolve({ source: {} }),
    signal,
    onEvent: () => undefined,
  } as unknown as TakeBackupOptions;
  await expect(takeBackup(options)).rejects.toMatchObject({ reason: 'backup-names-taken' });
  expect(await stored.names()).toEqual(names);
});

test('a backup is dated after its data was read, however long the store has made it wait', async () => {
  await using stored = await storedBackups();
  const stat = stored.store.stat.bind(stored.store);
  jest.spyOn(stored.store, 'stat').mockImplementationOnce(async (...request) => {
    await sleep(30);
    return await stat(...request);
  });
  const now = new EtcdData({ id: 'a', uid: 'uid-1', etcdClusterId: 'ab' }).at(5_000);
  const { stream } = openBackup({ node: 'cp1', isConfirmed: true, now });
  let readMs = Infinity;
  const bytes = (async function* () {
    readMs = Date.now();
    yield* stream.bytes;
  })();
  const { manifest } = await takeBackup({
    node: 'cp1',
    store: stored.store,
    seal: { compress: 'none', encryptTo: [] },
    cluster: { name: 'prod' },
    owner: { history: emptyHistory },
    open: () => Promise.resolve({ ...stream, bytes }),
    signal,
    onEvent: () => undefined,
  } as unknown as TakeBackupOptions);
  expect(Date.parse(manifest.time)).toBeGreaterThanOrEqual(readMs);
});

describe('publishing a snapshot', () => {
  const publish = (more: object) => {
    const [seal, alteredReason] = [{ compress: 'none', encryptTo: [] }, 'backup-altered'];
    const hooks = { describe: () => manifestOf(name), onReadBack: () => undefined };
    return publishSnapshot({
      name,
      plain: newBytes(),
      seal,
      alteredReason,
      writeOptions: {},
      signal,
      ...hooks,
      ...more,
    } as never);
  };

  test('never leaves the old manifest beside a replaced file', async () => {
    await using stored = await storedBackups();
    await stored.put(name, manifestOf(name));
    let namesOnceReplaced;
    const onNamed = async () => (namesOnceReplaced = await stored.names());
    await publish({ store: stored.store, writeOptions: { replace: true }, onNamed });
    expect(namesOnceReplaced).toEqual([name]);
  });

  test("doesn't delete the backup of another writer that may have won the name", async () => {
    await using stored = await storedBackups();
    const write = stored.store.write.bind(stored.store);
    jest.spyOn(stored.store, 'write').mockImplementationOnce(async (...request) => {
      const result = await write(...request);
      await stored.put(name, manifestOf(name));
      return { ...result, exclusive: 'by-looking' };
    });
    await expect(publish({ store: stored.store })).rejects.toMatchObject({ reason: 'backup-altered' });
    expect(await stored.names()).toEqual([name, `${name}.json`]);
  });
});

describe("a store on the node's disk", () => {
  /** @param rootDisk any directory on the disk that counts as the root disk. */
  function storesOn(directory: string, rootDisk: () => string, reading: readonly string[] = []) {
    const url = `node://${directory}`;
    const installation = {
      register: () => ({ stores: [{ name: 'disk', version: 1, url, by: 'anna', at: '2026-01-01T00:00:00.000Z' }] }),
      askOthers: () => Promise.resolve([{ node: 'cp2', reply: { reading } }]),
    };
    const root = { localPath: () => Promise.resolve(rootDisk()) };
    const etcd = { find: () => Promise.reject(new Failure({ reason: 'etcd-silent', what: 'there is no etcd' })) };
    const disks = new BackupDiskGuard({ root, etcd, installation, stateDirectory: temporaryFolder() } as never);
    const stores = new BackupStoreManager({ hostRoot: '/', disks, installation } as never);
    const open = async () => (await stores.open({ name: 'disk' }, signal)).store;
    return { url, stores, open, dependencies: { installation } };
  }

  test('takes no backup once its volume is unmounted', async () => {
    await using stored = await storedBackups();
    // Like a real volume, the directory is on a different device from /proc.
    let rootDisk = '/proc';
    const store = await storesOn(stored.directory, () => rootDisk).open();
    await store.write('mounted', newBytes(), {}, signal);
    rootDisk = stored.directory;
    await expect(store.write('unmounted', newBytes(), {}, signal)).rejects.toMatchObject({
      reason: 'store-not-mounted',
    });
    expect(await stored.names()).toEqual(['mounted']);
  });

  test('takes no backup that would use the space reserved for etcd', async () => {
    await using stored = await storedBackups();
    const { bavail, bsize } = statfsSync(stored.directory);
    const store = await storesOn(stored.directory, () => stored.directory).open();
    const writing = store.write(name, newBytes(), { expectedBytes: bavail * bsize - 2 ** 27 }, signal);
    await expect(writing).rejects.toMatchObject({ reason: 'store-full' });
    expect(await stored.names()).toEqual([]);
  });

  test('serves no file through a symbolic link', async () => {
    await using stored = await storedBackups();
    await stored.put('ca.key');
    symlinkSync('ca.key', join(stored.directory, name));
    await expect(stored.store.read(name, undefined, signal).next()).rejects.toMatchObject({
      reason: 'store-file-missing',
    });
  });

  test.each([
    ['this agent reads it', storeApi.deleteSnapshots, 'here', 'snapshot-in-use'],
    ['another agent reads it', storeApi.deleteSnapshots, 'peer', 'snapshot-in-use'],
    ['a restore is open', storeApi.prune, 'restore', 'operation-open'],
  ])('keeps a backup while %s', async (_, { method, path }, reader, reason) => {
    await using stored = await storedBackups();
    await stored.put(name, manifestOf(name));
    const node = storesOn(stored.directory, () => '/', reader === 'peer' ? [`node://${stored.directory} ${name}`] : []);
    if (reader === 'here') node.stores.hold(node.url, name);
    const routes = storeRoutes({ ...node, peers: () => [], findOpenRestore: () => 'r-2345' } as never);
    const json = () => ({ store: { name: 'disk' }, names: [name], dryRun: false });
    const reply = findExactRoute(routes, method, path)?.handle({ query: new URLSearchParams(), json, signal } as never);
    await expect(reply).rejects.toMatchObject({ reason });
    expect(await stored.names()).toEqual([name, `${name}.json`]);
  });
});
