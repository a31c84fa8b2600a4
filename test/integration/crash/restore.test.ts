/**
 * Restores in local mode, killing the plugin or agent at every step. Each case ends with all members serving either the
 * snapshot or the previous data, and nothing is lost.
 */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import type { ChildProcess } from 'node:child_process';
import { globSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { done, expectCode } from '../../support/local/expect-code.ts';
import { printedWay } from '../../support/local/printed-ways.ts';
import { runAtTerminal } from '../../support/local/run-at-terminal.ts';
import type { Ran } from '../../support/local/run-plugin.ts';
import { testAll, testEach } from '../../support/local/tier.ts';
import { until } from '../../support/local/until.ts';
import { writeKeys } from './write-keys.ts';
import { consent, Scene } from './scene.ts';

jest.setTimeout(90_000);

const names = ['n1', 'n2', 'n3'];

/** Every kind of step in a restore, as plan-restore.ts names them. Steps that all nodes take alike are listed once. */
const steps = [
  'stage.n1.receive',
  'prepare.n1.build',
  'prepare.n2.receive',
  'prepare.n2.build',
  'stop-etcd.n1.stop',
  'exchange.n2.exchange',
  'start-etcd.n1.start',
  'check.n1.check',
];
/**
 * The steps from the first stop onward. Before that, whether a restore can be resumed depends on whether anything was
 * written since.
 */
const stopped = steps.filter((step) => !/^(stage|prepare)\./.test(step));

describe('an interrupted restore', () => {
  let scene: Scene;
  let snapshot: string;
  let round = 0;

  const plugin = (...argv: string[]) => scene.plugin(...argv);
  const keysOn = (name: string) =>
    scene.etcdctl(name, 'get', '', '--prefix', '--keys-only', '--consistency=s').split('\n').filter(Boolean);
  const restoreKilledAt = (step: string) => scene.killPluginAt(step, ['restore', snapshot, ...consent]);

  beforeAll(async () => {
    scene = await Scene.open();
    const { clientUrl } = scene.cluster.member('n1');
    expect(await writeKeys(clientUrl, { prefix: '/kept/', count: 20, timeoutMs: 30_000 })).toHaveLength(20);
    snapshot = join(scene.work, 'before.db');
    done(await plugin('snapshot', 'save', snapshot));
  }, 60_000);
  afterAll(() => scene.close());

  /** Writes a key that is not in the snapshot, to tell the old data from the restored data. */
  function writeLater(): string {
    round += 1;
    const key = `/later/${round}`;
    scene.etcdctl('n1', 'put', key, 'x');
    return key;
  }

  async function expectRestored(ran: Ran, later: string): Promise<void> {
    done(ran);
    for (const name of names) {
      const keys = keysOn(name);
      expect(keys).toHaveLength(20);
      expect(keys).not.toContain(later);
    }
    await scene.untilWell();
    await expectTidy();
  }

  async function expectAsBefore(ran: Ran, later: string): Promise<void> {
    done(ran);
    await scene.untilWell();
    for (const name of names) expect(keysOn(name)).toContain(later);
    await expectTidy();
  }

  async function expectTidy(): Promise<void> {
    expect(await scene.openOperations()).toEqual([]);
    for (const name of names) expect(readdirSync(join(scene.folder(name), 'data'))).toEqual(['member']);
  }

  test('restores when nothing is killed, and keeps the old data until kept delete', async () => {
    const later = writeLater();
    await expectRestored(await plugin('restore', snapshot, ...consent), later);
    const kept = await plugin('kept', 'list', '-o', 'json');
    const { kept: list } = JSON.parse(kept.stdout) as { kept: { node: string; what: string }[] };
    expect(names.filter((name) => list.some(({ node, what }) => node === name && what === 'old data'))).toEqual(names);
    const hasOldData = (name: string) =>
      globSync('data-kubectl-etcd/**/snap/db', { cwd: scene.folder(name) }).some((file) =>
        readFileSync(join(scene.folder(name), file)).includes(later),
      );
    expect(names.filter(hasOldData)).toEqual(names);
    done(await plugin('kept', 'delete', '--all', ...consent));
    expect(names.filter(hasOldData)).toEqual([]);
    for (const name of names) expect(keysOn(name)).toHaveLength(20);
  }, 60_000);

  testAll(
    'can save, verify and restore a snapshot of the restored cluster',
    async () => {
      const again = join(scene.work, 'again.db');
      done(await plugin('snapshot', 'save', again));
      done(await plugin('snapshot', 'verify', again));
      expect((await plugin('snapshot', 'keys', again)).stdout.match(/^\/kept\//gm)).toHaveLength(20);
      const later = writeLater();
      await expectRestored(await plugin('restore', again, ...consent), later);
    },
    60_000,
  );

  testEach(stopped, ['start-etcd.n1.start'])('resumes after the plugin is killed during the step %s', async (step) => {
    const later = writeLater();
    const id = await restoreKilledAt(step);
    await expectRestored(await plugin('operation', 'resume', id), later);
  });

  testAll(
    "resumes a restore that hadn't stopped anything yet without a confirmation only if nothing has been written since",
    async () => {
      const later = writeLater();
      const id = await restoreKilledAt('prepare.n1.build');
      await expectRestored(await plugin('operation', 'resume', id), later);
      writeLater();
      const second = await restoreKilledAt('prepare.n1.build');
      const last = writeLater();
      const refused = await plugin('operation', 'resume', second);
      expect(refused).toMatchObject({
        code: 5,
        stderr: expect.stringContaining('anything written since then will be lost'),
      });
      await expectAsBefore(await plugin('operation', 'rollback', second), last);
    },
  );

  testEach(steps, ['exchange.n2.exchange'])(
    'rolls back after the plugin is killed during the step %s',
    async (step) => {
      const later = writeLater();
      const id = await restoreKilledAt(step);
      await expectAsBefore(await plugin('operation', 'rollback', id, ...consent), later);
    },
  );

  testEach(steps, ['prepare.n2.build', 'exchange.n2.exchange'])(
    'continues after the agent is killed and restarted during the step %s',
    async (step) => {
      const later = writeLater();
      await expectRestored(await scene.killAgentAt(step, ['restore', snapshot, ...consent]), later);
    },
  );

  /** Starts a restore that a node coordinates, and calls `fault` with the plugin's process when `step` begins. */
  async function restoreUntil(step: string, fault: (child: ChildProcess) => unknown, ...flags: string[]) {
    const begun = scene.until('begun', step, new Set(scene.operationsOn('n1')));
    const ran = await scene.during(
      ['restore', snapshot, ...consent, '-o', 'json', ...flags],
      (child) => void begun.then(() => fault(child)),
    );
    return { ...ran, result: JSON.parse(ran.stdout) as unknown };
  }
  const pressCtrlC = (child: ChildProcess) => child.kill('SIGINT');

  testEach(['resume', 'rollback'] as const, ['rollback'])(
    'says what is down after Ctrl-C, and the printed %s works',
    async (way) => {
      const later = writeLater();
      const ran = await restoreUntil('stop-etcd', pressCtrlC, '--no-rollback');
      expect(expectCode(ran, 6).stderr).toMatch(/down now: etcd on n1, n2, n3\n.*stays down/);
      const down = names.map((node) => ({ node, component: 'etcd' }));
      expect(ran.result).toMatchObject({ outcome: 'stopped', error: { reason: 'interrupted' }, down });
      const next = await plugin(...printedWay(ran.stderr, way));
      if (way === 'rollback') expect(next.stderr).toMatch(/n1 n2 n3 +start etcd as before/);
      await (way === 'resume' ? expectRestored : expectAsBefore)(next, later);
    },
  );

  testEach(['SIGINT', 'SIGTERM --rollback-on-failure'], ['SIGINT'])('rolls back after %s', async (words) => {
    const [signal, ...flags] = words.split(' ');
    const later = writeLater();
    const ran = await restoreUntil('stop-etcd', (child) => child.kill(signal as NodeJS.Signals), ...flags);
    expect(ran).toMatchObject({ code: 130, result: { outcome: 'rolled-back' } });
    await expectAsBefore(await plugin('operation', 'list'), later);
  });

  testEach(['with the plugin', 'without the plugin', 'across a restart of the agent'], ['without the plugin'])(
    'rolls back after a failed step, %s',
    async (how) => {
      const later = writeLater();
      const isWatched = how === 'with the plugin';
      const known = new Set(scene.operationsOn('n1'));
      const stopping = scene.until('begun', 'stop-etcd', known);
      const [ran] = await Promise.all([
        scene.during(['restore', snapshot, ...consent], (child) => {
          if (!isWatched) void stopping.then(() => child.kill('SIGTERM'));
        }),
        // Without the data that it has built, n2 fails in the exchange.
        scene.until('done', 'prepare.n2.rehearse', known).then(({ id }) => {
          rmSync(join(scene.folder('n2'), 'data-kubectl-etcd', id, 'kubectl-etcd-new'), { recursive: true });
        }),
      ]);
      const { id } = await stopping;
      if (how.includes('agent')) {
        const coordinator = /(n\d) coordinates/.exec(ran.stderr)?.[1] ?? '';
        await until(() => names.every((name) => scene.journalOf(name, id).some(({ event }) => event === 'undone')));
        await scene.cluster.killAgent(coordinator);
        await scene.cluster.restartAgent(coordinator);
      }
      expect(expectCode(ran, isWatched ? 1 : 6).stderr).toMatch(isWatched ? /was rolled back/ : /has not stopped it/);
      await scene.untilClosed(id);
      await expectAsBefore(await plugin('operation', 'list'), later);
    },
  );

  testAll('offers a rollback after Ctrl-C at a terminal', async () => {
    const later = writeLater();
    const known = new Set(scene.operationsOn('n1'));
    const types = [
      { when: /to continue/, type: 'local\n' },
      {
        when: /coordinates/,
        meanwhile: () => scene.until('begun', 'stop-etcd', known).then(() => undefined),
        type: '\x03',
      },
      { when: /start etcd as before[^]*to roll back now/, type: 'local\n' },
    ];
    const ran = await runAtTerminal(['restore', snapshot], {
      environment: scene.cluster.environment,
      cwd: scene.work,
      types,
    });
    expect(ran).toMatchObject({ code: 130, screen: expect.stringContaining('was rolled back') });
    await expectAsBefore(await plugin('operation', 'list'), later);
  });

  test('prints a result with -o json if it is refused', async () => {
    const { stdout } = expectCode(await plugin('restore', snapshot, '-o', 'json'), 5);
    expect(JSON.parse(stdout)).toMatchObject({
      operation: null,
      outcome: 'refused',
      error: { reason: 'not-confirmed' },
    });
  }, 60_000);

  /** Starts a restore that a node coordinates, and kills the plugin when `step` begins. */
  async function leaveAt(step: string, meanwhile?: () => Promise<void>): Promise<string> {
    const begun = scene.until('begun', step, new Set(scene.operationsOn('n1')));
    const ran = await scene.during(
      ['restore', snapshot, ...consent],
      (child) => void begun.then(() => child.kill('SIGKILL')),
    );
    expect(ran).toMatchObject({ signal: 'SIGKILL' });
    await meanwhile?.();
    const { id } = await begun;
    await scene.untilClosed(id);
    return id;
  }

  testEach(stopped, ['stop-etcd.n1.stop'])(
    'finishes by itself after the plugin is killed during the step %s',
    async (step) => {
      const later = writeLater();
      await expectRestored(await plugin('operation', 'show', await leaveAt(step)), later);
    },
  );

  testEach(stopped, [])(
    'finishes by itself after the plugin and all agents are killed during the step %s',
    async (step) => {
      const later = writeLater();
      const id = await leaveAt(step, async () => {
        await Promise.all(names.map((name) => scene.cluster.killAgent(name)));
        await Promise.all(names.map((name) => scene.cluster.restartAgent(name)));
      });
      await expectRestored(await plugin('operation', 'show', id), later);
    },
  );

  testAll('is taken over by the plugin while the coordinating agent stays away', async () => {
    const later = writeLater();
    const begun = scene.until('begun', 'stop-etcd', new Set(scene.operationsOn('n1')));
    const ran = await scene.during(['restore', snapshot, ...consent], (child, output) => {
      const coordinator = () => /(n\d) coordinates/.exec(output.stderr)?.[1] ?? '';
      void begun.then(() => scene.cluster.killAgent(coordinator()));
      child.stderr?.on(
        'data',
        (text: Buffer) => text.includes('it takes over') && void scene.cluster.restartAgent(coordinator()),
      );
    });
    expect(ran.stderr).toContain('it takes over');
    await expectRestored(ran, later);
  });

  test('runs one of two concurrent restores and refuses the other', async () => {
    const later = writeLater();
    const both = await Promise.all([plugin('restore', snapshot, ...consent), plugin('restore', snapshot, ...consent)]);
    expect(both.map(({ code }) => code).sort()).toEqual([0, 5]);
    const refused = both.find(({ code }) => code === 5);
    expect(refused?.stderr).toMatch(/is not finished/);
    await expectRestored(both.find(({ code }) => code === 0) ?? both[0], later);
  });
});
