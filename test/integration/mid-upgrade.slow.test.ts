/**
 * Repairs of a cluster that broke in the middle of an etcd upgrade, from 3.4 to 3.5. If KUBECTL_ETCD_TEST_ETCD names
 * etcd 3.6, the upgrade is from 3.5 to 3.6.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, jest } from '@jest/globals';
import { until } from '../lab/command.ts';
import { directoryOfDebianEtcd, directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { consent, Scene } from './crash/scene.ts';

const timeoutMs = 300_000;
jest.setTimeout(timeoutMs);
const nodeKey = '/registry/minions/n1';
const pauseCommand = `kubectl -n fleet patch clusters.cluster.x-k8s.io prod --type merge -p '{"spec":{"paused":true}}'`;

let scene: Scene;
let older: string;
let newer: string;
let newerEtcd: string;

/** Changes the program in the node's configuration. Doesn't start it. */
function installNewerEtcd(name: string): void {
  const file = join(scene.folder(name), 'etcd.json');
  const description = JSON.parse(readFileSync(file, 'utf8')) as { command: string[] };
  writeFileSync(`${file}.new`, JSON.stringify({ ...description, command: description.command.with(0, newerEtcd) }));
  renameSync(`${file}.new`, file);
}

async function upgrade(name: string): Promise<void> {
  await scene.cluster.killEtcd(name);
  installNewerEtcd(name);
  await scene.cluster.launchDescribed(name);
  await scene.cluster.untilHealthy(...scene.names);
}

const keysOnAll = () => scene.names.map((name) => scene.keysOn(name));
const onAll = (...keys: string[]) => scene.names.map(() => keys);

beforeEach(async () => {
  const givenEtcd = join(await directoryOfEtcd('3.5'), 'etcd');
  const is36 = execFileSync(givenEtcd, ['--version'], { encoding: 'utf8' }).includes('etcd Version: 3.6.');
  [older, newer] = is36 ? ['3.5', '3.6'] : ['3.4', '3.5'];
  newerEtcd = is36 ? givenEtcd : join(await directoryOfDebianEtcd('3.5'), 'etcd');
  scene = await Scene.open({ etcdDirectory: await directoryOfDebianEtcd(is36 ? '3.5' : '3.4') });
  await upgrade('n1');
}, 120_000);
afterEach(() => scene.close());

testAll(
  'restores all members, and recovers from the upgraded one; the others return once they are upgraded',
  async () => {
    const annotations = { 'cluster.x-k8s.io/cluster-name': 'prod', 'cluster.x-k8s.io/cluster-namespace': 'fleet' };
    const node = { apiVersion: 'v1', kind: 'Node', metadata: { name: 'n1', annotations } };
    scene.etcdctl('n1', 'put', nodeKey, JSON.stringify(node));
    const snapshot = await scene.saveBetween();

    for (const name of scene.names) await scene.cluster.loseData(name);
    const restore = done(await scene.plugin('restore', snapshot, ...consent));
    expect(restore.stderr).toMatch(new RegExp(`the etcd versions differ.*: n1 ${newer}\\.\\d+, n2 ${older}\\.`));
    expect(keysOnAll()).toEqual(onAll('/kept', nodeKey));
    // No etcd ran, so only the snapshot told of Cluster API.
    expect(restore.stderr).toContain(pauseCommand);
    expect(restore.stdout + restore.stderr).toContain("keep Cluster API paused until every machine's Node");

    for (const name of ['n2', 'n3']) await scene.cluster.loseData(name);
    await scene.cluster.killEtcd('n1');
    // Following the plan's advice for n2 keeps it in the recovery.
    const plan = done(await scene.plugin('recover', '--dry-run')).stdout;
    expect(plan).toContain(`so the data becomes ${newer} data`);
    expect(plan).toMatch(new RegExp(`on n2: replace \\S+ and the tools beside it with those of etcd ${newer}\\.`));
    expect(plan).toContain(pauseCommand);
    installNewerEtcd('n2');
    const recovery = done(await scene.plugin('recover', ...consent));
    expect(recovery.stdout + recovery.stderr).toContain('n3 was not brought back');
    expect(scene.membersOn('n1')).toEqual(['n1', 'n2']);

    const { stderr } = expectCode(await scene.plugin('member', 'rejoin', 'n3', ...consent), 5);
    expect(stderr).toMatch(new RegExp(`cannot join n1, n2[^]*on n3: replace .* etcd ${newer}\\.`));
    installNewerEtcd('n3');
    done(await scene.plugin('member', 'rejoin', 'n3', ...consent));
    expect(keysOnAll()).toEqual(onAll('/kept', nodeKey));
  },
);

testAll('--method restore brings back the older members as they are', async () => {
  scene.etcdctl('n1', 'put', '/kept', 'x');
  for (const name of ['n2', 'n3']) await scene.cluster.loseData(name);
  const offersMethod = async () => {
    const { stdout, stderr } = await scene.plugin('recover', '--dry-run');
    return stdout.includes('Or use --method restore') || stdout + stderr;
  };
  await until('the plan to offer --method restore', offersMethod, { timeoutMs: 60_000 });
  done(await scene.plugin('recover', '--method', 'restore', ...consent));
  expect(keysOnAll()).toEqual(onAll('/kept'));
});

testAll('an older member rejoins while another remains, but the last one must be upgraded first', async () => {
  scene.etcdctl('n1', 'put', '/kept', 'x');
  await scene.cluster.loseData('n3');
  await scene.cluster.untilHealthy('n1', 'n2');
  done(await scene.plugin('member', 'rejoin', 'n3', ...consent));

  await upgrade('n2');
  await scene.cluster.loseData('n3');
  await scene.cluster.untilHealthy('n1', 'n2');
  expectCode(await scene.plugin('member', 'rejoin', 'n3', ...consent), 5);
  expect(scene.membersOn('n1')).toEqual(['n1', 'n2', 'n3']);
  expect((await scene.plugin('doctor')).stdout.match(/on n3: replace /g)).toHaveLength(1);
  installNewerEtcd('n3');
  done(await scene.plugin('member', 'rejoin', 'n3', ...consent));
  expect(keysOnAll()).toEqual(onAll('/kept'));
});
