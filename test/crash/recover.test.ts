/**
 * Quorum lost in the local mode: real etcd, real agents, the real plugin, real SIGKILLs. Afterwards one cluster serves everything that the survivor
 * knew to be committed, above all revisions that were seen, and those that were left out are stopped when they come back.
 */
import { afterEach, describe, expect, test } from '@jest/globals';
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { scaled } from '../../core/time-scale.ts';
import type { EtcdVersion } from '../lab/where.ts';
import { expectCode } from '../local/expect-code.ts';
import type { LocalCluster } from '../local/local-cluster.ts';
import { runAtTerminal } from '../local/run-at-terminal.ts';
import { runPlugin } from '../local/run-plugin.ts';
import { describeEach, testAll } from '../local/tier.ts';
import { consent, Scene } from './scene.ts';
import { writeKeys } from './write-keys.ts';

const versions: readonly EtcdVersion[] = ['3.5', '3.4'];
const names = ['n1', 'n2', 'n3'];

let scene: Scene;
let work: string;
let cluster: LocalCluster;

const plugin = (...argv: string[]) => scene.plugin(...argv);
const recover = (...argv: string[]) => plugin('recover', ...consent, ...argv);
/** As far as the question, which nobody is there to answer: what the member holds is saved, the restore shown, and nothing touched. */
const savedOnly = async () => expectCode(await plugin('recover', '--method', 'restore', '--dead', 'n2,n3'), 5).stderr;
const savedFiles = () => readdirSync(work).filter((name) => /^local-recover-.*\.db$/.test(name));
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

/** Debian's tools of 3.4 cannot raise revisions: there the cluster goes on under its old id. */
const canRaise = (version: EtcdVersion) => version !== '3.4';

const revisionOn = (name: string) =>
  (JSON.parse(etcdctl(name, 'get', '/none', '--consistency=s', '-w', 'json')) as { header: { revision: number } })
    .header.revision;

/** It serves alone, above all revisions that anybody can have seen, and takes writes. */
async function expectAlone(
  name: string,
  before: Identity,
  keys: readonly string[],
  version: EtcdVersion = '3.5',
): Promise<void> {
  const now = identity(name);
  expect(now.members.map((member) => member.split(' ')[0])).toEqual([name]);
  expect(now.clusterId === before.clusterId).toBe(!canRaise(version));
  if (canRaise(version)) expect(revisionOn(name)).toBeGreaterThan(1_000_000_000);
  expect(keysOn(name)).toEqual(expect.arrayContaining([...keys]));
  expect(await write(name, '/after/', 3)).toHaveLength(3);
  expect(keysOn(name).filter((key) => key.startsWith('/after/'))).toHaveLength(3);
  // Nothing that runs, and nothing that says how it is run, has the flag.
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
    if (Date.now() > endMs)
      throw new Error(`etcd of ${name} still runs:\n${readFileSync(join(work, 'c', name, 'agent.log'), 'utf8')}`);
    await sleep(20);
  }
}

describe.each(versions)('two of three gone for good, etcd %s', (version) => {
  test('the third serves everything; they are stopped when they come back', async () => {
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
    await expectAlone('n1', before, keys, version);

    // Together they are the old quorum.
    for (const name of ['n2', 'n3']) await cluster.launchEtcd(name);
    for (const name of ['n2', 'n3']) await cluster.restartAgent(name);
    await Promise.all(['n2', 'n3'].map((name) => untilStopped(name)));
    expect(identity('n1').members).toHaveLength(1);
  }, 120_000);

  (version === '3.5' ? test : testAll)(
    'its own etcd killed as well: from its disk, with what was acknowledged last',
    async () => {
      await start(version);
      const keys = await write('n1', '/kept/', 200);
      const before = identity('n1');
      await powerOff('n2', 'n3');
      await cluster.killEtcd('n1');
      const shown = expectCode(await plugin('recover', '--dead', 'n2,n3', '--dry-run'), 0);
      expect(shown.stdout).toContain('from its disk');
      expectCode(await recover('--dead', 'n2,n3'), 0);
      await expectAlone('n1', before, keys, version);
    },
    120_000,
  );
});

