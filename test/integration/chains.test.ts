/**
 * Chains of increments: a real etcd and the built plugin. The agent runs in this process, so that the test can take an
 * increment without waiting for a full minute. The cases build on each other.
 */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { createAccessServices, type AccessServices } from '../../agent/access/open-access.ts';
import { BackupService, getScheduleByName } from '../../agent/backup/backup-service.ts';
import { takeIncrementalBackup } from '../../agent/backup/chain/take-increment.ts';
import { DrillService } from '../../agent/backup/drill/drill-service.ts';
import { drillRoutes } from '../../agent/backup/drill/routes.ts';
import { FetchedBackupCache } from '../../agent/backup/fetch/fetched-backups.ts';
import { backupRoutes } from '../../agent/backup/routes.ts';
import { ScheduleRunner } from '../../agent/backup/schedule/schedule-runner.ts';
import { readConfiguration } from '../../agent/configuration.ts';
import { NodeOperationService } from '../../agent/operation/operations.ts';
import { operationRoutes } from '../../agent/operation/routes.ts';
import { createLocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import { backupDiscoveryRoutes } from '../../agent/inspect/found-backups/routes.ts';
import { agentRoutes } from '../../agent/inspect/agent-routes.ts';
import type { RunRecord } from '../../core/backups/node-state.ts';
import { readSchedules, type ScheduleSpec } from '../../core/backups/schedule.ts';
import type { BackupProblemKind, BackupVerdict } from '../../core/backups/verdict.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { FieldDecrypter } from '../../core/backups/seal/sealed-field.ts';
import { KeyIndex } from '../../core/data/snapshot/increment/key-index.ts';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import type { ClusterConnection } from '../../plugin/connect/agent/connection.ts';
import { readIdentityFile } from '../../plugin/snapshot-source/identity-file.ts';
import type { ListedSnapshot } from '../../plugin/stores/catalog/list-rows.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { asking, lastOf } from '../support/local/ask-agents.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(120_000);

const work = temporaryFolder();
let etcdDirectory: string;
let cluster: LocalCluster;
let agent: AccessServices;
let backups: BackupService;
let drills: DrillService;
let connection: ClusterConnection;
const ended = new AbortController();

const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
const put = (key: string) => cluster.etcdctl('n1', ['put', key, 'v']);
const fullBackups = (schedule: string) =>
  backups.records.all.filter((run) => run.schedule === schedule && run.kind === 'backup' && run.result === 'done');
const manifestOf = (store: string, name: string) =>
  parseManifest(readFileSync(join(work, store, `${name}.json`), 'utf8'), name);

async function increment(name: string): Promise<string> {
  put(`/${name}/${Date.now()}`);
  const schedule = getScheduleByName(readSchedules(backups.dependencies.installation.register()).schedules, name);
  const record = await takeIncrementalBackup(backups, { schedule, tick: new Date().toISOString() }, ended.signal);
  expect(record.failure).toBeUndefined();
  return record.name ?? '';
}

/**
 * Creates a schedule and a store named `name`, with a full backup and three increments. The schedule is suspended, so
 * the agent starts no new chain.
 */
async function chain(name: string, more: Partial<ScheduleSpec> = {}) {
  const { ask, events } = asking(() => connection);
  mkdirSync(join(work, name));
  await ask(
    'n1',
    storeApi.set.request({ body: { store: { name, url: `node://${join(work, name)}`, encryptTo: [] } } }),
  );
  const schedule = { name, cron: '0 0 29 2 *', store: name, keep: {}, paused: true, ...more };
  await ask('n1', scheduleApi.set.request({ body: { schedule } }));
  await lastOf(events('n1', scheduleApi.run.request({ body: { schedule: name } })));
  const [full, one, two, three] = [
    fullBackups(name)[0]?.name ?? '',
    await increment(name),
    await increment(name),
    await increment(name),
  ];
  return { full, one, two, three };
}

/** Resumes the schedule with these changes, and waits for the full backup that the agent takes by itself. */
async function nextFull(name: string, ...flags: string[]): Promise<RunRecord> {
  const before = fullBackups(name).length;
  done(await plugin('schedule', 'set', name, '--no-suspend', ...flags));
  await until('a new full backup', () => Promise.resolve(fullBackups(name).length > before || 'none yet'), {
    timeoutMs: 60_000,
    intervalMs: 50,
  });
  return fullBackups(name)[before] as RunRecord;
}

function damage(file: string, { isSilent }: { readonly isSilent: boolean }): void {
  const { atime, mtimeMs } = statSync(file);
  const bytes = readFileSync(file);
  bytes.write('xx', bytes.length >> 1);
  writeFileSync(file, bytes);
  if (isSilent) utimesSync(file, atime, new Date(mtimeMs - 1));
}

async function listed(store: string): Promise<Record<string, ListedSnapshot>> {
  const { stdout } = done(await plugin('snapshot', 'list', store, '-o', 'json'));
  const { snapshots } = JSON.parse(stdout) as { snapshots: ListedSnapshot[] };
  return Object.fromEntries(snapshots.map((snapshot) => [snapshot.name, snapshot]));
}

/** Checks the exit code too, and the problems besides that the schedule may be suspended. */
async function statusOf(name: string, ...expected: BackupProblemKind[]): Promise<unknown> {
  const ran = await plugin('schedule', 'status', name, '-o', 'json');
  const { problems, schedules } = JSON.parse(ran.stdout) as Pick<BackupVerdict, 'problems' | 'schedules'>;
  const kinds = [...(schedules[0]?.paused === true ? ['no-backup-schedule'] : []), ...expected];
  expect(problems.map(({ kind }) => kind)).toEqual(kinds);
  expectCode(ran, kinds.length === 0 ? 0 : 3);
  return schedules[0];
}

async function newKey(file: string): Promise<string> {
  const identity = await generateIdentity();
  writeFileSync(join(work, file), `${identity}\n`, { mode: 0o600 });
  return await identityToRecipient(identity);
}

beforeAll(async () => {
  etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true, members: 1 });
  put('/first');
  await cluster.killAgent('n1');
  const { directory, agentPort } = cluster.member('n1');
  const configuration = readConfiguration({
    NODE_NAME: 'n1',
    KUBECTL_ETCD_PROCESS_DIR: directory,
    KUBECTL_ETCD_STATE: join(directory, 'state'),
    KUBECTL_ETCD_LISTEN: '127.0.0.1',
    KUBECTL_ETCD_PORT: String(agentPort),
  });
  const etcd = createLocalEtcdAccessor(configuration);
  const log = () => undefined;
  agent = await createAccessServices(configuration, log, (requestPeer, fences, recordCluster, installation) => {
    const operations = new NodeOperationService({ configuration, etcd, requestPeer, fences, recordCluster, log });
    backups = new BackupService({ ...configuration, etcd, operations, installation, log });
    drills = new DrillService(backups, operations.root);
    return [
      ...agentRoutes(etcd, 'n1'),
      ...operationRoutes(operations),
      ...backupRoutes(backups),
      ...backupDiscoveryRoutes({ ...configuration, etcd, root: operations.root }),
      ...drillRoutes(drills, new FetchedBackupCache(backups), 'n1'),
    ];
  });
  connection = await connectByAccessFile(cluster.accessFile, ended.signal);
  await new ScheduleRunner(backups, {}).start(ended.signal);
});
afterAll(async () => {
  ended.abort(new Error('the test is over'));
  await agent.close();
  await cluster.stop();
});

