/**
 * Recovers from lost quorum in local mode, with real etcd and real SIGKILLs. Afterwards a single cluster serves
 * everything that the survivor knew to be committed, at revisions higher than any seen before. Excluded nodes are
 * stopped when they come back.
 */
import { afterEach, describe, expect, jest, test } from '@jest/globals';
import { existsSync, globSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import type { EtcdVersion } from '../../lab/where.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import type { LocalCluster } from '../../support/local/local-cluster.ts';
import { runAtTerminal } from '../../support/local/run-at-terminal.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { describeEach, testAll } from '../../support/local/tier.ts';
import { until } from '../../support/local/until.ts';
import { consent, Scene } from './scene.ts';
import { writeKeys } from './write-keys.ts';

jest.setTimeout(120_000);

const versions: readonly EtcdVersion[] = ['3.5', '3.4'];
const names = ['n1', 'n2', 'n3'];

let scene: Scene;
let work: string;
let cluster: LocalCluster;

const plugin = (...argv: string[]) => scene.plugin(...argv);
const recover = (...argv: string[]) => plugin('recover', ...consent, ...argv);
/**
 * Runs the recovery up to the confirmation, which fails without a terminal. This saves the member's data and shows the
 * restore plan, but changes nothing.
 */
const savedOnly = async () => expectCode(await plugin('recover', '--method', 'restore', '--dead', 'n2,n3'), 5).stderr;
const savedFiles = () => globSync('c/home/.kube/kubectl-etcd/kept/*/local-recover-*.db', { cwd: work });
const etcdctl = (name: string, ...argv: string[]) => scene.etcdctl(name, ...argv);
const keysOn = (name: string) =>
  etcdctl(name, 'get', '', '--prefix', '--keys-only', '--consistency=s').split('\n').filter(Boolean).sort();

async function start(version: EtcdVersion = '3.5'): Promise<void> {
  scene = await Scene.open({ version });
  ({ work, cluster } = scene);
  await scene.untilToolsAreKept();
}
afterEach(() => scene.close());

async function powerOff(...off: string[]): Promise<void> {
  for (const name of off) await cluster.killAgent(name);
  for (const name of off) await cluster.killEtcd(name);
}

const write = (name: string, prefix: string, count: number, timeoutMs?: number) =>
  writeKeys(cluster.member(name).clientUrl, { prefix, count, timeoutMs });

interface Identity {
  readonly clusterId: string;
  readonly members: readonly string[];
}

function identity(name: string): Identity {
  const text = etcdctl(name, 'member', 'list', '-w', 'json').replaceAll(/":(\d{15,20})/g, '":"$1"');
  const { header, members } = JSON.parse(text) as {
    header: { cluster_id: string };
    members: { ID: string; name: string }[];
  };
  return { clusterId: header.cluster_id, members: members.map((member) => `${member.name} ${member.ID}`).sort() };
}

const revisionOn = (name: string) =>
  (JSON.parse(etcdctl(name, 'get', '/none', '--consistency=s', '-w', 'json')) as { header: { revision: number } })
    .header.revision;

/** Expects a single-member cluster that accepts writes, at a revision higher than any seen before. */
async function expectAlone(name: string, before: Identity, keys: readonly string[]): Promise<void> {
  const now = identity(name);
  expect(now.members.map((member) => member.split(' ')[0])).toEqual([name]);
  expect(now.clusterId).not.toBe(before.clusterId);
  expect(revisionOn(name)).toBeGreaterThan(1_000_000_000);
  expect(keysOn(name)).toEqual(expect.arrayContaining([...keys]));
  expect(await write(name, '/after/', 3)).toHaveLength(3);
  expect(keysOn(name).filter((key) => key.startsWith('/after/'))).toHaveLength(3);
  // Neither the running process nor its configuration has --force-new-cluster.
  const described = readFileSync(join(work, 'c', name, 'etcd.json'), 'utf8');
  expect(described).not.toContain('force-new-cluster');
  const { process: running } = JSON.parse(described) as { process: { pid: number } };
  expect(readFileSync(`/proc/${running.pid}/cmdline`, 'utf8')).not.toContain('force-new-cluster');
}

const etcdOf = (name: string) => cluster.member(name).etcd;
const runs = (name: string) => etcdOf(name).exitCode === null && etcdOf(name).signalCode === null;
async function untilStopped(name: string): Promise<void> {
  const endMs = Date.now() + 10_000;
  while (runs(name)) {
    if (Date.now() > endMs) {
      throw new Error(`etcd of ${name} still runs:\n${readFileSync(join(work, 'c', name, 'agent.log'), 'utf8')}`);
    }
    await sleep(20);
  }
}

/** Boots nodes with their old data, and expects their agents to stop etcd. */
async function expectFencedWhenBack(...returning: string[]): Promise<void> {
  for (const name of returning) await cluster.launchEtcd(name);
  for (const name of returning) await cluster.restartAgent(name);
  await Promise.all(returning.map((name) => untilStopped(name)));
  expect(identity('n1').members).toHaveLength(names.length - returning.length);
}

async function rejoin(...fenced: string[]): Promise<void> {
  for (const name of fenced) expectCode(await plugin('member', 'rejoin', name, ...consent), 0);
}

describe.each(versions)('two of three nodes lost permanently, etcd %s', (version) => {
  test('serves all data from the survivor, and stops the others when they return', async () => {
    await start(version);
    const keys = await write('n1', '/kept/', 200);
    expect(keys).toHaveLength(200);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    expect(expectCode(await recover(), 5).stderr).toMatch(
      /n2, n3 would be left out, and could continue as the old cluster/,
    );
    const shown = expectCode(await plugin('recover', '--dead', 'n2', '--dead', 'n3', '--dry-run'), 0);
    expect(shown.stdout).toContain('left out and fenced: n2 (declared dead), n3 (declared dead)');
    const done = expectCode(await recover('--dead', 'n2,n3'), 0);
    expect(done.stdout).toMatch(/^Recovered in /);
    await expectAlone('n1', before, keys);
    // n2 and n3 together form a quorum of the old cluster.
    await expectFencedWhenBack('n2', 'n3');
  });

  (version === '3.5' ? test : testAll)(
    'recovers from the disk of a killed survivor, including the last acknowledged write',
    async () => {
      await start(version);
      const keys = await write('n1', '/kept/', 200);
      const before = identity('n1');
      await powerOff('n2', 'n3');
      await cluster.killEtcd('n1');
      const shown = expectCode(await plugin('recover', '--dead', 'n2,n3', '--dry-run'), 0);
      expect(shown.stdout).toContain('from its disk');
      expectCode(await recover('--dead', 'n2,n3'), 0);
      await expectAlone('n1', before, keys);
    },
    120_000,
  );
});

describeEach(versions, ['3.5'])('all nodes went down and one came back, etcd %s', (version) => {
  test("saves and recovers a member that runs but doesn't respond", async () => {
    await start(version);
    const keys = await write('n1', '/kept/', 200);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    await cluster.killEtcd('n1');
    await cluster.launchEtcd('n1');
    // A freshly started etcd gets a grace period.
    await sleep(scaledDelayMs(5_000));
    expect(await savedOnly()).toMatch(/Restore \S+local-recover-.*\.db/);
    expectCode(await recover('--dead', 'n2,n3'), 0);
    await expectAlone('n1', before, keys);
  });
});

/** Deletes a member's data, as if its disk had been replaced. */
async function wipe(name: string): Promise<void> {
  await cluster.killEtcd(name);
  rmSync(join(work, 'c', name, 'data'), { recursive: true, force: true });
}

async function expectWhole(keys: readonly string[]): Promise<void> {
  for (const name of names) {
    expect(identity(name).clusterId).toBe(identity('n1').clusterId);
    expect(identity(name).members.map((member) => member.split(' ')[0])).toEqual(names);
    expect(keysOn(name)).toEqual(expect.arrayContaining([...keys]));
  }
  const status = expectCode(await plugin('status'), 0);
  expect(status.stdout).toMatch(/MEMBERS 3 of 3 healthy/);
}

test('recovers from the survivor and rejoins two members that lost their data', async () => {
  await start();
  const keys = await write('n1', '/kept/', 200);
  for (const name of ['n2', 'n3']) await wipe(name);
  expectCode(await recover(), 0);
  await expectWhole(keys);
  // Each member's configuration now lists all members.
  for (const name of names) {
    const { command } = JSON.parse(readFileSync(join(work, 'c', name, 'etcd.json'), 'utf8')) as { command: string[] };
    const [listed = ''] = command.filter((word) => word.startsWith('--initial-cluster='));
    expect(
      listed
        .replace('--initial-cluster=', '')
        .split(',')
        .map((each) => each.split('=')[0]),
    ).toEqual(names);
    // The survivor's --initial-cluster-state is unchanged, because etcd has no manifest in local mode.
    if (name !== 'n1') expect(command).toContain('--initial-cluster-state=existing');
  }
  expect(revisionOn('n1')).toBeGreaterThan(1_000_000_000);
  const kept = JSON.parse(expectCode(await plugin('kept', 'list', '-o', 'json'), 0).stdout) as {
    kept: { node: string; what: string }[];
  };
  expect(kept.kept.filter(({ what }) => what === 'old data').map(({ node }) => node)).toContain('n1');
}, 180_000);

test('recovers from the survivor when two wiped nodes have each started their own cluster', async () => {
  await start();
  const keys = await write('n1', '/kept/', 50);
  for (const name of ['n1', 'n2']) {
    await wipe(name);
    // Configure it like kubeadm's manifest: list only this node, and omit --initial-cluster-state.
    const file = join(work, 'c', name, 'etcd.json');
    const alone = new RegExp(`--initial-cluster=[^"]*(${name}=[^",]*)[^"]*`);
    writeFileSync(file, readFileSync(file, 'utf8').replace(alone, '--initial-cluster=$1'));
    await cluster.launchDescribed(name);
  }
  await cluster.untilHealthy('n1', 'n2');
  // While one agent is slow to respond, status relies on the others' reports.
  while ((await plugin('status')).code !== 4) await sleep(500);
  expectCode(await recover(), 0);
  await expectWhole(keys);
}, 300_000);

testAll(
  '--method restore restores a snapshot of the survivor with new IDs and keeps the file',
  async () => {
    await start();
    const keys = await write('n1', '/kept/', 50);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    const shown = await plugin('recover', '--method', 'restore', '--dead', 'n2,n3', '--dry-run');
    expect(expectCode(shown, 0).stdout).toMatch(/would save the data of n1 .* restore it to n1\n/);
    expect(savedFiles()).toEqual([]);
    expectCode(await recover('--method', 'restore', '--dead', 'n2,n3'), 0);
    expect(identity('n1').clusterId).not.toBe(before.clusterId);
    expect(identity('n1').members).toHaveLength(1);
    expect(keysOn('n1')).toEqual([...keys].sort());
    expect(savedFiles()).toHaveLength(1);
    await expectFencedWhenBack('n2', 'n3');
    await rejoin('n2', 'n3');
    await expectWhole(keys);
  },
  180_000,
);

describeEach(versions, ['3.5'])('--method restore with the survivor stopped, etcd %s', (version) => {
  const leftBehind = () =>
    [join(work, 'c/n1/data-kubectl-etcd'), join(work, 'c/n1/state/snapshot-of-stopped')].filter(existsSync);

  test('snapshots a copy of the data, including the last acknowledged write, and deletes the copy', async () => {
    await start(version);
    const keys = await write('n1', '/kept/', 200);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    await cluster.killEtcd('n1');
    expect(await savedOnly()).toMatch(/Restore \S+local-recover-.*\.db .* to n1 of local/);
    expect(leftBehind()).toEqual([]);
    await sleep(1_100);
    expectCode(await recover('--method', 'restore', '--dead', 'n2,n3'), 0);
    expect(identity('n1').clusterId).not.toBe(before.clusterId);
    expect(identity('n1').members).toHaveLength(1);
    expect(keysOn('n1')).toEqual([...keys].sort());
  });

  testAll('removes the temporary data copy and the etcd running on it when a killed agent restarts', async () => {
    await start(version);
    await write('n1', '/kept/', 50);
    await powerOff('n2', 'n3');
    await cluster.killEtcd('n1');
    const copy = join(work, 'c/n1/data-kubectl-etcd/snapshot-of-stopped/data/member');
    await runPlugin(['recover', '--method', 'restore', '--dead', 'n2,n3'], {
      environment: cluster.environment,
      cwd: work,
      meanwhile: (child) => {
        void (async () => {
          while (!existsSync(join(copy, 'snap/db'))) await sleep(2);
          await cluster.killAgent('n1');
          child.kill('SIGKILL');
        })();
      },
    });
    expect(existsSync(copy)).toBe(true);
    await cluster.restartAgent('n1');
    await until(() => leftBehind().length === 0, { why: () => `there is still ${leftBehind().join(', ')}` });
    await savedOnly();
  });
});

test('keeps every write acknowledged before, during and after the recovery', async () => {
  await start();
  const acknowledged: string[] = [];
  const enough = new AbortController();
  const writing = (async () => {
    for (let round = 0; !enough.signal.aborted; round += 1) {
      acknowledged.push(...(await write('n1', `/load/${round}/`, 5, 500)));
    }
  })();
  await sleep(1_000);
  await powerOff('n2', 'n3');
  const beforehand = acknowledged.length;
  expect(beforehand).toBeGreaterThan(20);
  expectCode(await recover('--dead', 'n2,n3'), 0);
  await sleep(1_000);
  enough.abort();
  await writing;
  expect(acknowledged.length).toBeGreaterThan(beforehand + 20);
  const there = new Set(keysOn('n1'));
  expect(acknowledged.filter((key) => !there.has(key))).toEqual([]);
});

test('refuses while quorum exists, refuses a member that has less data, and recovers from the newer one', async () => {
  await start();
  await write('n1', '/kept/', 20);
  expect(expectCode(await recover(), 5).stderr).toMatch(/quorum is not lost: n1, n2, n3 are healthy, 3 of 3 members/);
  await powerOff('n3');
  expect(expectCode(await recover('--dead', 'n3'), 5).stderr).toMatch(/quorum is not lost: n1, n2 are healthy/);
  await cluster.killEtcd('n1');
  await cluster.restartEtcd('n1');
  // Make n1 fall behind the other two.
  await cluster.killEtcd('n1');
  await cluster.restartAgent('n3');
  await cluster.restartEtcd('n3');
  const later = await write('n2', '/later/', 50);
  expect(later).toHaveLength(50);
  for (const name of ['n2', 'n3']) await cluster.killEtcd(name);
  expect(expectCode(await recover('--node', 'n1', '--dry-run'), 5).stderr).toMatch(
    /this node lacks data that n[23] has: \d+ committed entries would be lost/,
  );
  expect(expectCode(await plugin('recover', '--dry-run'), 0).stdout).toMatch(/^ +n[23] \*/m);
  expectCode(await recover('--node', 'n9'), 2);
  expectCode(await recover('--method', 'guess'), 2);

  await cluster.killAgent('n3');
  expectCode(await recover('--dead', 'n3'), 0);
  await expectFencedWhenBack('n3');
  await rejoin('n3');
  await expectWhole(later);
}, 180_000);

testAll('stops nothing if quorum returns during the confirmation prompt', async () => {
  await start();
  for (const name of ['n2', 'n3']) await cluster.killEtcd(name);
  const meanwhile = async () => {
    for (const name of ['n2', 'n3']) await cluster.launchEtcd(name);
    await cluster.untilHealthy(...names);
  };
  const types = [{ when: /Type the name of the cluster/, type: 'local\r', meanwhile }];
  const { code, screen } = await runAtTerminal(['recover'], { environment: cluster.environment, cwd: work, types });
  expect(screen).toMatch(/quorum is not lost/);
  expect(code).toBe(5);
  expect(names.filter(runs)).toEqual(names);
  expect(scene.operationsOn('n1').map((id) => scene.journalOf('n1', id).at(-1)?.event)).toEqual(['closed']);
});

const steps = [
  'stop-etcd.n1.stop',
  'fence.n1.fence',
  'force-new-cluster.n1.force-new-cluster',
  'exchange.n1.exchange',
  'start-etcd.n1.start',
  'check.n1.check',
];
const usualStep = 'force-new-cluster.n1.force-new-cluster';

describeEach(versions, ['3.5'])('etcd %s', (version) => {
  // The other steps stop and start a process, move files or read a key, which is the same for every version.
  describeEach(version === '3.5' ? steps : [usualStep], [usualStep])(
    'a recovery interrupted during the step %s',
    (step) => killedAt(step, version),
  );
});

function killedAt(step: string, version: EtcdVersion): void {
  const recovering = ['recover', '--dead', 'n2,n3', ...consent];
  let keys: string[];
  let before: Identity;
  async function lost(): Promise<void> {
    await start(version);
    keys = await write('n1', '/kept/', 100);
    before = identity('n1');
    await powerOff('n2', 'n3');
  }

  test('resumes after the plugin is killed', async () => {
    await lost();
    const id = await scene.killPluginAt(step, recovering);
    expectCode(await plugin('operation', 'resume', id), 0);
    await expectAlone('n1', before, keys);
    await expectFencedWhenBack('n2', 'n3');
    // The rejoin is the same wherever the recovery was interrupted.
    if (step !== usualStep) return;
    await rejoin('n2', 'n3');
    await expectWhole(keys);
  }, 180_000);

  test('rolls back to the old cluster after the plugin is killed', async () => {
    await lost();
    const id = await scene.killPluginAt(step, recovering);
    expectCode(await plugin('operation', 'rollback', id, ...consent), 0);
    for (const name of ['n2', 'n3']) await cluster.launchEtcd(name);
    for (const name of ['n2', 'n3']) await cluster.restartAgent(name);
    for (const name of ['n2', 'n3']) await untilHealthy(name);
    await untilHealthy('n1');
    await expectWhole(keys);
    expect(identity('n1')).toEqual(before);
    // Data that was in use before the rollback is kept, and the old data is back in place.
    const beside = join(work, 'c/n1/data-kubectl-etcd', id);
    expect(existsSync(beside) ? readdirSync(beside) : []).toEqual(existsSync(beside) ? ['undone'] : []);
  });

  testAll('continues after the agent is killed and restarted', async () => {
    await lost();
    expectCode(await scene.killAgentAt(step, recovering), 0);
    await expectAlone('n1', before, keys);
  });
}

async function untilHealthy(name: string): Promise<void> {
  await until(async () => (await write(name, '/healthy/', 1, 1_000)).length > 0, {
    intervalMs: 100,
    why: () => `${name} takes no writes`,
  });
}

testAll('recovers an etcd that has never had a key', async () => {
  await start();
  expect(revisionOn('n1')).toBe(1);
  await powerOff('n2', 'n3');
  expectCode(await recover('--dead', 'n2,n3'), 0);
  expect(revisionOn('n1')).toBeGreaterThan(1);
});