describeEach(versions, ['3.5'])('all went down and one came back, etcd %s', (version) => {
  test('its etcd runs, and answers nobody: it is gone on with all the same, or saved and restored', async () => {
    await start(version);
    const keys = await write('n1', '/kept/', 200);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    await cluster.killEtcd('n1');
    await cluster.launchEtcd('n1');
    // An etcd that has just been started is given a moment.
    await sleep(scaled(5_000));
    expect(await savedOnly()).toMatch(/Restore local-recover-.*\.db/);
    expectCode(await recover('--dead', 'n2,n3'), 0);
    await expectAlone('n1', before, keys, version);
  }, 120_000);
});

/** A member that holds nothing any more, as after a disk was replaced. */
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

test('two of three lost their data: the third goes on, and they come back with what it has', async () => {
  await start();
  const keys = await write('n1', '/kept/', 200);
  for (const name of ['n2', 'n3']) await wipe(name);
  expectCode(await recover(), 0);
  await expectWhole(keys);
  // Each is told all of them from now on.
  for (const name of names) {
    const { command } = JSON.parse(readFileSync(join(work, 'c', name, 'etcd.json'), 'utf8')) as { command: string[] };
    const [listed = ''] = command.filter((word) => word.startsWith('--initial-cluster='));
    expect(
      listed
        .replace('--initial-cluster=', '')
        .split(',')
        .map((each) => each.split('=')[0]),
    ).toEqual(names);
    // That of the survivor is as it was: the local mode's etcd has no manifest.
    if (name !== 'n1') expect(command).toContain('--initial-cluster-state=existing');
  }
  expect(revisionOn('n1')).toBeGreaterThan(1_000_000_000);
  const kept = JSON.parse(expectCode(await plugin('kept', 'list', '-o', 'json'), 0).stdout) as {
    kept: { node: string; what: string }[];
  };
  expect(kept.kept.filter(({ what }) => what === 'old data').map(({ node }) => node)).toContain('n1');
}, 180_000);

test('two of three were wiped, and each has made a cluster of its own: neither is taken for a member, and the third goes on', async () => {
  await start();
  const keys = await write('n1', '/kept/', 50);
  for (const name of ['n1', 'n2']) {
    await wipe(name);
    // As kubeadm writes it: the node alone, and no state.
    const file = join(work, 'c', name, 'etcd.json');
    const alone = new RegExp(`--initial-cluster=[^"]*(${name}=[^",]*)[^"]*`);
    writeFileSync(file, readFileSync(file, 'utf8').replace(alone, '--initial-cluster=$1'));
    await cluster.launchDescribed(name);
  }
  await cluster.untilHealthy('n1', 'n2');
  // An agent that is slow to answer leaves the others to be believed.
  while ((await plugin('status')).code !== 4) await sleep(500);
  expectCode(await recover(), 0);
  await expectWhole(keys);
}, 300_000);

testAll(
  '--method restore: a snapshot through the third, with new ids and higher revisions; what was saved stays',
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
    await cluster.killEtcd('n1');
  },
  120_000,
);

describeEach(versions, ['3.5'])('--method restore while its etcd is stopped, etcd %s', (version) => {
  const leftBehind = () =>
    [join(work, 'c/n1/data-kubectl-etcd'), join(work, 'c/n1/state/snapshot-of-stopped')].filter(existsSync);

  test('through an etcd on a copy of its data: what was acknowledged last is there, and nothing is left of the copy', async () => {
    await start(version);
    const keys = await write('n1', '/kept/', 200);
    const before = identity('n1');
    await powerOff('n2', 'n3');
    await cluster.killEtcd('n1');
    expect(await savedOnly()).toMatch(/Restore local-recover-.*\.db .* to n1 of local/);
    expect(leftBehind()).toEqual([]);
    await sleep(1_100);
    expectCode(await recover('--method', 'restore', '--dead', 'n2,n3'), 0);
    expect(identity('n1').clusterId).not.toBe(before.clusterId);
    expect(identity('n1').members).toHaveLength(1);
    expect(keysOn('n1')).toEqual([...keys].sort());
  }, 120_000);

  testAll(
    'the agent killed meanwhile: the copy and its etcd go when it is back',
    async () => {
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
      for (const endMs = Date.now() + 20_000; leftBehind().length > 0;) {
        if (Date.now() > endMs) throw new Error(`there is still ${leftBehind().join(', ')}`);
        await sleep(50);
      }
      await savedOnly();
    },
    120_000,
  );
});

