/**
 * Simulates three hours of scheduled backups while one node has lost its disk and started its own empty cluster, as
 * kubeadm's manifest makes it do. etcd and mutual TLS are real. The agents run in this process, and their clock jumps
 * ahead whenever all of them are waiting.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { createAccessServices, type AccessServices } from '../../agent/access/open-access.ts';
import { BackupService } from '../../agent/backup/backup-service.ts';
import { cleanUpAfterBackup } from '../../agent/backup/clean-up.ts';
import { backupRoutes } from '../../agent/backup/routes.ts';
import { runBackup } from '../../agent/backup/run-backup.ts';
import { ScheduleRunner } from '../../agent/backup/schedule/schedule-runner.ts';
import { readConfiguration } from '../../agent/configuration.ts';
import { NodeOperationService } from '../../agent/operation/operations.ts';
import { createLocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import { agentRoutes } from '../../agent/inspect/agent-routes.ts';
import type { EtcdProcessSpec } from '../../agent/setups/process.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import { isInHistory } from '../../core/data/snapshot/lineage.ts';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import type { ClusterConnection } from '../../plugin/connect/agent/connection.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { asking } from '../support/local/ask-agents.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const nodes = ['n1', 'n2', 'n3'];
const tickMs = 15 * 60_000;
const threeHoursMs = 3 * 3_600_000;
const work = temporaryFolder();
let cluster: LocalCluster;
let connection: ClusterConnection;
const { ask } = asking(() => connection);
const agents: AccessServices[] = [];
const backups: BackupService[] = [];
const ended = new AbortController();

/** The wake-up time of each waiting agent. */
const waiting = new Map<() => void, number>();
const pause = (untilMs: number, signal: AbortSignal) =>
  new Promise<void>((resolve, reject) => {
    waiting.set(resolve, untilMs);
    signal.addEventListener('abort', () => {
      waiting.delete(resolve);
      reject(signal.reason as Error);
    });
  });

/** Waits until all agents are idle, then advances the clock to the earliest wake-up time. */
async function jump(): Promise<void> {
  while (waiting.size < nodes.length) await sleep(2);
  const nextMs = Math.min(...waiting.values());
  jest.setSystemTime(nextMs);
  for (const [wake, untilMs] of waiting) {
    if (untilMs <= nextMs) {
      waiting.delete(wake);
      wake();
    }
  }
}

async function startAgentHere(name: string): Promise<void> {
  const { directory, agentPort } = cluster.member(name);
  const configuration = readConfiguration({
    NODE_NAME: name,
    KUBECTL_ETCD_PROCESS_DIR: directory,
    KUBECTL_ETCD_STATE: join(directory, 'state'),
    KUBECTL_ETCD_LISTEN: '127.0.0.1',
    KUBECTL_ETCD_PORT: String(agentPort),
  });
  const etcd = createLocalEtcdAccessor(configuration);
  const log = () => undefined;
  const access = await createAccessServices(configuration, log, (requestPeer, fences, recordCluster, installation) => {
    const operations = new NodeOperationService({ configuration, etcd, requestPeer, fences, recordCluster, log });
    const own = new BackupService({ ...configuration, etcd, operations, installation, log });
    backups.push(own);
    return [...agentRoutes(etcd, name), ...backupRoutes(own)];
  });
  agents.push(access);
}

beforeAll(async () => {
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
  const endpoint = cluster.member('n2').clientUrl;
  execFileSync(join(etcdDirectory, 'etcdctl'), ['--endpoints', endpoint, 'put', '/registry/things/1', 'v']);
  await cluster.loseData('n1');
  const file = join(cluster.member('n1').directory, 'etcd.json');
  const described = JSON.parse(readFileSync(file, 'utf8')) as EtcdProcessSpec;
  const command = described.command.map((word) => word.replace(/^(--initial-cluster=n1=[^,]+),.*/, '$1'));
  writeFileSync(file, JSON.stringify({ ...described, command }));
  await cluster.launchDescribed('n1');
  await cluster.untilHealthy(...nodes);
  for (const name of nodes) {
    await cluster.killAgent(name);
    await startAgentHere(name);
  }
  connection = await connectByAccessFile(cluster.accessFile, AbortSignal.timeout(30_000));
}, 60_000);
afterAll(async () => {
  ended.abort(new Error('the test is over'));
  jest.useRealTimers();
  await Promise.all(agents.map((agent) => agent.close()));
  await cluster.stop();
});

