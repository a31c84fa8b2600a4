/** Lab recoveries under worse conditions than in recover.test.ts. Each case leaves a healthy cluster. */
import { afterAll, afterEach, beforeAll, describe, expect } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { pluginCoordinates } from '../local/plugin-coordinates.ts';
import type { Ran } from '../local/run-plugin.ts';
import { testAll } from '../local/tier.ts';
import { crashingEtcd, poweredOff, unplugged, untilEtcd, type Injury } from './injuries.ts';
import { consent, nodes, recoverCaseMs as caseMs, Recovering } from './recovering.ts';
import type { Stage } from './stage.ts';
import { done } from '../local/expect-code.ts';
import { expectInTime } from '../local/time-limits.ts';

const dead = ['--dead', 'cp2', '--dead', 'cp3'];
const put = (stage: Stage, node: string, key: string) =>
  stage.lab.etcdctl(node, ['--command-timeout=2s', 'put', key, 'x']);
const keysOn = async (stage: Stage, node: string, prefix: string) =>
  done(await stage.lab.etcdctl(node, ['get', prefix, '--prefix', '--keys-only']))
    .stdout.split('\n')
    .filter(Boolean);

describe('recover', () => {
  let recovering: Recovering;
  let stage: Stage;

  beforeAll(async () => {
    recovering = await Recovering.open();
    ({ stage } = recovering);
  }, caseMs);
  afterEach(async () => {
    await stage.untilWell();
    for (const prefix of ['/window', '/kept']) await stage.lab.etcdctl('cp1', ['del', prefix, '--prefix']);
    await stage.plugin(['kept', 'delete', '--all', ...consent]);
  }, caseMs);
  afterAll(() => recovering.close(), caseMs);

  /**
   * Brings cp2 and cp3 back with their old data, waits for the fence, and rejoins them.
   * @returns the output of the rejoins.
   */
  async function broughtBack(off: Injury): Promise<string> {
    await off.undo();
    let told = '';
    for (const node of ['cp2', 'cp3']) {
      await recovering.untilFenced(node);
      await untilEtcd(stage, node, 'gone');
    }
    for (const node of ['cp2', 'cp3']) {
      const ran = done(await recovering.plugin('member', 'rejoin', node, ...consent));
      told += ran.stdout + ran.stderr;
    }
    await recovering.expectWhole();
    return told;
  }

  testAll(
    'stops a partitioned quorum that was declared dead when it reconnects, and reports its lost writes',
    async () => {
      await using cut = await unplugged(stage, 'cp1');
      await recovering.untilNoQuorum(() => recovering.on('cp1', 'status'));
      for (let at = 0; at < 20; at += 1) done(await put(stage, 'cp2', `/window/${at}`));
      done(await recovering.on('cp1', 'recover', ...dead, ...consent));
      // There are two clusters for as long as the partition lasts.
      done(await put(stage, 'cp1', '/kept/1'));
      done(await put(stage, 'cp2', '/window/last'));
      const begunMs = Date.now();
      const undo = cut.undo;
      await undo();
      for (const node of ['cp2', 'cp3']) await untilEtcd(stage, node, 'gone');
      process.stderr.write(`    plugged in again: etcd of both stopped after ${Date.now() - begunMs} ms\n`);
      expectInTime(Date.now() - begunMs, 13_000);
      expect(await keysOn(stage, 'cp1', '/window')).toEqual([]);
      const told = await broughtBack(cut);
      const [, entries] =
        /cp[23] has up to (\d+) entries of the old cluster's log that the new one lacks/.exec(told) ?? [];
      expect(Number(entries)).toBeGreaterThan(20);
      expect(await keysOn(stage, 'cp3', '/kept')).toEqual(['/kept/1']);
    },
    caseMs,
  );

  testAll(
    'recovers from the disk of a survivor whose etcd crash-loops',
    async () => {
      done(await put(stage, 'cp1', '/kept/1'));
      await using off = await poweredOff(stage, 'cp2', 'cp3');
      await using _crashing = await crashingEtcd(stage, 'cp1');
      const shown = done(await recovering.plugin('recover', ...dead, '--method', 'restore', '--dry-run'));
      expect(shown.stdout).toMatch(/would save the data of cp1[^]*Nothing was saved/);
      await stage.shell('cp1', '! ls -d /var/lib/etcd-kubectl-etcd/snapshot-of-stopped');
      const ran = done(await recovering.plugin('recover', ...dead, ...consent, '-o', 'json'));
      expect(ran.stderr + ran.stdout).toContain('"outcome": "done"');
      expect(await keysOn(stage, 'cp1', '/kept')).toEqual(['/kept/1']);
      await broughtBack(off);
    },
    caseMs,
  );

  testAll(
    '--method restore creates a new cluster with higher revisions from a crash-looping survivor',
    async () => {
      done(await put(stage, 'cp1', '/kept/1'));
      const before = (await stage.status()).document.members[0]?.revision ?? 0;
      await using off = await poweredOff(stage, 'cp2', 'cp3');
      await using _crashing = await crashingEtcd(stage, 'cp1');
      done(await recovering.plugin('recover', ...dead, '--method', 'restore', ...consent));
      expect(await keysOn(stage, 'cp1', '/kept')).toEqual(['/kept/1']);
      const { document } = await stage.status(['--access', stage.accessFile]);
      expect(document.members[0]?.revision ?? 0).toBeGreaterThan(before * 1.1);
      await broughtBack(off);
    },
    caseMs,
  );

  testAll(
    'drops a learner left over from a failed join',
    async () => {
      const learner = ['--learner', 'cp9', '--peer-urls=https://10.99.0.99:2380'];
      done(await stage.lab.etcdctl('cp1', ['member', 'add', ...learner]));
      await using off = await poweredOff(stage, 'cp2', 'cp3');
      await recovering.untilNoQuorum();
      const ran = await recovering.plugin('recover', ...dead, ...consent);
      done(ran);
      const { stdout } = done(await stage.lab.etcdctl('cp1', ['member', 'list']));
      expect(stdout.trim().split('\n')).toHaveLength(1);
      await broughtBack(off);
    },
    caseMs,
  );

  const cutAt = [
    'force-new-cluster.cp1.force-new-cluster',
    'exchange.cp1.exchange',
    'start-etcd.cp1.start',
    'check.cp1.check',
  ];
  testAll.each(cutAt)(
    'resumes after the survivor loses power during %s',
    async (step) => {
      done(await put(stage, 'cp1', '/kept/1'));
      await using off = await poweredOff(stage, 'cp2', 'cp3');
      await recovering.untilNoQuorum();
      await whenBegun(step, () => stage.lab.happens('power-cut', 'cp1'));
      await stage.lab.happens('boot', 'cp1');
      await resumed();
      expect(await keysOn(stage, 'cp1', '/kept')).toEqual(['/kept/1']);
      await recovering.expectNoFlag('cp1');
      await broughtBack(off);
    },
    caseMs,
  );

  /** Also kills the plugin, which would otherwise wait 40 s for the node. */
  async function whenBegun(step: string, what: () => Promise<unknown>): Promise<void> {
    const look =
      `for i in $(seq 3000); do grep -qs '"begun","step":"${step}"' /var/lib/kubectl-etcd/operations/v-*/journal.jsonl && exit 0; ` +
      'sleep 0.02; done; exit 1';
    await stage.shell('cp1', 'rm -rf /var/lib/kubectl-etcd/operations/v-*');
    let happened: Promise<unknown> | undefined;
    await stage.plugin(['recover', ...dead, ...consent, '--access', stage.accessFile], {
      environment: pluginCoordinates,
      meanwhile: (child) => {
        happened = stage.shell('cp1', look).then(async () => {
          await what();
          child.kill('SIGKILL');
        });
      },
    });
    await happened;
  }

  /** Retries the resume, because the agent of a freshly booted node takes a while to respond. */
  async function resumed(): Promise<Ran> {
    for (let attempt = 1; ; attempt += 1) {
      const listed = await recovering.plugin('operation', 'list', '-o', 'json');
      const { operations = [] } = JSON.parse(listed.stdout || '{}') as { operations?: { id: string; open: boolean }[] };
      const id = operations.find(({ open }) => open)?.id;
      const ran = id === undefined ? listed : await recovering.plugin('operation', 'resume', id);
      if (id !== undefined && ran.code === 0) return ran;
      if (attempt === 20) throw new Error(`not resumed: ${ran.stdout}${ran.stderr}`);
      await sleep(3_000);
    }
  }
});

