/**
 * A node dies permanently during a restore in local mode. The other nodes continue without it or roll back. If the node
 * returns after all, there is still only one cluster.
 */
import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { pluginCoordinates } from '../../support/local/plugin-coordinates.ts';
import { printedWay } from '../../support/local/printed-ways.ts';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { testAll, testEach } from '../../support/local/tier.ts';

jest.setTimeout(120_000);

let scene: Scene;
let snapshot: string;

beforeEach(async () => {
  scene = await Scene.open();
  snapshot = await scene.saveBetween();
}, 60_000);
afterEach(() => scene.close());

/** Starts a restore, then kills the plugin and powers off the `gone` nodes when `step` begins. */
async function restoreUntil(step: string, ...gone: string[]): Promise<string> {
  let id = '';
  await scene.during(
    ['restore', snapshot, ...consent],
    (child) => {
      void scene.until('begun', step).then(async (found) => {
        ({ id } = found);
        child.kill('SIGKILL');
        await Promise.all(gone.map((name) => scene.cluster.powerOff(name)));
      });
    },
    pluginCoordinates,
  );
  while (id === '') await sleep(10);
  // Let the other nodes finish their current step.
  await sleep(1_500);
  return id;
}

async function expectRestoredOn(...living: string[]): Promise<void> {
  for (const name of living) {
    expect(scene.keysOn(name)).toEqual(['/kept']);
    expect(scene.membersOn(name)).toEqual(living);
  }
  expect(await scene.openOperations()).toEqual([]);
}

/** Restarts the node's agent, and expects it to fence the node and abandon the open operation. */
async function expectFencedWhenBack(name: string, id: string, fencedBy = id): Promise<void> {
  await scene.cluster.restartAgent(name);
  const endMs = Date.now() + 10_000;
  while (!scene.journalOf(name, id).some((record) => record.event === 'closed' && record.outcome === 'abandoned')) {
    if (Date.now() > endMs) throw new Error(`${name} holds on to ${id}`);
    await sleep(50);
  }
  expect((await scene.plugin('operation', 'show', fencedBy)).stderr).toContain(`${name} has been fenced`);
}

/** Each step also names the node that dies. n1 differs from n3, because it stages the snapshot. */
const points = [
  'stop-etcd.n3.stop',
  'exchange.n3.exchange',
  'exchange.n1.exchange',
  'start-etcd.n1.start',
  'check.n1.check',
];

describe('resuming without the dead node', () => {
  testEach(points, ['exchange.n3.exchange'])(
    'finishes the restore when a node dies during the step %s',
    async (step) => {
      const dead = step.split('.')[1] ?? '';
      const living = scene.names.filter((name) => name !== dead);
      const id = await restoreUntil(step, dead);
      const refused = expectCode(await scene.plugin('operation', 'resume', id), 5);
      expect(refused.stderr).toContain(`--dead ${dead}`);
      const ran = expectCode(await scene.plugin('operation', 'resume', id, '--dead', dead), 0);
      expect(ran.stderr).toContain(`${id} continues without ${dead}`);
      await expectRestoredOn(...living);
      await expectFencedWhenBack(dead, id);
      await expectRestoredOn(...living);
    },
  );

  testAll('remembers --dead when the resume is itself killed and resumed', async () => {
    const id = await restoreUntil('exchange.n3.exchange', 'n3');
    await scene.during(
      ['operation', 'resume', id, '--dead', 'n3'],
      (child) => {
        void scene.until('begun', 'start-etcd.n2.start').then(() => child.kill('SIGKILL'));
      },
      pluginCoordinates,
    );
    expectCode(await scene.plugin('operation', 'resume', id), 0);
    await expectRestoredOn('n1', 'n2');
  });
});

