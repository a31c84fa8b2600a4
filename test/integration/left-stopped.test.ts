/** Neither a renewal nor a rollback may start a second cluster. Uses three real etcd members. */
import { afterEach, beforeEach, expect, jest } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { withFlags } from '../../agent/setups/process.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { renewIn } from '../support/local/etcd-pki.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { describedProcess, startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(240_000);

const names = ['n1', 'n2', 'n3'];
const agreed = ['--yes', '--cluster-name', 'local'];
let work = '';
let cluster: LocalCluster;
beforeEach(async () => {
  work = temporaryFolder();
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true, etcdTls: true });
}, 120_000);
afterEach(() => cluster.stop());

const plugin = (...words: string[]) => runPlugin(words, { environment: cluster.environment, cwd: work });
const file = (node: string, name: string) => join(cluster.member(node).directory, name);
const isRunning = async (node: string) => (await describedProcess(file(node, 'etcd.json'))) !== undefined;

function setFlags(node: string, flags: Readonly<Record<string, string>>): void {
  const described = JSON.parse(readFileSync(file(node, 'etcd.json'), 'utf8')) as { command: string[] };
  const command = withFlags(described.command, new Map(Object.entries(flags)));
  writeFileSync(file(node, 'etcd.json'), JSON.stringify({ ...described, command }));
}

testAll('a renewal leaves a node stopped that has founded its own cluster', async () => {
  expectCode(await plugin('put', '/real', 'v', ...agreed), 0);
  for (const name of names) await cluster.killEtcd(name);
  await cluster.loseData('n1');
  const [own = ''] = /n1=[^,"]+/.exec(readFileSync(file('n1', 'etcd.json'), 'utf8')) ?? [];
  setFlags('n1', { 'initial-cluster': own, 'initial-cluster-state': 'new' });
  const logged = readFileSync(file('n1', 'etcd.log'), 'utf8').length;
  await cluster.launchDescribed('n1');
  const serves = () => readFileSync(file('n1', 'etcd.log'), 'utf8').slice(logged).includes('ready to serve');
  await until('n1 serves', () => Promise.resolve(serves() || 'not yet'), { timeoutMs: 30_000 });
  await cluster.killEtcd('n1');
  for (const name of names) renewIn(file(name, 'pki'), Date.now() - 366 * 24 * 3_600_000);
  for (const name of names) await cluster.launchDescribed(name);
  const renewed = await plugin('certs', 'renew', ...agreed);
  expectCode(renewed, 0);
  expect(renewed.stdout + renewed.stderr).toContain('kubectl etcd member rejoin n1');
  expect(await Promise.all(names.map(isRunning))).toEqual([false, true, true]);
  expectCode(await plugin('member', 'rejoin', 'n1', ...agreed), 0);
  expect(await isRunning('n1')).toBe(true);
});

testAll('the rollback of a restore does not start etcd with a leftover --force-new-cluster', async () => {
  expectCode(await plugin('snapshot', 'save', 'saved.db'), 0);
  setFlags('n1', { 'force-new-cluster': 'true' });
  const { stderr, signal } = await runPlugin(['restore', 'saved.db', ...agreed], {
    cwd: work,
    environment: { ...cluster.environment, ...pluginCoordinates },
    meanwhile: (child) =>
      child.stderr?.on('data', (chunk: Buffer) => /exchange on/.test(chunk.toString()) && child.kill('SIGKILL')),
  });
  expect({ stderr, signal }).toMatchObject({ signal: 'SIGKILL' });
  const [id = ''] = /\br-\w{5}\b/.exec((await plugin('operation', 'list')).stdout) ?? [];
  const undone = await plugin('operation', 'rollback', id, ...agreed);
  expectCode(undone, 0);
  expect(undone.stderr).toMatch(/etcd on n1 stays stopped[^]*member start n1/);
  expect(await Promise.all(names.map(isRunning))).toEqual([false, true, true]);
  expectCode(await plugin('member', 'start', 'n1', ...agreed), 0);
  expect(await Promise.all(names.map(isRunning))).toEqual([true, true, true]);
});
