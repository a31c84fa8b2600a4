/**
 * Restores onto a subset of the nodes in local mode. When the excluded nodes come back, they are stopped and their data
 * is left untouched.
 */
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { connectByAccessFile } from '../../../plugin/connect/agent/access-file.ts';
import { enrollNodes } from '../../../plugin/deliver/enroll/enroll.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { testAll, testEach } from '../../support/local/tier.ts';
import { consent, Scene } from './scene.ts';

jest.setTimeout(120_000);

const stoppedTimeoutMs = 10_000;
/** Longer than the interval at which the agent checks its fence. */
const nextPollMs = scaledDelayMs(3_000) + 1_000;

let scene: Scene;
let snapshot: string;

const restore = (...argv: string[]) => scene.plugin('restore', snapshot, ...consent, ...argv);

beforeEach(async () => {
  scene = await Scene.open();
  snapshot = await scene.saveBetween();
  // etcd commits applied entries to its database every 100 ms. Until then they are only in the WAL.
  await sleep(500);
}, 60_000);
afterEach(() => scene.close());

const etcdOf = (name: string) => scene.cluster.member(name).etcd;
const runs = (name: string) => etcdOf(name).exitCode === null && etcdOf(name).signalCode === null;

async function untilStopped(name: string): Promise<number> {
  const begunMs = performance.now();
  while (runs(name)) {
    if (performance.now() - begunMs > stoppedTimeoutMs) {
      throw new Error(`etcd of ${name} still runs:\n${readFileSync(join(scene.folder(name), 'agent.log'), 'utf8')}`);
    }
    await sleep(20);
  }
  return performance.now() - begunMs;
}

/** Expects an unchanged data directory that still holds the writes from before the disaster. */
async function expectOldData(name: string): Promise<void> {
  const directory = scene.folder(name);
  expect(readdirSync(directory).filter((each) => each.startsWith('data'))).toEqual(['data']);
  expect(readdirSync(join(directory, 'data'))).toEqual(['member']);
  expect(readdirSync(join(directory, 'data/member')).sort()).toEqual(['snap', 'wal']);
  const { stdout } = expectCode(await scene.plugin('snapshot', 'keys', join(directory, 'data/member/snap/db')), 0);
  expect(stdout).toMatch(/^\/kept\b/m);
  expect(stdout).toMatch(/^\/later\b/m);
}