describe('when the coordinator loses power just as stopping begins', () => {
  /** @returns the last lines of the restore, and the node that is off. */
  async function loseCoordinator(): Promise<{ readonly stderr: string; readonly lost: string }> {
    let lost = '';
    const ran = await scene.during(['restore', snapshot, ...consent], (child, output) => {
      void scene.until('done', 'prepare.n1.build').then(async () => {
        lost = /(n\d) coordinates/.exec(output.stderr)?.[1] ?? '';
        await scene.cluster.powerOff(lost);
        while (!output.stderr.includes('it takes over') && child.exitCode === null) await sleep(50);
        const isPrepared = (name: string) =>
          scene
            .journalOf(name, scene.operationsOn(name)[0] ?? '')
            .some((record) => record.event === 'done' && record.step.endsWith('.rehearse'));
        while (!living(lost).every(isPrepared) && child.exitCode === null) await sleep(50);
        // Don't wait 40 s for the node.
        child.kill('SIGINT');
      });
    });
    // The safety snapshot is now out of date, as it always is in a cluster that serves Kubernetes.
    scene.etcdctl(living(lost)[0] ?? '', 'put', '/meanwhile', 'x');
    return { stderr: expectCode(ran, 6).stderr, lost };
  }
  const living = (lost: string) => scene.names.filter((name) => name !== lost);

  testEach(['resume', 'rollback', 'resume without', 'rollback without'] as const, ['resume without'])(
    'the printed command works: %s',
    async (way) => {
      const { stderr, lost } = await loseCoordinator();
      const nodes = way.endsWith('without') ? living(lost) : scene.names;
      if (nodes.includes(lost)) {
        await scene.cluster.restartAgent(lost);
        await scene.cluster.restartEtcd(lost);
      }
      expectCode(await scene.plugin(...printedWay(stderr, way)), 0);
      if (way.startsWith('resume')) await expectRestoredOn(...nodes);
      else for (const name of nodes) expect(scene.keysOn(name)).toEqual(['/kept', '/later', '/meanwhile']);
    },
  );
});

describe('rolling back', () => {
  testAll('refuses to resume but rolls back if nothing was stopped yet', async () => {
    const id = await restoreUntil('prepare.n3.build', 'n3');
    const refused = expectCode(await scene.plugin('operation', 'resume', id, '--dead', 'n3'), 5);
    expect(refused.stderr).toContain(`operation rollback ${id} --dead n3`);
    expectCode(await scene.plugin('operation', 'rollback', id, '--dead', 'n3', ...consent), 0);
    expect(scene.keysOn('n1')).toEqual(['/kept', '/later']);
    expectCode(await scene.plugin('restore', snapshot, '--dead', 'n3', ...consent), 0);
    await expectRestoredOn('n1', 'n2');
  });

  testAll('serves the old data from the two remaining nodes, and rolls back the third when it returns', async () => {
    const id = await restoreUntil('exchange.n3.exchange', 'n3');
    const back = expectCode(await scene.plugin('operation', 'rollback', id, '--dead', 'n3', ...consent), 0);
    expect(back.stderr).toContain(`n3 may have the new data, and still has ${id} open`);
    for (const name of ['n1', 'n2']) expect(scene.keysOn(name)).toEqual(['/kept', '/later']);
    await scene.cluster.restartAgent('n3');
    const fixed = await scene.plugin('doctor', '--fix', ...consent);
    expect(fixed.stderr).toContain(`Remedy: kubectl etcd operation rollback ${id}`);
    await scene.untilWell();
    for (const name of scene.names) expect(scene.keysOn(name)).toEqual(['/kept', '/later']);
  });

  test('with two of three nodes dead, refuses to resume, then rolls back and restores onto one node', async () => {
    const id = await restoreUntil('exchange.n3.exchange', 'n2', 'n3');
    expect(expectCode(await scene.plugin('operation', 'resume', id, '--dead', 'n3'), 5).stderr).toContain(
      '--dead n2,n3',
    );
    const refused = expectCode(await scene.plugin('operation', 'resume', id, '--dead', 'n2,n3'), 5);
    expect(refused.stderr).toMatch(/has no quorum/);
    expectCode(await scene.plugin('operation', 'rollback', id, '--dead', 'n2,n3', ...consent), 0);
    const ran = await scene.plugin('restore', snapshot, '--nodes', 'n1', '--dead', 'n2,n3', ...consent, '-o', 'json');
    const { operation } = JSON.parse(expectCode(ran, 0).stdout) as { operation: string };
    await expectRestoredOn('n1');
    await expectFencedWhenBack('n2', id, operation);
    await expectRestoredOn('n1');
  });

  testAll('refuses --dead for a node whose agent responds', async () => {
    const id = await restoreUntil('exchange.n3.exchange');
    for (const way of ['resume', 'rollback']) {
      expect(
        expectCode(await scene.plugin('operation', way, id, '--dead', 'n3', ...(way === 'rollback' ? consent : [])), 5)
          .stderr,
      ).toMatch(/listed in --dead, but its agent answers\n +node +n3/);
    }
    expectCode(await scene.plugin('operation', 'resume', id, '--dead', 'n9'), 2);
    expectCode(await scene.plugin('operation', 'resume', id), 0);
    await expectRestoredOn(...scene.names);
  });
});
