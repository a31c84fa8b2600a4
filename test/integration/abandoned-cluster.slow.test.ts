/**
 * Two fenced nodes boot while the survivor is off, and form a second cluster. Each user has a home folder, and so a
 * memory, of their own. The cases build on each other.
 */
import { cp, mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { describedProcess, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const yes = '--yes --cluster-name local';
jest.setTimeout(180_000);
const oldNodes = ['n2', 'n3'];
const abandoned = /the cluster on n2, n3 is abandoned: operation v-\w+ went on without it, on n1/;
let work: string;
let cluster: LocalCluster;

/** `cron` has an access file with the backup role. */
async function plugin(user: string, line: string, code: number): Promise<string> {
  const environment = {
    ...cluster.environment,
    HOME: join(work, user),
    ...(user === 'cron' && { KUBECTL_ETCD_ACCESS: join(work, 'cron.json') }),
  };
  const ran = await runPlugin(line.split(' '), { environment, cwd: work });
  if (ran.code !== code) throw new Error(`${line}: exit code ${ran.code}\n${ran.stdout}${ran.stderr}`);
  return `${ran.stdout}${ran.stderr}`.replaceAll(/\s+/g, ' ');
}

const memoryFolder = (user: string) => join(work, user, '.kube/kubectl-etcd/fences');
const put = (node: string, key: string) =>
  callEtcd(cluster.member(node), 'kv/put', { key: base64(key), value: 'dg==' });
const powerOff = (...nodes: string[]) => Promise.all(nodes.map((node) => cluster.powerOff(node)));

async function boot(...nodes: string[]): Promise<void> {
  for (const node of nodes) await cluster.launchDescribed(node);
  for (const node of nodes) await cluster.restartAgent(node);
  await cluster.untilHealthy(...nodes);
}

async function runningNodes(): Promise<string[]> {
  const pids = await Promise.all(
    cluster.members.map(({ directory }) => describedProcess(join(directory, 'etcd.json'))),
  );
  return cluster.members.filter((_, index) => pids[index] !== undefined).map(({ name }) => name);
}

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  await put('n1', 'before');
  await mkdir(join(work, 'store'));
  await plugin('anna', `store add disk node://${join(work, 'store')} --no-encryption`, 0);
  await plugin('anna', 'schedule set main --store disk --every 24h --keep-last 5', 0);
  await plugin('anna', 'access save cron.json --role backup --name cron', 0);
  await powerOff(...oldNodes);
  await plugin('anna', `recover --dead n2,n3 ${yes}`, 0);
  await plugin('cron', 'snapshot save survivor.db', 0);
  await powerOff('n1');
  await boot(...oldNodes);
  await put('n2', 'meanwhile');
});

test('status and doctor call the second cluster abandoned, also for a user who has only seen the fence', async () => {
  const status = await plugin('anna', 'status', 1);
  expect(status).toMatch(/^CLUSTER local ONLY AN ABANDONED CLUSTER ANSWERS/);
  expect(status).toMatch(abandoned);
  expect(JSON.parse(await plugin('cron', 'status -o json', 1))).toMatchObject({
    health: 'abandoned',
    quorum: null,
    members: oldNodes.map((node) => ({ node, healthy: false, status: 'abandoned' })),
  });
  for (const user of ['anna', 'cron']) expect(await plugin(user, 'doctor', 1)).toMatch(abandoned);
});

