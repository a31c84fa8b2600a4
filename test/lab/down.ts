/** `hack/lab down`: stops the lab and removes everything except the cache. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { removeCgroup } from './cgroups.ts';
import type { LabShape } from './lab-shape.ts';
import { withLock } from './lock.ts';
import { cutPower } from './machine.ts';
import { machineNamed } from './machines.ts';
import { removeTree } from './mounts.ts';
import { disconnectNode, lowerBridge, refuseAnotherLab } from './network.ts';
import { say } from './progress.ts';
import { writeState } from './state.ts';
import { labDirectory, machineLock, mark } from './where.ts';
import { worker } from './worker/worker.ts';

/** Takes the lab down, even if it is only partly up. @throws {Failure} `another-lab` if the running lab is not ours. */
export async function down(): Promise<void> {
  await withLock({ path: machineLock, protects: 'the lab' }, async () => {
    await refuseAnotherLab();
    await takeDown();
    say('down');
  });
}

/**
 * Like `down`, for callers that hold the lock. Lists the nodes from the disk, because after a crash the state file may
 * not have them all.
 */
export async function takeDown(): Promise<void> {
  const names = await readdir(join(labDirectory, 'nodes')).catch(() => []);
  const nodes = names.flatMap((name) => (name === worker.name ? worker : (machineNamed(name) ?? [])));
  await Promise.all(nodes.map(cutPower));
  for (const node of nodes) await disconnectNode(node);
  await lowerBridge();
  await removeCgroup(mark);
  await removeTree(join(labDirectory, 'nodes'));
  await removeTree(labDirectory);
}

/**
 * Takes the lab down and records the shape of the next one, without starting it. The next test file may need yet
 * another shape, and a start takes most of a minute.
 */
export async function discardLab(next: LabShape): Promise<void> {
  await down();
  await writeState({ ...next, phase: 'starting' });
}
