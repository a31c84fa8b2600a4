import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { backupNodeOrder } from '../../agent/backup/node-order.ts';
import type { BackupEvent } from '../../core/backups/messages.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import { operationApi } from '../../core/api/routes/operations.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { checkSignature } from '../../core/backups/seal/sign.ts';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../../plugin/connect/agent/connection.ts';
import { asking, lastOf } from '../support/local/ask-agents.ts';
import { expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { rawGet } from '../support/local/raw-endpoints.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { until } from '../support/local/until.ts';
import { snapshotFilesIn } from '../support/suites/snapshot-files.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/**
 * Real etcd and real agents over mutual TLS, with one directory acting as a volume shared by all three. The cases build
 * on each other.
 */
let work: string;
let cluster: LocalCluster;
let connection: ClusterConnection;
const nodes = ['n1', 'n2', 'n3'];
const within = () => AbortSignal.timeout(30_000);

const etcdctl = (...argv: string[]) => cluster.etcdctl('n1', argv);

/** Uses stdin, because the value is too large for an argument. */
const putMebibyte = (key: string) => cluster.etcdctl('n1', ['put', key], 'v'.repeat(1024 * 1024));

const memberStatus = (field: 'dbSize' | 'revision') =>
  Number(new RegExp(`"${field}":(\\d+)`).exec(etcdctl('endpoint', 'status', '-w', 'json'))?.[1]);
const compact = () => etcdctl('compact', '--physical', `${memberStatus('revision')}`);

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  for (let key = 0; key < 20; key += 1) etcdctl('put', `/registry/things/${key}`, 'v'.repeat(key));
  // Do this last: etcdctl blocks this process, which would make pending connections time out.
  connection = await connectByAccessFile(cluster.accessFile, within());
});

const { ask, events, drills } = asking(() => connection);

const directory = (name: string) => {
  const path = join(work, name);
  mkdirSync(path, { recursive: true });
  return path;
};
const adHoc = (path: string): StoreReference => ({ definition: { url: `node://${path}` } });

describe('an on-demand backup', () => {
  test('writes a valid snapshot to the store, signs it and reads it back', async () => {
    const path = directory('one');
    const done = await lastOf(events('n2', backupApi.take.request({ body: { store: adHoc(path), compress: 'zstd' } })));
    if (done?.event !== 'done') throw new Error(JSON.stringify(done));
    expect(snapshotFilesIn(path)).toEqual([done.name, `${done.name}.json`]);
    expect(readFileSync(join(path, 'README.txt'), 'utf8')).toContain('etcdutl snapshot restore');
    expect(done.name).toMatch(/^local-\d{8}T\d{6}Z\.db\.zst$/);
    const manifest = parseManifest(readFileSync(join(path, `${done.name}.json`), 'utf8'), 'it');
    expect(manifest).toEqual(done.manifest);
    expect(manifest).toMatchObject({
      node: 'n2',
      cluster: { name: 'local' },
      verified: { how: 'read-back' },
      stored: { name: done.name },
    });
    const authority = readFileSync(join(cluster.member('n1').directory, 'state/access/ca.crt'), 'utf8');
    expect(checkSignature(manifest, [authority])).toMatchObject({ by: 'n2', kind: 'node' });

    const plain = join(work, 'plain.db');
    execFileSync('zstd', ['-q', '-d', join(path, done.name), '-o', plain]);
    const ran = await runPlugin(['snapshot', 'verify', plain, '-o', 'json'], {
      environment: cluster.environment,
      cwd: work,
    });
    expectCode(ran, 0);
    expect(statSync(join(path, done.name)).mode & 0o777).toBe(0o600);
    const { newestVerified } = await ask('n2', backupApi.state.request());
    expect(newestVerified).toMatchObject({ name: done.name, revision: manifest.revision, verified: 'read-back' });
  });

  test('reports the specific reason for each failure', async () => {
    const file = join(work, 'one', readdirSync(join(work, 'one'))[0] ?? '');
    const failed = await lastOf(events('n1', backupApi.take.request({ body: { store: adHoc(file) } })));
    expect(failed).toMatchObject({ event: 'failed', failure: { node: 'n1' } });
    const pki = await lastOf(
      events('n1', backupApi.take.request({ body: { store: adHoc(directory('one')), withPki: true } })),
    );
    expect(pki).toMatchObject({ event: 'failed', failure: { reason: 'pki-needs-encryption' } });
    const refused = await lastOf(events('n1', backupApi.take.request({ body: { store: { name: 'nowhere' } } })));
    expect(refused).toMatchObject({ event: 'failed', failure: { reason: 'unknown-store' } });
  });

  test('tests, prunes and verifies a store; pruning keeps the newest backup, and everything if there are no rules', async () => {
    const path = directory('one');
    for (const node of nodes) {
      expect(await lastOf(events(node, backupApi.take.request({ body: { store: adHoc(path) } })))).toMatchObject({
        event: 'done',
      });
    }
    const store = adHoc(path);
    expect(await ask('n1', storeApi.test.request({ body: { store } }))).toMatchObject({
      locality: 'node',
      refusesToReplace: true,
    });
    const prune = (rules: object, dryRun: boolean) =>
      ask('n3', storeApi.prune.request({ body: { store, rules, dryRun } }));
    expect((await prune({}, false)).removed).toEqual([]);
    expect((await prune({ last: 1 }, true)).removed).toHaveLength(3);
    expect(snapshotFilesIn(path)).toHaveLength(8);
    expect((await prune({ last: 1 }, false)).kept).toHaveLength(1);
    const [left = '', manifest] = snapshotFilesIn(path);
    expect(manifest).toBe(`${left}.json`);
    expect(await lastOf(events('n1', storeApi.verify.request({ body: { store, name: left } })))).toMatchObject({
      event: 'done',
    });
    execFileSync('dd', [
      'if=/dev/zero',
      `of=${join(path, left)}`,
      'bs=1',
      'seek=4000',
      'count=8',
      'conv=notrunc',
      'status=none',
    ]);
    expect(await lastOf(events('n1', storeApi.verify.request({ body: { store, name: left } })))).toMatchObject({
      event: 'failed',
      failure: { reason: 'backup-altered' },
    });
  });
});

