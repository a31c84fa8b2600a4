/**
 * Rejoins a member in local mode, killing the plugin or agent at every step. Each case ends with three voting members,
 * and the rejoined member has every acknowledged write.
 */
import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';
import { openSync, readdirSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { done, expectCode } from '../../support/local/expect-code.ts';
import type { Ran } from '../../support/local/run-plugin.ts';
import { describeEach, testAll, testEach } from '../../support/local/tier.ts';
import { consent, Scene } from './scene.ts';
import { writeKeys } from './write-keys.ts';

jest.setTimeout(90_000);

const names = ['n1', 'n2', 'n3'];

/**
 * The phases of a rejoin. These aren't step IDs, because which node changes the membership depends on who is leader.
 */
const phases = ['prepare', 'stop', 'set-aside', 'remove', 'add', 'start-etcd', 'catch-up', 'promote'];
/** Repeating these relies on etcd's answers, which differ between versions. */
const changeMembership = ['remove', 'add', 'promote'];
const canGoBack = ['stop', 'set-aside'];
const rejoining = ['member', 'rejoin', 'n3', ...consent];

describeEach(['3.5', '3.4'], ['3.5'])('member rejoin, etcd %s', (version) => {
  let scene: Scene;
  let load: WriteLoad;

  const plugin = (...argv: string[]) => scene.plugin(...argv);
  const etcdctl = (name: string, ...argv: string[]) => scene.etcdctl(name, ...argv);
  const rejoin = () => plugin(...rejoining);
  const rejoinKilledAt = (phase: string) => scene.killPluginAt(phase, rejoining);

  beforeAll(async () => {
    scene = await Scene.open({ version });
    load = new WriteLoad(['n1', 'n2'].map((name) => scene.cluster.member(name).clientUrl));
  }, 60_000);
  afterAll(async () => {
    await load.stop();
    await scene.close();
  });

  const idOfN3 = () => /^(\w+), started, n3,/m.exec(etcdctl('n1', 'member', 'list'))?.[1];
  let oldId: string | undefined;
  beforeEach(() => void (oldId = idOfN3()));

  async function makeN3Leader(): Promise<void> {
    done(await plugin('member', 'move-leader', 'n3'));
    const [, own, leader] =
      /"member_id":(\d+).*"leader":(\d+)/.exec(etcdctl('n3', 'endpoint', 'status', '-w', 'json')) ?? [];
    expect(leader ?? 'none').toBe(own);
  }

  /** Expects three voting members, a new one on n3 with every acknowledged write, and no open operation. */
  async function expectBack(ran: Ran): Promise<void> {
    done(ran);
    expect(idOfN3() ?? oldId).not.toBe(oldId);
    const acknowledged = load.acknowledged();
    const list = JSON.parse((await plugin('member', 'list', '-o', 'json')).stdout) as {
      members: { name: string; node: string; role: string; healthy: boolean }[];
    };
    expect(list.members.map(({ name, node }) => [name, node]).sort()).toEqual(names.map((name) => [name, name]));
    expect(list.members.filter(({ role, healthy }) => role === 'learner' || !healthy)).toEqual([]);
    const there = new Set(scene.keysOn('n3'));
    expect(acknowledged).not.toEqual([]);
    expect(acknowledged.filter((key) => !there.has(key))).toEqual([]);
    expect(await scene.openOperations()).toEqual([]);
    expect(readdirSync(join(scene.folder('n3'), 'data'))).toEqual(['member']);
  }

  test('rejoins a member that lost its data', async () => {
    await scene.cluster.loseData('n3');
    const shown = await plugin('member', 'rejoin', 'n3', '--dry-run');
    expect(shown.stdout).toMatch(/^Bring back n3 in local\n/);
    expect(shown.stdout).toContain('No data in');
    await expectBack(await rejoin());
  }, 60_000);

  testAll(
    'rejoins a member with a corrupt database',
    async () => {
      await scene.cluster.killEtcd('n3');
      const file = openSync(join(scene.folder('n3'), 'data/member/snap/db'), 'r+');
      for (const at of [0, 4096, 8192]) writeSync(file, Buffer.alloc(512, 0xa5), 0, 512, at);
      await expectBack(await rejoin());
      const { kept } = JSON.parse((await plugin('kept', 'list', '-o', 'json')).stdout) as {
        kept: { node: string; what: string }[];
      };
      expect(kept.filter(({ node, what }) => node === 'n3' && what === 'old data').length).toBeGreaterThan(0);
    },
    60_000,
  );

  testAll(
    'says that the cluster is whole although an agent restarts just after the last step',
    async () => {
      await scene.cluster.loseData('n3');
      const ended = Promise.withResolvers<undefined>();
      const restartAgent = async () => {
        await ended.promise;
        await scene.cluster.killAgent('n3');
        await scene.cluster.restartAgent('n3');
      };
      const rejoined = scene.during(rejoining, (child, output) => {
        child.stdout?.on('data', () => output.stdout.includes(' Operation ') && ended.resolve(undefined));
        child.once('close', () => ended.resolve(undefined));
      });
      const [ran] = await Promise.all([rejoined, restartAgent()]);
      expect(ran.stderr).toContain('the cluster is whole');
      await expectBack(ran);
    },
    60_000,
  );

  test('rejoins a healthy leader', async () => {
    await makeN3Leader();
    await expectBack(await rejoin());
  }, 60_000);

  testAll(
    'removes the leader and then rejoins it',
    async () => {
      await makeN3Leader();
      const ran = await plugin('member', 'remove', 'n3', ...consent);
      done(ran);
      expect(ran.stderr).toContain('warning: the remaining 2 members are no safer than 1');
      const left = etcdctl('n1', 'member', 'list').trim().split('\n');
      expect(left.map((line) => line.split(', ')[2]).sort()).toEqual(['n1', 'n2']);
      await expectBack(await rejoin());
    },
    60_000,
  );

  test('refuses and changes nothing while a second member is down', async () => {
    const traces = () => [scene.operationsOn('n3'), readdirSync(scene.folder('n3'))];
    const before = traces();
    await scene.cluster.killEtcd('n2');
    // n2 may have been the leader.
    await scene.cluster.untilHealthy('n1', 'n3');
    expect(expectCode(await rejoin(), 5).stderr).toContain('without n3 the others would lose quorum');
    etcdctl('n3', 'put', '/still-serving', 'v');
    await scene.cluster.killEtcd('n3');
    const ran = await rejoin();
    expect(ran).toMatchObject({ code: 5 });
    expect(ran.stderr).toMatch(/no quorum/);
    expect(traces()).toEqual(before);
    await scene.cluster.launchDescribed('n2');
    await scene.cluster.launchDescribed('n3');
    await scene.untilWell();
  }, 60_000);

  // An operation can only be resumed once it has stopped something. A later case resumes the add phase.
  testEach(version === '3.5' ? phases.filter((phase) => !['prepare', 'add'].includes(phase)) : [], [])(
    'resumes after the plugin is killed during the %s phase',
    async (phase) => {
      const id = await rejoinKilledAt(phase);
      await expectBack(await plugin('operation', 'resume', id));
    },
  );

  testEach(version === '3.5' ? canGoBack : [], ['set-aside'])(
    'rolls back to the original members after the plugin is killed during the %s phase',
    async (phase) => {
      const before = etcdctl('n1', 'member', 'list');
      const id = await rejoinKilledAt(phase);
      done(await plugin('operation', 'rollback', id, ...consent));
      await scene.untilWell();
      expect(etcdctl('n1', 'member', 'list')).toBe(before);
    },
  );

  test('refuses rollback but allows resume once the old member has been removed', async () => {
    const id = await rejoinKilledAt('add');
    const back = await plugin('operation', 'rollback', id, ...consent);
    expect(back).toMatchObject({ code: 5 });
    expect(back.stderr).toMatch(/the old member has left the cluster/);
    await expectBack(await plugin('operation', 'resume', id));
  });

  testAll('starts over after a rejoin was abandoned with the member added but never started', async () => {
    const id = await rejoinKilledAt('start-etcd');
    done(await plugin('operation', 'abandon', id, ...consent));
    await expectBack(await rejoin());
  });

  testAll('member promote gives a vote to the learner that an abandoned rejoin has left', async () => {
    done(await plugin('operation', 'abandon', await scene.killPluginAt('start-etcd', rejoining, 'done'), ...consent));
    const learners = () => etcdctl('n1', 'member', 'list').match(/, true$/gm) ?? [];
    expect(learners()).toHaveLength(1);
    await expectBack(await plugin('member', 'promote', 'n3'));
    expect(learners()).toEqual([]);
  });

  testEach(version === '3.5' ? phases : changeMembership, ['remove'])(
    'continues after the agent is killed and restarted during the %s phase',
    async (phase) => {
      await expectBack(await scene.killAgentAt(phase, rejoining));
    },
  );
});

/** Writes keys continuously, round-robin across the members, and records the acknowledged ones. */
class WriteLoad {
  readonly #acknowledged: string[] = [];
  readonly #stopped = new AbortController();
  readonly #loop: Promise<void>;

  constructor(urls: readonly string[]) {
    this.#loop = this.#write(urls);
  }

  acknowledged(): readonly string[] {
    return [...this.#acknowledged];
  }

  async stop(): Promise<void> {
    this.#stopped.abort();
    await this.#loop;
  }

  async #write(urls: readonly string[]): Promise<void> {
    for (let round = 0; !this.#stopped.signal.aborted; round += 1) {
      const url = urls[round % urls.length] ?? '';
      this.#acknowledged.push(...(await writeKeys(url, { prefix: `/load/${round}/`, count: 1, timeoutMs: 3_000 })));
      await sleep(100);
    }
  }
}
