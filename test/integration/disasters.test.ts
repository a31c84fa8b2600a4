/** Breaks a real cluster in every way listed in the catalogue, and repairs it using only `doctor --fix`. */
import { expect, test } from '@jest/globals';
import { chmod } from 'node:fs/promises';
import { catalogue } from '../faults/disasters/catalogue.ts';
import type { Course, Disaster } from '../faults/disasters/disaster.ts';
import { prefix, Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { everything, nightly, testAllConcurrent } from '../support/local/tier.ts';

const fix = ['doctor', '--fix', '--yes', '--cluster-name', 'local'];

for (const disaster of Object.values(catalogue).flat()) {
  const { symptom, members, usual, needsRoot, needsAgents, agentsMatter, afterwards } = disaster;
  const inTier = usual === true && !everything ? test : testAllConcurrent;
  const declare = needsRoot === true && process.getuid?.() !== 0 ? test.skip : inTier;
  const size = members === 1 ? 'one member' : 'three members';
  // Agents that arrive afterwards know the least, so that is the harder case. The nightly job plays every row both ways.
  if (nightly || (usual ?? needsAgents ?? agentsMatter ?? afterwards) !== undefined) {
    // One way is enough for the usual run.
    (everything || needsAgents === true ? declare : test.skip)(
      `${symptom} (${size})`,
      async () => play(disaster, 'before'),
      240_000,
    );
  }
  if (needsAgents !== true) {
    declare(`${symptom} (${size}, agents installed afterwards)`, async () => play(disaster, 'afterwards'), 240_000);
  }
}

async function play(disaster: Disaster, installed: 'before' | 'afterwards'): Promise<void> {
  const { members, etcdTls = false, quotaBytes } = disaster;
  await using stack = new AsyncDisposableStack();
  const directory = temporaryFolder();
  await chmod(directory, 0o755);
  const etcdDirectory = await directoryOfEtcd();
  const quota = quotaBytes === undefined ? {} : { quotaBytes };
  // Take raft snapshots often, to resemble a cluster that has run for days.
  const etcdFlags = ['--snapshot-count=20'];
  const withoutAgents = installed === 'afterwards';
  const options = { directory, etcdDirectory, members, etcdTls, etcdFlags, tls: true, withoutAgents, ...quota };
  const scene = new Scene(stack.use(await startLocalCluster(options)), etcdDirectory, !withoutAgents);
  stack.use(scene.cleanUp);
  await scene.write(etcdTls ? 3 : 50);
  for (const node of scene.nodes) await scene.flushed(node);
  await disaster.injure(scene);
  if (!scene.hasAgents) await scene.cluster.installAgents();
  await cure(scene, (scene.hasAgents ? undefined : disaster.afterwards) ?? disaster);
}

async function cure(scene: Scene, { lost, person, advised, byHand, runs, dead = [] }: Course): Promise<void> {
  const declared = dead.flatMap((node) => ['--dead', node]);
  const alive = scene.nodes.filter((node) => !dead.includes(node));
  const run = async (...more: string[]) => {
    const { code, stdout, stderr } = await scene.plugin(...fix, ...declared, ...more);
    return { code, said: stdout + stderr };
  };
  let ran = await run();
  if (person !== undefined) {
    expect(ran.said).toMatch(person);
    // doctor may try once more to start the member, because etcd's log can't show whether the problem has since been
    // fixed.
    expect(ran.said).not.toMatch(/^Ran: (?!kubectl etcd member start)/m);
    expect(ran).not.toMatchObject({ code: 0 });
    if (advised === undefined && byHand === undefined) return;
    await byHand?.(scene);
    if (advised !== undefined) {
      expect(ran.said).toContain(`kubectl etcd ${advised.join(' ')}`);
      done(await scene.plugin(...advised, '--yes', '--cluster-name', 'local'));
    }
    ran = await run();
  }
  if (lost !== undefined) {
    expect(ran.said).toMatch(/loses .*\n(?:.*\n)*.*--allow-data-loss/);
    expect(ran.code).toBe(5);
    ran = await run('--allow-data-loss');
    expect(ran.said).toMatch(/^ *lost: /m);
  }
  // Warnings may remain, such as for a slow disk.
  if (ran.code !== 0 && ran.code !== 3) throw new Error(`exit code ${ran.code}:\n${ran.said}`);
  const remedies = ran.said.match(/^Ran: .*\n(?!  failed)/gm)?.join('') ?? '';
  if (runs?.test(remedies) === false) throw new Error(`the remedies do not match ${runs}:\n${ran.said}`);
  for (const node of alive) {
    await scene.etcdctl(node, ['put', '/after', node]);
    const keys = new Set((await scene.etcdctl(node, ['get', prefix, '--prefix', '--keys-only'])).split('\n'));
    expect([...scene.written].filter((key) => !keys.has(key))).toEqual([]);
    expect((await scene.etcdctl(node, ['member', 'list'])).match(/, started, .*, false$/gm)).toHaveLength(alive.length);
  }
}