describe('an interrupted upload', () => {
  beforeAll(() => {
    for (let key = 0; key < 120; key += 1) putMebibyte(`/big/${key}`);
  }, 60_000);
  // Remove the data so that later tests don't have to copy it.
  afterAll(() => {
    etcdctl('del', '/big/', '--prefix');
    compact();
    for (const node of nodes) etcdctl('defrag', '--endpoints', cluster.member(node).clientUrl);
  }, 60_000);

  test('leaves no complete-looking backup when the agent is killed, and a later run deletes the leftovers', async () => {
    const path = directory('killed');
    const telling = events('n3', backupApi.take.request({ body: { store: adHoc(path), compress: 'none' } }));
    for (;;) {
      const { value } = (await telling.next()) as { value: BackupEvent | undefined };
      if (value?.event === 'progress' && value.doneBytes > 0) break;
      if (value === undefined || value.event === 'done') throw new Error('it was over too soon');
    }
    await cluster.killAgent('n3');
    await expect(lastOf(telling)).rejects.toThrow();
    const left = readdirSync(path);
    expect(left.length).toBeGreaterThan(0);
    expect(left.filter((name) => name.endsWith('.json') || name.endsWith('.db'))).toEqual([]);
    for (const name of left) utimesSync(join(path, name), new Date('2026-01-01'), new Date('2026-01-01'));
    await cluster.restartAgent('n3');
    const done = await lastOf(events('n3', backupApi.take.request({ body: { store: adHoc(path), compress: 'none' } })));
    if (done?.event !== 'done') throw new Error(JSON.stringify(done));
    expect(snapshotFilesIn(path)).toEqual([done.name, `${done.name}.json`]);
  }, 60_000);

  test('stops and leaves nothing when the client disconnects', async () => {
    const path = directory('hung-up');
    const stop = new AbortController();
    const telling = events(
      'n1',
      backupApi.take.request({ body: { store: adHoc(path), compress: 'none' } }),
      stop.signal,
    );
    for await (const event of telling) if (event.event === 'progress') break;
    stop.abort();
    await until(() => readdirSync(path).length === 0, { why: () => readdirSync(path).join() });
    const { underWay } = await ask('n1', backupApi.state.request());
    expect(underWay).toEqual([]);
  }, 60_000);
});

