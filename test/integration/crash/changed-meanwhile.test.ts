/**
 * The cluster changes while a confirmation prompt is open, or between a crash and the resume. A plan made for the old
 * state must never run against the new one. Uses real etcd, two operators and real SIGKILLs.
 */
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pluginCoordinates } from '../../support/local/plugin-coordinates.ts';
import { runAtTerminal } from '../../support/local/run-at-terminal.ts';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { testAll, testEach } from '../../support/local/tier.ts';
import { eventually } from '../../support/local/until.ts';

const minutes = 60_000;

/** Runs a command at a terminal and calls `meanwhile` before confirming with the cluster's name. */
async function typedLate(scene: Scene, argv: readonly string[], meanwhile: () => Promise<unknown>) {
  return await runAtTerminal(argv, {
    environment: scene.cluster.environment,
    cwd: scene.work,
    types: [
      {
        when: /Type the name of the cluster/,
        type: 'local\n',
        meanwhile: async () => {
          await meanwhile();
        },
      },
    ],
  });
}

/**
 * Retries a write after a member died. That member may have been the leader, and writes sent to a dead leader are lost.
 */
async function untilWritten(scene: Scene, name: string, key: string): Promise<void> {
  await eventually(() => scene.etcdctl(name, 'put', key, 'x'), 30_000);
}

const idsOn = (scene: Scene, name: string) =>
  scene
    .etcdctl(name, 'member', 'list')
    .match(/^\w+(?=, started)/gm)
    ?.sort();