test('takes every scheduled backup, but never from a member that has formed its own cluster', async () => {
  const path = join(work, 'backups');
  mkdirSync(path);
  await ask('n2', storeApi.set.request({ body: { store: { name: 'nas', url: `node://${path}`, encryptTo: [] } } }));
  const schedule = { name: 'often', cron: '*/15 * * * *', store: 'nas', keep: {}, jitterSeconds: 0 };
  await ask('n2', scheduleApi.set.request({ body: { schedule } }));
  const firstMs = Math.ceil(Date.now() / tickMs) * tickMs;
  const kept = [
    'setTimeout',
    'clearTimeout',
    'setInterval',
    'clearInterval',
    'setImmediate',
    'clearImmediate',
  ] as const;
  jest.useFakeTimers({ now: Date.now(), doNotFake: [...kept, 'performance', 'hrtime', 'nextTick', 'queueMicrotask'] });
  for (const own of backups) await new ScheduleRunner(own, {}, pause).start(ended.signal);
  while (Date.now() < firstMs + threeHoursMs) await jump();

  const manifests = readdirSync(path)
    .filter((name) => name.endsWith('.json'))
    .map((name) => parseManifest(readFileSync(join(path, name), 'utf8'), name));
  expect(new Set(manifests.map(({ node }) => node))).toEqual(new Set(['n2', 'n3']));
  expect(manifests.filter(({ keys }) => keys !== 1)).toEqual([]);
  const ticks = new Set(manifests.map((manifest) => Date.parse(manifest.schedule?.tick ?? '')));
  for (let atMs = firstMs; atMs < firstMs + threeHoursMs; atMs += tickMs) expect(ticks).toContain(atMs);
  // The split-off node records why it can't take a backup.
  const refused = () => backups[0]?.records.all.find(({ result }) => result === 'failed')?.failure;
  // n1 attempts a backup only when it is first in the order of nodes, and that order depends on the time of day.
  while (refused() === undefined && Date.now() < firstMs + 8 * threeHoursMs) await jump();
  const why = 'n1 has its own cluster; the main cluster is n2, n3';
  expect(refused()).toMatchObject({ reason: 'member-outside', why });
}, 300_000);

test("agents whose port is closed recognize each other's backups by their member's data", async () => {
  jest.useRealTimers();
  const [, writer, reader] = backups;
  const [schedule] = writer?.schedules ?? [];
  if (writer === undefined || reader === undefined || schedule === undefined) throw new Error('no schedule');
  for (const { dependencies } of backups) {
    Object.assign(dependencies.installation, { askOthers: () => Promise.resolve([]) });
  }
  execFileSync(join(await directoryOfEtcd(), 'etcdctl'), [
    '--endpoints',
    cluster.member('n2').clientUrl,
    'put',
    '/a',
    'b',
  ]);
  const tick = new Date().toISOString();
  const wish = { store: { name: 'nas' }, cluster: writer.cluster(), schedule: { name: schedule.name, tick } };
  const { name = '' } = await runBackup(writer, wish, ended.signal, () => undefined);
  const manifest = parseManifest(readFileSync(join(work, 'backups', `${name}.json`), 'utf8'), name);
  expect(isInHistory(manifest, reader.history.current)).toBe(false);

  const ofClone = { ...manifest, lastRecord: manifest.lastRecord === '0000' ? '0001' : '0000' };
  expect(await reader.hasDataOf(ofClone, ended.signal)).toBe(false);
  const { links, copies } = await reader.checks.check(schedule, ended.signal);
  expect([links.map((link) => link.name), copies]).toEqual([[name], []]);
});

test('a node that has missed a change of key neither writes with the old one nor deletes', async () => {
  const [, writer, stale] = backups;
  const [schedule] = writer?.schedules ?? [];
  if (writer === undefined || stale === undefined || schedule === undefined) throw new Error('no schedule');
  const { recipient } = await generateAgeIdentity();
  const run = (agent: BackupService, encryptTo?: string[]) => {
    const tick = new Date().toISOString();
    const wish = {
      store: { name: 'nas' },
      cluster: agent.cluster(),
      schedule: { name: schedule.name, tick },
      encryptTo,
    };
    return runBackup(agent, wish, ended.signal, () => undefined);
  };
  const backupRun = await run(stale);
  Object.defineProperty(writer, 'schedules', { value: [{ ...schedule, version: schedule.version + 1 }] });
  expect(await run(writer, [recipient])).toMatchObject({ result: 'done' });

  const before = readdirSync(join(work, 'backups'));
  await stale.checks.check(schedule, ended.signal);
  expect(await run(stale)).toMatchObject({ failure: { reason: 'settings-outdated' } });
  await cleanUpAfterBackup(
    stale,
    { ...schedule, keep: { last: 1 } },
    { backupRun, stopSignal: ended.signal },
    ended.signal,
  );
  expect(readdirSync(join(work, 'backups'))).toEqual(before);
});
