/** Tests unattended certificate renewal, with real agents and real etcd members. */
import { afterEach, expect, jest, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { renewIn } from '../support/local/etcd-pki.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(360_000);
const dayMs = 24 * 3_600_000;
let cluster: LocalCluster;
afterEach(async () => {
  await cluster.stop();
});

const plugin = (...words: string[]) => runPlugin(words, { environment: cluster.environment });
const file = (node: string, name: string) => join(cluster.member(node).directory, name);
const isRenewed = (node: string) =>
  new X509Certificate(readFileSync(file(node, 'pki/peer.crt'))).validToDate.getTime() > Date.now() + 300 * dayMs;
const untilLogged = (node: string, text: string) =>
  until(
    `${node} to log "${text}"`,
    () => {
      const log = readFileSync(file(node, 'agent.log'), 'utf8');
      return Promise.resolve(log.includes(text) || log);
    },
    { timeoutMs: 240_000 },
  );

/** Starts a cluster whose certificates have 65 days left. */
async function startAged(members: number): Promise<void> {
  const options = { directory: temporaryFolder(), etcdDirectory: await directoryOfEtcd() };
  cluster = await startLocalCluster({ ...options, members, tls: true, etcdTls: true });
  for (const { name } of cluster.members) renewIn(file(name, 'pki'), Date.now() - 300 * dayMs);
}

test("automatic renewal is off by default, can't be turned on without the CA key, and takes effect when turned on", async () => {
  await startAged(1);
  renameSync(file('n1', 'pki/ca.key'), file('n1', 'away.key'));
  expect(expectCode(await plugin('certs', 'auto', 'on'), 5).stderr).toContain('there is no key');
  expect(JSON.parse(done(await plugin('certs', 'auto', '-o', 'json')).stdout)).toMatchObject({ enabled: false });
  renameSync(file('n1', 'away.key'), file('n1', 'pki/ca.key'));
  expect(isRenewed('n1')).toBe(false);
  expect(done(await plugin('certs', 'auto', 'on')).stdout).toMatch(/^Automatic renewal is on/);
  await untilLogged('n1', 'automatic renewal: Renewed');
  expect(isRenewed('n1')).toBe(true);
});

testAll('finishes a renewal that was killed while etcd was stopped, even if automatic renewal is now off', async () => {
  await startAged(1);
  const argv = ['certs', 'renew', 'n1', '--all', '--automatic', '--yes', '--cluster-name', 'local'];
  const { signal } = await runPlugin(argv, {
    environment: { ...cluster.environment, ...pluginCoordinates },
    meanwhile: (child) => cluster.member('n1').etcd.once('exit', () => child.kill('SIGKILL')),
  });
  expect(signal).toBe('SIGKILL');
  done(await plugin('certs', 'auto', 'off'));
  await untilLogged('n1', 'finished operation');
  expect(isRenewed('n1')).toBe(true);
  expect(done(await plugin('operation', 'list')).stdout).toContain('automatic renewal on n1');
  done(await plugin('doctor'));
});

testAll('a node that loses power during its renewal blocks nobody, and finishes when it is back', async () => {
  await startAged(3);
  const argv = ['certs', 'renew', 'n1', '--all', '--automatic', '--yes', '--cluster-name', 'local'];
  const stopped = once(cluster.member('n1').etcd, 'exit').then(() => cluster.powerOff('n1'));
  await Promise.all([
    runPlugin(argv, {
      environment: { ...cluster.environment, ...pluginCoordinates },
      meanwhile: (child) => cluster.member('n1').etcd.once('exit', () => child.kill('SIGKILL')),
    }),
    stopped,
  ]);
  for (const name of ['n2', 'n3']) await untilLogged(name, 'n1 has not confirmed it');
  await cluster.restartAgent('n1');
  await untilLogged('n1', 'finished operation');
  expect(isRenewed('n1')).toBe(true);
  await cluster.untilHealthy('n1');
});

testAll('waits while a member is down, and then renews each node once', async () => {
  await startAged(3);
  await cluster.killEtcd('n3');
  await cluster.untilHealthy('n1', 'n2');
  done(await plugin('certs', 'auto', 'on'));
  const names = ['n1', 'n2', 'n3'];
  for (const name of names) await untilLogged(name, 'member n3 does not serve');
  expect(names.filter(isRenewed)).toEqual([]);
  await cluster.launchEtcd('n3');
  for (const name of names) await untilLogged(name, 'automatic renewal: Renewed');
  expect(names.filter(isRenewed)).toEqual(names);
  await cluster.killAgent('n2');
  await cluster.restartAgent('n2');
  await untilLogged('n2', 'No certificate on n2 is due');
});