describe('restoring two of three nodes', () => {
  test('serves the snapshot without the dead node, and keeps that node stopped when it returns', async () => {
    await scene.cluster.powerOff('n3');
    const shown = expectCode(await scene.plugin('restore', snapshot, '--dead', 'n3', '--dry-run'), 0);
    expect(shown.stdout).toContain('left out and fenced: n3 (declared dead); the new cluster has 2 members');
    const done = expectCode(await restore('--nodes', 'n1,n2', '--dead', 'n3'), 0);
    expect(done.stderr).toMatch(/Still to do: n3 was left out, and is fenced/);
    expect(done.stderr).toMatch(
      /Restored, but the cluster is not whole: n3 does not answer\.\nNext: once n3 is back or reinstalled: kubectl etcd doctor --fix(?!.*--ssh).*\n$/,
    );
    for (const name of ['n1', 'n2']) {
      expect(scene.keysOn(name)).toEqual(['/kept']);
      expect(scene.membersOn(name)).toEqual(['n1', 'n2']);
    }

    // Bring n3 back as it was: etcd first, as the kubelet would start it, then the agent.
    await scene.cluster.launchEtcd('n3');
    await sleep(500);
    expect(runs('n3')).toBe(true);
    await scene.cluster.restartAgent('n3');
    await untilStopped('n3');
    await expectOldData('n3');

    // The fence also holds when etcd is started again, even while n3's agent is down and no other agent is reachable.
    await scene.cluster.launchEtcd('n3');
    await untilStopped('n3');
    for (const name of ['n3', 'n1', 'n2']) await scene.cluster.killAgent(name);
    await scene.cluster.launchEtcd('n3');
    await scene.cluster.restartAgent('n3');
    await untilStopped('n3');
    await expectOldData('n3');

    for (const name of ['n1', 'n2']) await scene.cluster.restartAgent(name);
    const status = expectCode(await scene.plugin('status'), 0);
    expect(status.stdout).toMatch(/MEMBERS 2 of 2 healthy/);
    expect(`${status.stdout}${status.stderr}`).toMatch(/n3: fenced by operation r-\w+, which left it out/);
    const list = expectCode(await scene.plugin('operation', 'list'), 0);
    expect(list.stderr).toMatch(/r-\w+ {3}n3 has been fenced since .*kubectl etcd member rejoin n3$/m);

    // A restore refuses to include the fenced node, and leaves it out by default.
    expect(expectCode(await restore('--nodes', 'n1,n2,n3'), 5).stderr).toMatch(
      /this node is fenced by operation r-\w+, which left it out\n +node +n3/,
    );
    expectCode(await restore(), 0);
    expect(runs('n3')).toBe(false);
    expect(scene.keysOn('n1')).toEqual(['/kept']);
  });

  testEach(['uninterrupted', 'resumed after the plugin is killed while lifting the fence'], ['uninterrupted'])(
    'stops a frozen node when it wakes up; rejoin lifts the fence, and the new etcd keeps running (%s)',
    async (who) => {
      const { etcd, agent } = scene.cluster.member('n3');
      for (const process of [etcd, agent]) process.kill('SIGSTOP');
      expectCode(await restore('--nodes', 'n1,n2', '--dead', 'n3'), 0);
      expect(scene.membersOn('n1')).toEqual(['n1', 'n2']);
      for (const process of [etcd, agent]) process.kill('SIGCONT');
      await untilStopped('n3');
      await expectOldData('n3');
      const rejoin = ['member', 'rejoin', 'n3', ...consent];
      if (who === 'uninterrupted') expectCode(await scene.plugin(...rejoin), 0);
      else expectCode(await scene.plugin('operation', 'resume', await scene.killPluginAt('lift-fence', rejoin)), 0);
      await sleep(nextPollMs);
      for (const name of ['n1', 'n3']) {
        expect(scene.keysOn(name)).toEqual(['/kept']);
        expect(scene.membersOn(name)).toEqual(['n1', 'n2', 'n3']);
      }
      expect(expectCode(await scene.plugin('status'), 0).stdout).toMatch(/MEMBERS 3 of 3 healthy/);
      expect((await scene.plugin('operation', 'list')).stderr).not.toMatch(/fenced/);
    },
  );

  testEach(['the plugin', 'the agent'], [])(
    'finishes the restore with %s killed during the fence phase',
    async (who) => {
      await scene.cluster.powerOff('n3');
      const withoutIt = ['restore', snapshot, ...consent, '--dead', 'n3'];
      if (who === 'the plugin') {
        expectCode(await scene.plugin('operation', 'resume', await scene.killPluginAt('fence', withoutIt)), 0);
      } else expectCode(await scene.killAgentAt('fence', withoutIt), 0);
      expect(scene.membersOn('n2')).toEqual(['n1', 'n2']);
      await scene.cluster.launchEtcd('n3');
      await scene.cluster.restartAgent('n3');
      await untilStopped('n3');
    },
  );

  test('rollback lifts the fence without starting etcd, and status explains the next step', async () => {
    await scene.cluster.powerOff('n3');
    const id = await scene.killPluginAt('fence', ['restore', snapshot, ...consent, '--dead', 'n3'], 'done');
    await scene.cluster.launchEtcd('n3');
    await scene.cluster.restartAgent('n3');
    await untilStopped('n3');
    const back = expectCode(await scene.plugin('operation', 'rollback', id, ...consent), 0);
    expect(back.stderr).toMatch(/n3 is no longer fenced/);
    await sleep(500);
    expect(runs('n3')).toBe(false);
    const status = await scene.plugin('status');
    expect(`${status.stdout}${status.stderr}`).toMatch(
      /n3: operation r-\w+ no longer blocks this node, but the components that it stopped here are still stopped/,
    );
    // n3 returns to the old cluster and is not stopped again.
    await scene.cluster.restartEtcd('n3');
    await sleep(nextPollMs);
    expect(runs('n3')).toBe(true);
    expect(scene.keysOn('n3')).toEqual(['/kept', '/later']);
  });
});

test('restores one of three nodes only after the others are down and declared dead', async () => {
  expect(expectCode(await restore('--nodes', 'n1'), 5).stderr).toMatch(/n2, n3 would be left out/);
  expect(expectCode(await restore('--nodes', 'n1,n2', '--dead', 'n3'), 5).stderr).toMatch(
    /this node is listed in --dead, but its agent answers\n +node +n3/,
  );
  expect(expectCode(await restore('--nodes', 'n1,n2'), 5).stderr).toMatch(
    /this node would be left out, but its etcd is running\n +node +n3/,
  );
  expectCode(await restore('--nodes', 'n1,n9'), 2);
  expectCode(await restore('--nodes', 'n1', '--dead', 'n1'), 2);
  await scene.cluster.killAgent('n3');
  expect(expectCode(await restore('--nodes', 'n1,n2', '--dead', 'n3'), 5).stderr).toMatch(
    /this node is listed in --dead, but its etcd answers at http/,
  );
  await scene.cluster.restartAgent('n3');
  await scene.cluster.powerOff('n2');
  await scene.cluster.powerOff('n3');
  expect(expectCode(await restore('--nodes', 'n1'), 5).stderr).toMatch(/--dead n2,n3/);
  expectCode(await restore('--nodes', 'n1', '--dead', 'n2,n3'), 0);
  expect(scene.keysOn('n1')).toEqual(['/kept']);
  expect(scene.membersOn('n1')).toEqual(['n1']);

  // n2 and n3 together form a quorum of the old cluster. If either reaches the new cluster's agent, the other learns of
  // the fence too.
  for (const name of ['n2', 'n3']) await scene.cluster.launchEtcd(name);
  for (const name of ['n2', 'n3']) await scene.cluster.restartAgent(name);
  await Promise.all(['n2', 'n3'].map((name) => untilStopped(name)));
  for (const name of ['n2', 'n3']) await expectOldData(name);
  expect(scene.membersOn('n1')).toEqual(['n1']);
});