describe('a drill', () => {
  test('restores, starts and compares the latest backup, and records the result', async () => {
    const path = directory('drilled');
    await lastOf(events('n2', backupApi.take.request({ body: { store: adHoc(path) } })));
    const done = await lastOf(drills('n1', { store: adHoc(path), snapshot: 'latest' }));
    const { runs } = await ask('n1', backupApi.state.request());
    expect(done).toMatchObject({ event: 'done', report: { from: 'stored', parts: expect.any(Array) } });
    expect(runs[0]).toMatchObject({ kind: 'drill', result: 'done', name: snapshotFilesIn(path)[0] });
    expect(existsSync(join(cluster.member('n1').directory, 'state/drill'))).toBe(false);
  }, 60_000);

  test('fails for an altered backup and for an empty store', async () => {
    const path = directory('drilled');
    const name = snapshotFilesIn(path).find((candidate) => !candidate.endsWith('.json')) ?? '';
    const dd = [
      'if=/dev/zero',
      `of=${join(path, name)}`,
      'bs=1',
      'seek=4000',
      'count=8',
      'conv=notrunc',
      'status=none',
    ];
    execFileSync('dd', dd);
    expect(await lastOf(drills('n1', { store: adHoc(path), snapshot: name }))).toMatchObject({ event: 'failed' });
    const empty = { store: adHoc(directory('empty')), snapshot: 'latest' };
    expect(await lastOf(drills('n1', empty))).toMatchObject({ failure: { reason: 'no-snapshot' } });
  }, 60_000);
});