describe('choosing the survivor', () => {
  let recovering: Recovering;
  let stage: Stage;

  beforeAll(async () => {
    recovering = await Recovering.open();
    ({ stage } = recovering);
  }, caseMs);
  afterAll(() => recovering.close(), caseMs);

  testAll(
    'ignores a partitioned member with a higher term but older data (3.4 has no pre-vote)',
    async () => {
      const cut = await unplugged(stage, 'cp3');
      // cp3 may have been the leader.
      while ((await put(stage, 'cp1', '/kept/0')).code !== 0) await sleep(500);
      for (let at = 1; at < 20; at += 1) done(await put(stage, 'cp1', `/kept/${at}`));
      // Every failed election raises cp3's term.
      await sleep(20_000);
      await using off = await poweredOff(stage, 'cp1');
      await using _one = await crashingEtcd(stage, 'cp2');
      await using _other = await crashingEtcd(stage, 'cp3');
      await cut.undo();
      const shown = done(await recovering.plugin('recover', '--dead', 'cp1', '--dry-run'));
      expect(shown.stdout).toMatch(/Recover demo from cp2/);
      process.stderr.write(`${/NODE {4}COMMITTED[^]*?\n\n/.exec(shown.stdout)?.[0] ?? ''}\n`);
      expect((await recovering.plugin('recover', '--dead', 'cp1', '--from', 'cp3', '--dry-run')).stderr).toContain(
        'this node lacks data that cp2 has',
      );
      done(await recovering.plugin('recover', '--dead', 'cp1', ...consent));
      expect(await keysOn(stage, 'cp2', '/kept')).toHaveLength(20);
      await off.undo();
      await recovering.untilFenced('cp1');
      await untilEtcd(stage, 'cp1', 'gone');
      done(await recovering.plugin('member', 'rejoin', 'cp1', ...consent));
      await recovering.expectWhole();
      for (const node of nodes) expect(await keysOn(stage, node, '/kept')).toHaveLength(20);
      await stage.lab.etcdctl('cp1', ['del', '/kept', '--prefix']);
    },
    // A 1.20 kubelet waits for its unreachable API server before starting each pod.
    2 * caseMs,
  );
});