test('backups and repairs refuse the abandoned cluster, and stop nothing', async () => {
  expect(await plugin('cron', 'snapshot save wrong.db', 5)).toMatch(/is abandoned/);
  for (const line of ['snapshot save --store disk', 'snapshot save --stopped wrong.db', 'schedule run main']) {
    expect(await plugin('anna', line, 5)).toMatch(/is abandoned/);
  }
  const repairs = ['recover --dead n1', 'restore survivor.db --dead n1', 'member remove n1', 'member rejoin n3'];
  for (const line of repairs) expect(await plugin('anna', `${line} ${yes}`, 5)).toMatch(abandoned);
  expect(await plugin('cron', `member fence ${yes}`, 5)).toMatch(/does not allow this/);
  expect(await runningNodes()).toEqual(oldNodes);

  await plugin('cron', 'snapshot save named.db --node n2', 3);
  expect(await readFile(join(work, 'named.db.json'), 'utf8')).toMatch(/"outside": "the cluster on n2 is abandoned/);
});

test('a damaged memory only loses the verdict', async () => {
  await cp(memoryFolder('anna'), memoryFolder('damaged'), { recursive: true });
  const [file = ''] = await readdir(memoryFolder('damaged'));
  await writeFile(join(memoryFolder('damaged'), file), '{"nodes": [');
  expect(await plugin('damaged', 'status', 3)).toMatch(/MEMBERS 2 of 3 healthy/);
});

test('deleting the file that the refusal names keeps the cluster, without an outage', async () => {
  await cp(memoryFolder('anna'), memoryFolder('keeper'), { recursive: true });
  const [, file = ''] = /\brm (\S+\.json)/.exec(await plugin('keeper', 'snapshot save kept.db', 5)) ?? [];
  expect(dirname(file)).toBe(memoryFolder('keeper'));
  await rm(file);
  expect(await plugin('keeper', 'status', 3)).toMatch(/MEMBERS 2 of 3 healthy/);
});

test('doctor --fix leaves the only cluster running, member fence stops it, and the advice takes it back', async () => {
  expect(await plugin('anna', `doctor --fix ${yes}`, 1)).toContain('kubectl etcd member fence');
  expect(await runningNodes()).toEqual(oldNodes);

  const said = await plugin('anna', `member fence ${yes}`, 0);
  expect(said).toContain('Fenced n2, n3');
  expect(await runningNodes()).toEqual([]);
  expect((await readdir(work, { recursive: true })).filter((name) => name.includes('before-fix'))).toEqual([]);

  const [, restore = ''] = /kubectl etcd (restore \S+local-old-\S+ --dead n1)/.exec(said) ?? [];
  await plugin('anna', `${restore} ${yes}`, 0);
  const reply = await callEtcd(cluster.member('n3'), 'kv/range', { key: base64('meanwhile') });
  expect(reply).toMatchObject({ count: '1' });
});

test('a memory from before the cluster was taken back does not count against it', async () => {
  expect(await plugin('cron', 'status', 0)).toMatch(/MEMBERS 2 of 2 healthy/);
  await plugin('cron', 'snapshot save taken-back.db', 0);
});

test('a memory that cannot be written breaks no command', async () => {
  await mkdir(dirname(memoryFolder('blocked')), { recursive: true });
  await writeFile(memoryFolder('blocked'), 'not a folder');
  expect(await plugin('blocked', 'status', 0)).toContain('n1: fenced by operation');
});

test('the former survivor is the abandoned cluster now, and is fenced once it meets the others', async () => {
  await powerOff(...oldNodes);
  await boot('n1');
  expect(await plugin('cron', 'status', 1)).toMatch(/the cluster on n1 is abandoned: .* on n2, n3/);
  expect(await plugin('anna', `member fence ${yes}`, 0)).toContain('Fenced n1');
  await boot(...oldNodes);
  await plugin('anna', `member rejoin n1 --allow-data-loss ${yes}`, 0);
  expect(await runningNodes()).toEqual(['n1', 'n2', 'n3']);
  expect(await plugin('cron', 'status', 0)).toMatch(/MEMBERS 3 of 3 healthy/);
  for (const user of ['anna', 'cron']) expect(await readdir(memoryFolder(user))).toEqual([]);
});

test('a user who knows of no fence goes on with the second cluster, and the others follow', async () => {
  await powerOff(...oldNodes);
  await plugin('anna', `recover --dead n2,n3 ${yes}`, 0);
  await powerOff('n1');
  await boot(...oldNodes);
  await plugin('anna', 'status', 1);
  await plugin('ben', `member remove n1 ${yes}`, 0);
  expect(await plugin('anna', 'status', 0)).toMatch(/MEMBERS 2 of 2 healthy/);
  expect(await plugin('anna', `member fence ${yes}`, 0)).toContain('No former member needs to be stopped');
});