testAll(
  'rollback lifts the fence and restores the old cluster, even if a node that recorded the fence has died too',
  async () => {
    await scene.cluster.powerOff('n3');
    const id = await scene.killPluginAt('fence', ['restore', snapshot, ...consent, '--dead', 'n3'], 'done');
    await scene.cluster.powerOff('n1');
    expectCode(await scene.plugin('operation', 'rollback', id, '--dead', 'n1', ...consent), 0);
    await scene.cluster.launchEtcd('n3');
    await scene.cluster.restartAgent('n3');
    await scene.cluster.untilHealthy('n3');
    await sleep(nextPollMs);
    expect(runs('n3')).toBe(true);
    expect(scene.keysOn('n3')).toEqual(['/kept', '/later']);
  },
);

/** Restores the snapshot onto n1 only, with the other nodes powered off. */
async function restoreOntoFirst(): Promise<void> {
  for (const name of ['n2', 'n3']) await scene.cluster.powerOff(name);
  expectCode(await restore('--nodes', 'n1', '--dead', 'n2,n3'), 0);
}

testAll('restores onto the fenced nodes if the restored node is lost before they rejoin', async () => {
  await restoreOntoFirst();
  for (const name of ['n2', 'n3']) await scene.cluster.launchEtcd(name);
  for (const name of ['n2', 'n3']) await scene.cluster.restartAgent(name);
  await Promise.all(['n2', 'n3'].map((name) => untilStopped(name)));
  await scene.cluster.powerOff('n1');
  expect(expectCode(await restore('--nodes', 'n2,n3'), 5).stderr).toMatch(
    /list them in --dead to restore to the fenced nodes/,
  );

  // A rollback fences the nodes again. That must not cause them to abandon the operation being rolled back.
  const id = await scene.killPluginAt('lift-fence', ['restore', snapshot, ...consent, '--dead', 'n1'], 'done');
  expectCode(await scene.plugin('operation', 'rollback', id, ...consent), 0);
  expect(await scene.openOperations()).toEqual([]);
  expect(expectCode(await scene.plugin('operation', 'list'), 0).stderr).toMatch(/n2 has been fenced since/);

  expectCode(await restore('--dead', 'n1'), 0);
  await sleep(nextPollMs);
  for (const name of ['n2', 'n3']) {
    expect(scene.keysOn(name)).toEqual(['/kept']);
    expect(scene.membersOn(name)).toEqual(['n2', 'n3']);
  }
});

testAll("doesn't stop a reinstalled member that has the same name as a fenced node", async () => {
  await restoreOntoFirst();
  const directory = scene.folder('n2');
  for (const each of ['data', 'state']) rmSync(join(directory, each), { recursive: true });
  const [first, own] = ['n1', 'n2'].map((name) => scene.flagOf(name, 'initial-advertise-peer-urls') ?? '');
  scene.etcdctl('n1', 'member', 'add', 'n2', `--peer-urls=${own ?? ''}`);
  const described = readFileSync(join(directory, 'etcd.json'), 'utf8');
  const joining = `--initial-cluster=n1=${first ?? ''},n2=${own ?? ''}","--initial-cluster-state=existing"`;
  writeFileSync(join(directory, 'etcd.json'), described.replace(/--initial-cluster=[^"]*"/, joining));
  await scene.cluster.launchDescribed('n2');
  await scene.cluster.restartAgent('n2');
  await scene.cluster.untilHealthy('n2');

  const signal = AbortSignal.timeout(20_000);
  const connection = await connectByAccessFile(scene.cluster.socketAccessFile, signal);
  const { addedNodes } = await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal });
  expect(addedNodes).toEqual(['n2']);
  await sleep(nextPollMs);
  expect(runs('n2')).toBe(true);
  expect(scene.membersOn('n1')).toEqual(['n1', 'n2']);
  const list = expectCode(await scene.plugin('operation', 'list'), 0);
  expect(list.stderr).toMatch(/n3 has been fenced/);
  expect(list.stderr).not.toMatch(/n2 has been fenced/);
});

testAll(
  'plans a full restore when --nodes lists every node',
  async () => {
    const ran = expectCode(
      await scene.plugin('restore', snapshot, '--nodes', 'n3,n1,n2', '--dry-run', '-o', 'json'),
      0,
    );
    const plan = JSON.parse(ran.stdout) as { nodes: string[]; phases: { name: string }[] };
    expect(plan).not.toHaveProperty('leftOut');
    expect(plan.nodes).toEqual(['n1', 'n2', 'n3']);
    expect(plan.phases.map(({ name }) => name)).not.toContain('fence');
  },
  60_000,
);