describe('a cluster of three', () => {
  let scene: Scene;
  beforeAll(async () => {
    scene = await Scene.open();
    scene.etcdctl('n1', 'put', '/precious', 'x');
    await scene.untilToolsAreKept();
  }, minutes);
  afterAll(() => scene.close());

  testEach(['rejoin', 'remove'], ['rejoin'])(
    'refuses `member %s` if a colleague rejoins the member before the confirmation',
    async (verb) => {
      await scene.cluster.loseData('n3');
      let back: string[] | undefined;
      const { code, screen } = await typedLate(scene, ['member', verb, 'n3'], async () => {
        expectCode(await scene.plugin('member', 'rejoin', 'n3', ...consent), 0);
        back = idsOn(scene, 'n1');
      });
      expect(screen).toContain('the cluster has changed since this was planned');
      expect(code).toBe(5);
      expect(idsOn(scene, 'n1')).toEqual(back);
      expect(back).toHaveLength(3);
      await scene.untilWell();
    },
    3 * minutes,
  );

  testAll(
    'after another member dies, refuses to resume a removal that had not started, and keeps quorum',
    async () => {
      const id = await scene.killPluginAt('settle', ['member', 'remove', 'n3', ...consent]);
      await scene.cluster.killEtcd('n2');
      expect(expectCode(await scene.plugin('operation', 'resume', id), 5).stderr).toContain(
        'has not stopped anything yet',
      );
      expect((await scene.plugin('operation', 'resume', id, ...consent)).code).not.toBe(0);
      await untilWritten(scene, 'n1', '/written');
      expectCode(await scene.plugin('operation', 'rollback', id), 0);
      await scene.cluster.restartEtcd('n2');
    },
    2 * minutes,
  );

  test(
    'after another member dies, refuses to resume a half-done removal; rollback restores quorum',
    async () => {
      // The agent finishes this step by itself. A kill after the step would race with the start of the removal.
      const earlierOperations = new Set(scene.operationsOn('n3'));
      const id = await scene.killPluginAt('stop', ['member', 'remove', 'n3', ...consent]);
      await scene.until('done', 'stop', earlierOperations);
      await scene.cluster.killEtcd('n2');
      expect(expectCode(await scene.plugin('operation', 'resume', id), 6).stderr).toMatch(
        /quorum would be lost|too few members are healthy for quorum/,
      );
      expectCode(await scene.plugin('operation', 'rollback', id, ...consent), 0);
      await untilWritten(scene, 'n1', '/written');
      await scene.cluster.restartEtcd('n2');
      expect(idsOn(scene, 'n1')).toHaveLength(3);
    },
    3 * minutes,
  );

  test(
    'refuses a restore if nodes declared dead come back during the prompt, and keeps their writes',
    async () => {
      const snapshot = join(scene.work, 'before.db');
      expectCode(await scene.plugin('snapshot', 'save', snapshot), 0);
      const away = ['n2', 'n3'];
      for (const name of away) await scene.cluster.powerOff(name);
      const { code, screen } = await typedLate(
        scene,
        ['restore', snapshot, '--nodes', 'n1', '--dead', away.join()],
        async () => {
          for (const name of away) await scene.cluster.launchEtcd(name);
          await untilWritten(scene, 'n2', '/acknowledged');
        },
      );
      expect(screen).toMatch(/n2 is considered dead, but its etcd answers/);
      expect(code).toBe(5);
      for (const name of scene.names) expect(scene.keysOn(name)).toContain('/acknowledged');
      for (const name of away) await scene.cluster.restartAgent(name);
    },
    3 * minutes,
  );

  testAll(
    'doctor --fix drops a recovery if nodes declared dead come back during the prompt, and keeps their writes',
    async () => {
      const away = ['n2', 'n3'];
      const ids = idsOn(scene, 'n1');
      for (const name of away) await scene.cluster.powerOff(name);
      const { screen } = await typedLate(scene, ['doctor', '--fix', '--dead', away.join()], async () => {
        for (const name of away) await scene.cluster.launchEtcd(name);
        await untilWritten(scene, 'n2', '/during-prompt');
      });
      expect(screen).toMatch(/kubectl etcd recover .*was not run: the cluster has changed/);
      expect(idsOn(scene, 'n1')).toEqual(ids);
      for (const name of scene.names) expect(scene.keysOn(name)).toContain('/during-prompt');
      for (const name of away) await scene.cluster.restartAgent(name);
    },
    3 * minutes,
  );

  test(
    'once the cluster has healed, refuses to resume a recovery that had not stopped anything',
    async () => {
      await Promise.all(['n2', 'n3'].map(async (name) => scene.cluster.killEtcd(name)));
      await sleep(3_500);
      const id = await scene.killPluginAt('rehearse', ['recover', ...consent]);
      await Promise.all(['n2', 'n3'].map(async (name) => scene.cluster.restartEtcd(name)));
      await untilWritten(scene, 'n2', '/healed');
      expect(expectCode(await scene.plugin('operation', 'resume', id), 5).stderr).toContain('discard it');
      expectCode(await scene.plugin('operation', 'rollback', id), 0);
      expect(scene.keysOn('n3')).toContain('/healed');
      await scene.untilWell();
    },
    3 * minutes,
  );

  testAll(
    'refuses to restore a salvage if the members regain their quorum during the prompt',
    async () => {
      await Promise.all(scene.names.map(async (name) => scene.cluster.killEtcd(name)));
      const { code, screen } = await typedLate(scene, ['salvage', '--node', 'n1', '--restore'], async () => {
        await Promise.all(['n2', 'n3'].map(async (name) => scene.cluster.restartEtcd(name)));
        await untilWritten(scene, 'n2', '/after-salvage');
      });
      expect(screen).toContain('the cluster has changed since this was planned');
      expect(code).toBe(5);
      await scene.cluster.restartEtcd('n1');
      expect(scene.keysOn('n1')).toContain('/after-salvage');
      await scene.untilWell();
    },
    3 * minutes,
  );

  testAll(
    'rolls back all nodes consistently when a colleague resumes during the rollback prompt',
    async () => {
      const snapshot = join(scene.work, 'again.db');
      expectCode(await scene.plugin('snapshot', 'save', snapshot), 0);
      scene.etcdctl('n1', 'put', '/since', 'x');
      const id = await scene.killPluginAt('stop-etcd', ['restore', snapshot, ...consent]);
      const { code } = await typedLate(scene, ['operation', 'rollback', id], async () => {
        await scene.during(
          ['operation', 'resume', id],
          (child) => {
            void scene.until('done', 'exchange').then(() => child.kill('SIGKILL'));
          },
          pluginCoordinates,
        );
        await sleep(1_000);
      });
      expect(code).toBe(0);
      await scene.untilWell();
      for (const name of scene.names) expect(scene.keysOn(name)).toContain('/since');
      expect(await scene.openOperations()).toEqual([]);
    },
    3 * minutes,
  );

  test(
    'refuses a snapshot with etcd authentication enabled before stopping anything',
    async () => {
      const snapshot = join(scene.work, 'auth.db');
      const root = ['--user', 'root:pw'];
      scene.etcdctl('n1', 'user', 'add', 'root:pw');
      scene.etcdctl('n1', 'user', 'grant-role', 'root', 'root');
      scene.etcdctl('n1', 'auth', 'enable');
      scene.etcdctl('n1', ...root, 'snapshot', 'save', snapshot);
      scene.etcdctl('n1', ...root, 'auth', 'disable');
      const refused = expectCode(await scene.plugin('restore', snapshot, ...consent), 5);
      expect(refused.stderr).toContain('authentication is enabled');
      expect(await scene.openOperations()).toEqual([]);
    },
    minutes,
  );

  testAll(
    'rolls back the addition of a voting member without losing quorum',
    async () => {
      for (const name of ['n3', 'n2']) expectCode(await scene.plugin('member', 'remove', name, ...consent), 0);
      // The plugin closes the operation right after this last step, so kill it earlier. The agent finishes the step.
      const earlierIds = new Set(scene.names.flatMap((name) => scene.operationsOn(name)));
      const id = await scene.killPluginAt('promote', ['member', 'add', 'n2', ...consent]);
      await scene.until('done', 'promote', earlierIds);
      expectCode(await scene.plugin('operation', 'rollback', id, ...consent, '--force'), 0);
      scene.etcdctl('n1', 'put', '/alone', 'x');
      expect(idsOn(scene, 'n1')).toHaveLength(1);
    },
    3 * minutes,
  );
});

