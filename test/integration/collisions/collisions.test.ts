/**
 * Runs each pair of long activities on one member of three, under a steady writer. The first is held half-way, and the
 * second starts beside it. `--all` gives each pair one of the two faults, and the nightly job both.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, expect } from '@jest/globals';
import { until } from '../../lab/command.ts';
import { everything, nightly, testRows } from '../../support/local/tier.ts';
import { type ActivityName, activityNames, ActivityRun } from './activities.ts';
import { confirmed, Scene } from './scene.ts';
import { outageMs, SteadyWriter } from './steady-writer.ts';

const faults = ['stalls', 'loses its agent'] as const;
type Row = readonly [first: ActivityName, fault: (typeof faults)[number], second: ActivityName];

const usual: Row[] = [
  ['backup', 'stalls', 'defragmentation'],
  ['save', 'stalls', 'defragmentation'],
  ['defragmentation', 'loses its agent', 'backup'],
];
const others = activityNames
  .flatMap((first, row) =>
    activityNames.flatMap((second, column) =>
      faults.filter((_, index) => nightly || index !== (row + column) % 2).map((fault): Row => [first, fault, second]),
    ),
  )
  .filter((row) => !usual.some((candidate) => candidate.join() === row.join()));

/** A cluster that has passed one case is healthy again, and serves the next. */
const idleScenes: Scene[] = [];
afterAll(() => Promise.all(idleScenes.map((scene) => scene.close())));

testRows({ usual, others, concurrent: everything })(
  'etcd and the backups go on if the %s %s, and the next %s starts',
  async (...row) => {
    const scene = idleScenes.pop() ?? (await Scene.open());
    try {
      await collide(scene, row);
      idleScenes.push(scene);
    } catch (error) {
      await scene.close();
      throw error;
    }
  },
  330_000,
);

async function collide(scene: Scene, [firstName, fault, secondName]: Row): Promise<void> {
  const { cluster } = scene;
  await using writer = new SteadyWriter(cluster);
  using first = new ActivityRun(firstName, scene);
  using second = new ActivityRun(secondName, scene);

  // Increments keep the cores busy, so they run only while they are needed.
  const hasIncrements = firstName === 'increment' || secondName === 'increment';
  if (hasIncrements) await scene.setSchedule('--increments', '10s');
  const node = await first.startAndStall('n2');
  if (fault === 'loses its agent') await cluster.killAgent(node);
  second.start(node);
  // The second may wait for the first. Hold on for long enough to notice if etcd waits too.
  await Promise.race([second.ended, sleep(outageMs + 6_000, undefined, { ref: false })]);
  first.release();

  // A killed agent is still gone, and nobody has closed its operation.
  if (!hasIncrements) await scene.setSchedule('--increments', '10s');
  await scene.untilNextIncrement();
  await scene.setSchedule('--no-increments');
  await untilOldBackupsAreReplaced(scene);

  if (fault === 'loses its agent') await cluster.restartAgent(node);
  const hangs = sleep(90_000, [{ stderr: 'a command hangs', code: null }], { ref: false });
  const results = await Promise.race([Promise.all([first.ended, second.ended]), hangs]);
  const failures = results.flatMap((ran) => (ran === undefined || ran.code === 0 || ran.code === 3 ? [] : ran));
  // A command may be refused or interrupted, but must say why.
  for (const { code, stderr } of failures) {
    expect(stderr).toMatch(/^error: (?!a bug)/m);
    expect({ code, stderr }).not.toMatchObject({ code: 2 });
  }
  // A stall may cost one of the two commands, but never both.
  if (fault === 'stalls') expect(failures).not.toHaveLength(2);
  await untilHealthy(scene);
  expect(await writer.finish()).toEqual([]);
}

/** `schedule run` stands in for the next full backup's time, which would be up to a minute away. */
async function untilOldBackupsAreReplaced(scene: Scene): Promise<void> {
  const old = scene.stored('.db');
  const areReplaced = async () => {
    const { code, stdout, stderr } = await scene.plugin(['schedule', 'run', 'main']);
    const stored = scene.stored('.db');
    const fresh = stored.filter((name) => !old.includes(name));
    // While the members can't be compared, retention keeps the newest backup on which they agreed.
    const spared = stored.toSorted().findLast((name) => scene.isCompared(name));
    const hasOnlyNew = fresh.length > 0 && stored.every((name) => fresh.includes(name) || name === spared);
    return (code === 0 && hasOnlyNew) || [stdout, stderr, ...stored].join('\n');
  };
  await until('a full backup and its retention', areReplaced, { timeoutMs: 40_000, intervalMs: 3_000 });
}

/** Resumes an operation that a person started, as its command advises. */
async function untilHealthy(scene: Scene): Promise<void> {
  const isHealthy = async () => {
    const list = await scene.plugin(['operation', 'list', '-o', 'json']);
    const { operations } = JSON.parse(list.stdout) as { operations: { id: string; open: boolean }[] };
    const unfinished = operations.find(({ open }) => open);
    const { code, stdout, stderr } = await scene.plugin(
      unfinished === undefined ? ['status'] : ['operation', 'resume', unfinished.id, ...confirmed],
    );
    return (code === 0 && unfinished === undefined) || stdout + stderr;
  };
  await until('a healthy cluster', isHealthy, { timeoutMs: 60_000, intervalMs: 1_000 });
}