describe('stores and schedules', () => {
  test('refuses a schedule that would always fail', async () => {
    const encryptTo = [`age1${'q'.repeat(58)}`];
    await ask(
      'n1',
      storeApi.set.request({ body: { store: { name: 'sealed', url: `node://${directory('sealed')}`, encryptTo } } }),
    );
    const schedule = { name: 'sealed', cron: '0 0 * * *', store: 'sealed', keep: {} };
    const put = (more: object) => ask('n1', scheduleApi.set.request({ body: { schedule: { ...schedule, ...more } } }));
    const open = { withPki: true, encryptTo: [] };
    await expect(put(open)).rejects.toMatchObject({ reason: 'pki-needs-encryption' });
    await expect(put({ cron: '61 * * * *' })).rejects.toMatchObject({ reason: 'bad-cron' });
    await expect(put({ store: 'nowhere' })).rejects.toMatchObject({ reason: 'unknown-store' });
    await ask('n1', storeApi.remove.request({ body: { name: 'sealed' } }));
  });

  test("drills a backup before it is encrypted if the nodes can't decrypt it, and says so", async () => {
    const path = directory('sealed-drill');
    const encryptTo = [await identityToRecipient(await generateIdentity())];
    const store = { name: 'to-drill', url: `node://${path}`, encryptTo };
    await ask('n1', storeApi.set.request({ body: { store } }));
    const schedule = { name: 'drilled', cron: '0 0 1 1 *', store: 'to-drill', keep: {}, jitterSeconds: 0 };
    const drill = { cron: '* * * * *' };
    await ask('n1', scheduleApi.set.request({ body: { schedule: { ...schedule, drill } } }));
    const drilled = async () => {
      const states = await Promise.all(nodes.map((node) => ask(node, backupApi.state.request())));
      // Once one node has run the drill, the other nodes record it as `settled`.
      const own = states.flatMap(({ runs }) => runs).filter(({ result }) => result !== 'settled');
      return own.find((run) => run.kind === 'drill' && run.schedule === 'drilled');
    };
    let run = await drilled();
    for (const endMs = Date.now() + 100_000; run === undefined && Date.now() < endMs; run = await drilled()) {
      await sleep(500);
    }
    await ask('n1', scheduleApi.remove.request({ body: { name: 'drilled' } }));
    const [name = '', beside = ''] = snapshotFilesIn(path);
    expect([name.endsWith('.db.zst.age'), beside]).toEqual([true, `${name}.json`]);
    const { revision } = parseManifest(readFileSync(join(path, beside), 'utf8'), beside);
    expect(run).toMatchObject({ result: 'done', drill: { from: 'before-sealing', snapshot: name, revision } });
    await ask('n1', storeApi.remove.request({ body: { name: 'to-drill' } }));
  }, 150_000);

  const secret = 'a-secret-that-nobody-may-see';

  test('stores the definitions on every node without exposing their secrets', async () => {
    const store = {
      name: 'offsite',
      url: 's3://backups/prod',
      credentials: { kind: 's3', accessKeyId: 'AKIA', secretAccessKey: secret },
      options: { endpoint: 'http://127.0.0.1:9' },
    };
    const put = await ask('n1', storeApi.set.request({ body: { store } }));
    expect(put).toMatchObject({
      store: { version: 1, credentials: { kind: 's3', accessKeyId: 'AKIA' }, by: 'tester@local' },
      told: nodes,
      unreached: [],
    });
    expect(JSON.stringify(put)).not.toContain(secret);
    for (const node of nodes) {
      const file = join(cluster.member(node).directory, 'state/access/register.json');
      expect(readFileSync(file, 'utf8')).toContain(secret);
      expect(statSync(file).mode & 0o777).toBe(0o600);
      for (const path of [storeApi.list.path, '/v1/access', backupApi.state.path, '/v1/agent']) {
        using session = await openSession(connection, getNodeByName(connection, node), within());
        let text = '';
        for await (const piece of (await session.stream(rawGet(path), within())).bytes) text += piece.toString();
        expect(text).not.toContain(secret);
      }
    }
    expect(etcdctl('get', '/registry', '--prefix')).not.toContain(secret);
    // The failure for an unreachable endpoint must not contain the secret.
    const failed = await lastOf(events('n1', backupApi.take.request({ body: { store: { name: 'offsite' } } })));
    expect(failed?.event).toBe('failed');
    expect(JSON.stringify(failed)).not.toContain(secret);
    for (const node of nodes) {
      expect(readFileSync(join(cluster.member(node).directory, 'agent.log'), 'utf8')).not.toContain(secret);
    }
    expect(readFileSync(cluster.accessFile, 'utf8')).not.toContain(secret);
    // The next command copies the store into the access file.
    await runPlugin(['status'], { environment: cluster.environment, cwd: work });
    expect(readFileSync(cluster.accessFile, 'utf8')).toContain(secret);
    expect(statSync(cluster.accessFile).mode & 0o777).toBe(0o600);
  }, 60_000);

  test('removing a store deletes it and its secret from every node', async () => {
    await ask('n2', storeApi.remove.request({ body: { name: 'offsite' } }));
    for (const node of nodes) {
      expect((await ask(node, storeApi.list.request())).stores).toEqual([]);
      expect(readFileSync(join(cluster.member(node).directory, 'state/access/register.json'), 'utf8')).not.toContain(
        secret,
      );
    }
  });

  test('takes one backup per scheduled time even if the first agent in line is killed, and defragments afterwards', async () => {
    for (let write = 0; write < 24; write += 1) putMebibyte('/overwritten');
    compact();
    const path = directory('ticks');
    await ask(
      'n1',
      storeApi.set.request({ body: { store: { name: 'volume', url: `node://${path}`, encryptTo: [] } } }),
    );
    const schedule = {
      name: 'often',
      cron: '* * * * *',
      store: 'volume',
      keep: { last: 5 },
      jitterSeconds: 0,
      defrag: { freePercent: 50 },
    };
    const { told } = await ask('n1', scheduleApi.set.request({ body: { schedule } }));
    expect(told).toEqual(nodes);
    const snapshots = () => readdirSync(path).filter((name) => name.endsWith('.json'));
    const wait = (condition: () => boolean | Promise<boolean>, timeoutMs: number) =>
      until(condition, { timeoutMs, intervalMs: 100, why: () => `${snapshots().join()} after ${String(condition)}` });
    await wait(() => snapshots().length === 1, 80_000);
    await wait(() => memberStatus('dbSize') < 5e6, 40_000);
    // Wait for the defrag operation to close on every agent, because an agent does nothing else until then.
    for (const node of nodes) {
      const kept = async () => (await ask(node, operationApi.list.request())).operations;
      await wait(async () => (await kept()).some(({ closed }) => closed), 20_000);
      expect(await kept()).toMatchObject([{ plan: { kind: 'defrag', by: 'schedule often', nodes } }]);
    }
    const nextTickMs = Math.ceil(Date.now() / 60_000) * 60_000;
    const [first = ''] = backupNodeOrder('local often backup', nextTickMs, nodes);
    await cluster.killAgent(first);
    await wait(() => snapshots().length === 2, 80_000);
    const manifests = snapshots().map((name) => parseManifest(readFileSync(join(path, name), 'utf8'), name));
    const second = manifests.find((manifest) => manifest.schedule?.tick === new Date(nextTickMs).toISOString());
    expect(second?.node).not.toBe(first);
    expect(new Set(manifests.map((manifest) => manifest.schedule?.tick)).size).toBe(2);
    await cluster.restartAgent(first);
    const state = await ask(second?.node ?? '', backupApi.state.request());
    expect(state.runs[0]).toMatchObject({ kind: 'backup', schedule: 'often', result: 'done', store: 'volume' });
    expect(existsSync(join(path, `${second?.stored?.name}`))).toBe(true);
  }, 200_000);
});