test('every command reports a chain with a missing increment as broken, until the agent starts a new chain', async () => {
  const { one, two, three } = await chain('missing');
  expect(await statusOf('missing')).toMatchObject({ restorable: { name: three }, broken: [] });
  for (const file of [two, `${two}.json`]) rmSync(join(work, 'missing', file));

  expect(await statusOf('missing', 'backup-chain-broken')).toMatchObject({
    restorable: { name: one },
    broken: [{ file: two }],
  });
  const { backups: shown } = JSON.parse((await plugin('status', '-o', 'json')).stdout) as { backups: unknown };
  expect(shown).toMatchObject({ newestVerified: { name: one }, broken: [{ schedule: 'missing', file: two }] });
  expect(await listed('missing')).toMatchObject({
    [one]: { state: 'complete', verified: { how: 'read-back' } },
    [three]: { state: 'broken', verified: null, problem: expect.stringContaining(two) },
  });
  const start = await increment('missing');
  expect(manifestOf('missing', start).increment?.anew).toContain(two);

  put('/missing/later');
  const { name } = await nextFull('missing');
  expect(await listed('missing')).toMatchObject({ [start]: { state: 'superseded' } });
  // One node's folder is listed like the store, with names that other commands accept.
  const folder = `node://n1${join(work, 'missing')}`;
  const { stdout: table } = done(await plugin('snapshot', 'list', '--store', folder));
  expect(table).toMatch(new RegExp(`^RESTORABLE FROM[^]*\\n${folder}/${name} .* complete\\n`));
  expect(table).not.toMatch(/foreign|unfinished/);
  done(await plugin('snapshot', 'verify', `${folder}/${one}`));
  expect(await statusOf('missing')).toMatchObject({ restorable: { name }, broken: [] });
});