test('written throughout: what was acknowledged before and after is there', async () => {
  await start();
  const acknowledged: string[] = [];
  const enough = new AbortController();
  const writing = (async () => {
    for (let round = 0; !enough.signal.aborted; round += 1)
      acknowledged.push(...(await write('n1', `/load/${round}/`, 5, 500)));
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
}, 120_000);

test('refused while quorum is there, and from a member that holds less', async () => {
  await start();
  await write('n1', '/kept/', 20);
  expect(expectCode(await recover(), 5).stderr).toMatch(/quorum is not lost: n1, n2, n3 are healthy, 3 of 3 members/);
  await powerOff('n3');
  expect(expectCode(await recover('--dead', 'n3'), 5).stderr).toMatch(/quorum is not lost: n1, n2 are healthy/);
  await cluster.killEtcd('n1');
  await cluster.restartEtcd('n1');
  // It stays behind while the two others go on without it.
  await cluster.killEtcd('n1');
  await cluster.restartAgent('n3');
  await cluster.restartEtcd('n3');
  await write('n2', '/later/', 50);
  for (const name of ['n2', 'n3']) await cluster.killEtcd(name);
  expect(expectCode(await recover('--from', 'n1', '--dry-run'), 5).stderr).toMatch(
    /it lacks data that n[23] has: \d+ committed entries would be lost/,
  );
  expect(expectCode(await plugin('recover', '--dry-run'), 0).stdout).toMatch(/^ +n[23] \*/m);
  expectCode(await recover('--from', 'n9'), 2);
  expectCode(await recover('--method', 'guess'), 2);
}, 120_000);

testAll(
  'quorum is back while somebody reads the plan: nothing is stopped',
  async () => {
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
    expect(scene.operationsOn('n1').map((id) => scene.journalOf('n1', id).at(-1)?.event)).toEqual(['closed']);
  },
  120_000,
);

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
  describeEach(steps, [usualStep])('killed when %s has begun', (step) => killedAt(step, version));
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

  test('the plugin, then resume', async () => {
    await lost();
    const id = await scene.killPluginAt(step, recovering);
    expectCode(await plugin('operation', 'resume', id), 0);
    await expectAlone('n1', before, keys, version);
  }, 120_000);

  test('the plugin, then rollback: all as it was, and the old cluster comes back', async () => {
    await lost();
    const id = await scene.killPluginAt(step, recovering);
    expectCode(await plugin('operation', 'rollback', id, ...consent), 0);
    for (const name of ['n2', 'n3']) await cluster.launchEtcd(name);
    for (const name of ['n2', 'n3']) await cluster.restartAgent(name);
    for (const name of ['n2', 'n3']) await untilHealthy(name);
    await untilHealthy('n1');
    await expectWhole(keys);
    expect(identity('n1')).toEqual(before);
    // What was in use and was taken out again is kept; the old data is in its place.
    const beside = join(work, 'c/n1/data-kubectl-etcd', id);
    expect(existsSync(beside) ? readdirSync(beside) : []).toEqual(existsSync(beside) ? ['undone'] : []);
  }, 120_000);

  testAll(
    'the agent: the plugin goes on when it is back',
    async () => {
      await lost();
      expectCode(await scene.killAgentAt(step, recovering), 0);
      await expectAlone('n1', before, keys, version);
    },
    120_000,
  );
}

async function untilHealthy(name: string): Promise<void> {
  const endMs = Date.now() + 20_000;
  while ((await write(name, '/healthy/', 1, 1_000)).length === 0) {
    if (Date.now() > endMs) throw new Error(`${name} takes no writes`);
    await sleep(100);
  }
}