/** Wipes a member and starts it as an empty single-member cluster, as kubeadm's manifest would. */
async function beginAnew(scene: Scene, name: string): Promise<void> {
  await scene.cluster.loseData(name);
  const file = join(scene.folder(name), 'etcd.json');
  const described = JSON.parse(readFileSync(file, 'utf8')) as { command: string[] };
  const command = described.command.map((word) => {
    const own = new RegExp(`^--initial-cluster=.*?(${name}=[^,]*)`).exec(word)?.[1];
    return own === undefined ? word : `--initial-cluster=${own}`;
  });
  writeFileSync(file, JSON.stringify({ ...described, command }));
  await scene.cluster.launchDescribed(name);
}

testAll(
  "refuses to rejoin members to a wiped node's empty cluster if they hold the last copies of the data",
  async () => {
    const scene = await Scene.open();
    try {
      scene.etcdctl('n1', 'put', '/precious', 'x');
      await beginAnew(scene, 'n1');
      await scene.cluster.killEtcd('n3');
      await sleep(3_000);
      for (const name of ['n3', 'n2']) {
        const refused = expectCode(await scene.plugin('member', 'rejoin', name, ...consent), 5);
        expect(refused.stderr).toContain('its data is from another cluster, which has 3 members');
      }
      // The fix: restart n3, then rejoin n1.
      await scene.cluster.restartEtcd('n3');
      expect(scene.keysOn('n2')).toContain('/precious');
      expectCode(await scene.plugin('member', 'rejoin', 'n1', ...consent), 0);
      for (const name of scene.names) expect(scene.keysOn(name)).toContain('/precious');
    } finally {
      await scene.close();
    }
  },
  3 * minutes,
);

testAll(
  "keeps a removed member's data if the others lose their disks, even once their new cluster has a higher revision",
  async () => {
    const scene = await Scene.open();
    try {
      scene.etcdctl('n1', 'put', '/precious', 'x');
      expectCode(await scene.plugin('member', 'remove', 'n3', ...consent), 0);
      for (const name of ['n1', 'n2']) await beginAnew(scene, name);
      await sleep(3_000);
      for (let key = 0; key < 30; key += 1) scene.etcdctl('n1', 'put', '/since', String(key));
      const { stderr } = await scene.plugin('kept', 'delete', '--all', ...consent);
      expect(stderr).toContain('it belongs to a cluster of 3 members, but the one that answers has 1');
      expect((await scene.plugin('kept', 'list')).stdout).toMatch(/n3 .*data/);
    } finally {
      await scene.close();
    }
  },
  3 * minutes,
);

testAll(
  'recovering from a lagging member raises the revision above any that watchers saw, and the cluster accepts writes',
  async () => {
    const scene = await Scene.open();
    try {
      scene.etcdctl('n1', 'put', '/precious', 'x');
      const n3 = /^(\w+), started, n3/m.exec(scene.etcdctl('n1', 'member', 'list'))?.[1] ?? '';
      const alarm = { action: 'ACTIVATE', memberID: BigInt(`0x${n3}`).toString(), alarm: 'CORRUPT' };
      await scene.cluster.killEtcd('n1');
      for (let key = 0; key < 5; key += 1) await untilWritten(scene, 'n2', `/seen/${key}`);
      const revision = (name: string) =>
        (JSON.parse(scene.etcdctl(name, 'get', '/precious', '-w', 'json')) as { header: { revision: number } }).header
          .revision;
      const seen = revision('n2');
      await scene.cluster.restartEtcd('n1');
      await fetch(`${scene.cluster.member('n2').clientUrl}/v3/maintenance/alarm`, {
        method: 'POST',
        body: JSON.stringify(alarm),
      });
      await scene.cluster.killEtcd('n1');
      await Promise.all(['n2', 'n3'].map(async (name) => scene.cluster.loseData(name)));
      await scene.cluster.launchEtcd('n1');
      await sleep(3_500);
      expectCode(await scene.plugin('recover', ...consent), 0);
      scene.etcdctl('n1', 'put', '/written', 'x');
      expect(revision('n1')).toBeGreaterThan(seen + 1_000_000);
      expect(scene.etcdctl('n1', 'alarm', 'list')).toBe('');
      for (const name of scene.names) expect(scene.keysOn(name)).toContain('/written');
    } finally {
      await scene.close();
    }
  },
  4 * minutes,
);
