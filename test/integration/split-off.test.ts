/**
 * Some of three real members lose their data and start their own clusters. Tests which cluster is shown and saved. The
 * cases build on each other.
 */
import { expect, test } from '@jest/globals';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

let work = '';
let cluster: LocalCluster;
useLocalCluster({}, (ready) => {
  ({ cluster, work } = ready);
  for (let at = 0; at < 5; at += 1) cluster.etcdctl('n2', ['put', `/registry/k${at}`, 'v']);
});

/** Wipes a member and restarts it with only itself in the initial cluster, as kubeadm's manifest would. */
async function foundOwnCluster(name: string) {
  const { directory } = cluster.member(name);
  // A running agent could notice the missing data first, and keep etcd from starting.
  await cluster.killAgent(name);
  await cluster.loseData(name);
  const file = join(directory, 'etcd.json');
  const alone = readFileSync(file, 'utf8').replace(/--initial-cluster=[^"]*/, (all) => {
    const [own = ''] = all
      .replace('--initial-cluster=', '')
      .split(',')
      .filter((each) => each.startsWith(`${name}=`));
    return `--initial-cluster=${own}`;
  });
  writeFileSync(file, alone);
  await cluster.launchDescribed(name);
  await cluster.untilEtcdHealthy(name);
  await cluster.restartAgent(name);
}

const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
const manifestOf = (file: string) =>
  JSON.parse(readFileSync(join(work, `${file}.json`), 'utf8')) as { node: string; revision: number; outside?: string };

test('shows and saves the main cluster, and saves a split-off member only when it is named', async () => {
  await foundOwnCluster('n1');
  // n1 may have been the leader, so wait for an election.
  await cluster.untilHealthy('n2', 'n3');
  const status = await plugin('status');
  expectCode(status, 3);
  expect(status.stdout).toMatch(/^CLUSTER local {3}MEMBERS 2 of 3 healthy/);
  expect(status.stdout).toMatch(/^n1 .* answers, but has its own cluster/m);
  expectCode(await plugin('snapshot', 'save', 'whole.db'), 0);
  const { node, revision, outside } = manifestOf('whole.db');
  expect({ isOther: node !== 'n1', revision, outside }).toEqual({ isOther: true, revision: 6, outside: undefined });

  const named = await plugin('snapshot', 'save', 'own.db', '--node', 'n1');
  expect(named).toMatchObject({ code: 3, stderr: expect.stringContaining('n1 may not belong to the cluster') });
  expect(manifestOf('own.db')).toMatchObject({ node: 'n1', outside: expect.stringMatching(/has its own cluster/) });
  expect((await plugin('doctor')).stdout).toMatch(/^CRITICAL +n1 is a cluster of its own/m);
}, 60_000);

test('still saves the main cluster after it loses quorum', async () => {
  await cluster.killEtcd('n3');
  expectCode(await plugin('snapshot', 'save', 'left.db'), 3);
  expect(manifestOf('left.db').node).toBe('n2');
}, 60_000);

testAll(
  'reports three single-member clusters as divided, and saves only from a named node',
  async () => {
    await foundOwnCluster('n2');
    await foundOwnCluster('n3');
    const { stdout: whileEmpty } = expectCode(await plugin('doctor'), 1);
    expect(whileEmpty).toMatch(/started without its data[^]*kubectl etcd restore/);
    expect(whileEmpty).not.toMatch(/member rejoin|don't recover or restore/);

    for (const name of ['n1', 'n2', 'n3']) cluster.etcdctl(name, ['put', `/registry/${name}`, 'v']);
    const status = await plugin('status');
    expect(status).toMatchObject({ code: 1, stdout: expect.stringMatching(/^CLUSTER local {3}DIVIDED/) });
    const refused = await plugin('-v', 'snapshot', 'save', 'which.db');
    expect(refused).toMatchObject({ code: 5, stderr: expect.stringContaining('cluster-unclear') });
    expect(existsSync(join(work, 'which.db'))).toBe(false);
    expectCode(await plugin('snapshot', 'save', 'n2.db', '--node', 'n2'), 3);
    expect(manifestOf('n2.db').outside).toMatch(/there are 3 clusters/);

    // doctor also reads the disks, which show that n1's cluster came first. Giving up the others needs consent.
    const { stdout } = expectCode(await plugin('doctor'), 1);
    const losses = [...stdout.matchAll(/member rejoin (n\d) .*--allow-data-loss \(loses the writes that only \1 has/g)];
    expect(losses.map(([, node]) => node)).toEqual(['n2', 'n3']);
    const stopped = await plugin('doctor', '--fix', '--yes', '--cluster-name', 'local');
    expect(stopped).toMatchObject({ code: 5, stderr: expect.stringContaining('--allow-data-loss') });
    for (const name of ['n1', 'n2', 'n3']) {
      expect(cluster.etcdctl(name, ['get', '--prefix', '--keys-only', '/registry/']).trim()).toBe(`/registry/${name}`);
    }
  },
  60_000,
);