testAll('detects an overwritten increment without a drill, and accepts it again once it is repaired', async () => {
  const { one, two, three } = await chain('changed');
  const file = join(work, 'changed', two);
  const good = readFileSync(file);
  damage(file, { isSilent: false });
  expect(await listed('changed')).toMatchObject({
    [two]: { state: 'broken', problem: expect.stringContaining('damaged') },
    [three]: { state: 'broken', verified: null },
  });
  const verified = expectCode(await plugin('snapshot', 'verify', 'latest', '--store', 'changed'), 3);
  expect(verified.stdout).toContain(`${one} is intact`);
  expect(verified.stderr).toContain(`the preceding backup ${two} is unusable: it is damaged`);

  writeFileSync(file, good);
  expect(await statusOf('changed')).toMatchObject({ restorable: { name: three }, broken: [] });
});

test('verify reports silent corruption, names the newest unaffected backup, and marks the chain broken', async () => {
  const { full, one, two } = await chain('rotten');
  damage(join(work, 'rotten', two), { isSilent: true });
  const { code, stderr } = await plugin('snapshot', 'verify', 'latest', '--store', 'rotten');
  expect(code).not.toBe(0);
  expect(stderr).toMatch(new RegExp(`error: .*${two}`));
  expect(stderr).toContain(`does not need this file: ${one}`);

  expect(await listed('rotten')).toMatchObject({ [two]: { state: 'broken' } });
  expect(await statusOf('rotten', 'backup-chain-broken')).toMatchObject({
    restorable: { name: one },
    broken: [{ file: two }],
  });

  const early = expectCode(await plugin('snapshot', 'keys', 'latest@2020-01-01T00:00Z', '--store', 'rotten'), 5);
  expect(early.stderr).toContain('no snapshot from 2020-01-01T00:00:00Z or earlier');
  const [, oldestTime = ''] = /can be restored is from (\S+)/.exec(early.stderr) ?? [];
  expect(Date.parse(oldestTime)).toBe(Math.ceil(Date.parse(manifestOf('rotten', full).time) / 1000) * 1000);
});

test.each([
  ['a mistyped name', 'mistyped.db'],
  ['a store without backups', 'latest'],
])('a manual drill of %s fails, but is not recorded as a failed drill', async (_what, snapshot) => {
  const store = { definition: { url: `node://${work}/no-backups`, options: {} } };
  const drill = await drills.drillStored({ store, snapshot }, AbortSignal.timeout(60_000), () => undefined);
  expect(drill.result).toBe('failed');
  expect(backups.records.all.filter(({ kind }) => kind === 'drill')).toEqual([]);
});

testAll("an agent's own drill finds the damaged increment, and the next increment does not build on it", async () => {
  const { full, three } = await chain('drilled');
  damage(join(work, 'drilled', full), { isSilent: true });
  const drill = await drills.drillStored(
    { store: { name: 'drilled' }, snapshot: 'latest' },
    ended.signal,
    () => undefined,
  );
  expect(drill).toMatchObject({ result: 'failed', drilled: { time: manifestOf('drilled', three).time } });
  expect(await statusOf('drilled', 'backup-chain-broken', 'drill-failed')).toMatchObject({
    restorable: null,
    broken: [{ file: full }],
  });
  expect(manifestOf('drilled', await increment('drilled')).increment?.after).toBeUndefined();
  await nextFull('drilled');
  done(await plugin('snapshot', 'verify', await increment('drilled'), '--store', 'drilled'));
});

testAll('starts a new chain at once when the key is changed or removed, or the store changes', async () => {
  await chain('keys', { encryptTo: [await newKey('old.txt')] });
  await nextFull('keys', '--encrypt-to', await newKey('new.txt'));
  const sealed = await increment('keys');
  done(await plugin('snapshot', 'verify', sealed, '--store', 'keys', '--identity', 'new.txt'));
  const { keyIndex = { data: '' } } = manifestOf('keys', sealed).stored ?? {};
  const indexWith = async (file: string) =>
    new KeyIndex(await new FieldDecrypter().open(keyIndex, await readIdentityFile(join(work, file))));
  expect((await indexWith('new.txt')).mayHave('keys')).toBe(true);
  await expect(indexWith('old.txt')).rejects.toMatchObject({ reason: 'seal-wrong-identity' });

  await nextFull('keys', '--no-encryption');
  done(await plugin('snapshot', 'verify', await increment('keys'), '--store', 'keys'));

  mkdirSync(join(work, 'other'));
  done(await plugin('store', 'add', 'other', `node://${join(work, 'other')}`, '--no-encryption'));
  expect(await nextFull('keys', '--store', 'other')).toMatchObject({ store: 'other' });
});

testAll('names the damaged file when the fallback backup is encrypted to an earlier key', async () => {
  await chain('rekeyed', { encryptTo: [await newKey('a.txt')] });
  done(await plugin('schedule', 'run', 'rekeyed'));
  done(await plugin('schedule', 'set', 'rekeyed', '--encrypt-to', await newKey('b.txt')));
  done(await plugin('schedule', 'run', 'rekeyed'));
  const name = fullBackups('rekeyed').at(-1)?.name ?? '';
  await increment('rekeyed');
  damage(join(work, 'rekeyed', name), { isSilent: false });
  expect(await statusOf('rekeyed', 'backup-chain-broken')).toMatchObject({ broken: [{ file: name }] });
  const { stderr } = await plugin('snapshot', 'verify', 'latest', '--store', 'rekeyed', '--identity', 'b.txt');
  expect(stderr).toMatch(new RegExp(`cannot decrypt[^]*${name} cannot be used: it is damaged`));
});

testAll("doesn't list a backup as kept if its file is missing, and lets it be deleted", async () => {
  const etcdctl = join(etcdDirectory, 'etcdctl');
  const endpoint = ['--endpoints', cluster.member('n1').clientUrl];
  const puts = Array.from({ length: 100 }, (_, key) => `put /many/${key} v`).join('\n');
  execFileSync(etcdctl, [...endpoint, 'txn'], { input: `\n${puts}\n\n\n` });
  const { full } = await chain('gone');
  execFileSync(etcdctl, [...endpoint, 'del', '/many/', '--prefix']);
  done(await plugin('schedule', 'run', 'gone'));
  expect(await statusOf('gone', 'backup-holds-less')).toMatchObject({ lastSuccess: { holdsLess: { than: full } } });

  rmSync(join(work, 'gone', full));
  expect(await statusOf('gone')).not.toHaveProperty('lastSuccess.holdsLess');
  done(await plugin('snapshot', 'delete', 'gone', full, '--yes', '--cluster-name', 'local'));
  expect(Object.keys(await listed('gone'))).not.toContain(full);
  expect(existsSync(join(work, 'gone', `${full}.json`))).toBe(false);
});

test('backups taken with the backup role never make retention delete another backup', async () => {
  const { full, three } = await chain('role', { keep: { last: 2 } });
  put('/later');
  done(await plugin('access', 'save', 'job.json', '--name', 'job', '--role', 'backup'));
  for (let count = 0; count < 2; count += 1) done(await plugin('schedule', 'run', 'role', '--access', 'job.json'));
  expect((await plugin('snapshot', 'save', '--store', 'role', '--access', 'job.json')).code).toBe(5);
  done(await plugin('schedule', 'run', 'role'));
  expect(await listed('role')).toMatchObject({ [full]: { state: 'complete' }, [three]: { state: 'complete' } });

  done(await plugin('schedule', 'run', 'role'));
  const newest = fullBackups('role').slice(-2);
  expect(Object.keys(await listed('role')).sort()).toEqual(newest.map(({ name }) => name));
});

test('increments push out older backups at the size limit, and a chain that alone exceeds it is reported', async () => {
  const { full: old } = await chain('sized', { keep: { totalBytes: 500_000 } });
  put('/sized/between');
  await lastOf(asking(() => connection).events('n1', scheduleApi.run.request({ body: { schedule: 'sized' } })));
  expect(await listed('sized')).toHaveProperty([old]);
  const etcdctl = ['--endpoints', cluster.member('n1').clientUrl, 'put', '/sized/large'];
  execFileSync(join(etcdDirectory, 'etcdctl'), etcdctl, { input: randomBytes(600_000) });
  const large = await increment('sized');
  expect(Object.keys(await listed('sized'))).toEqual([large, fullBackups('sized')[1]?.name]);
  const warning = 'more than the size limit of';
  await statusOf('sized');
  expect((await plugin('schedule', 'status', 'sized')).stdout).toContain(warning);
  expect(done(await plugin('snapshot', 'prune', 'sized', '--max-size', '200KiB')).stderr).toContain(warning);
});
