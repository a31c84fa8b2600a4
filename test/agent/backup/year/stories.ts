/** The first steps of a story that is written by hand. */
import { join } from 'node:path';
import { Chance } from '../../../faults/simulation/chance.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { eventKinds } from './events.ts';
import { makeKeys } from './play.ts';
import { dayMs } from './simulated-time.ts';
import { World, type FirstSchedule, type Step } from './world.ts';

/** @param files the files on the first machine. */
export async function dailyBackups(
  size = 3,
  changes: Partial<FirstSchedule> = {},
  files: string[] = [],
): Promise<World> {
  const schedule = { cron: '0 0 * * *', keep: { last: 3 }, storeKey: undefined, ...changes };
  const world = new World(await makeKeys(), schedule, size);
  for (const file of files) {
    const path = join(world.production.machines[0]?.stateDirectory ?? '', 'root', file);
    putFile(path, 'key');
  }
  await world.install();
  await world.pass(1.5 * dayMs);
  return world;
}

/** Plays the first event of that kind whose text matches. */
export async function happen(world: World, kind: string, text = /./): Promise<{ readonly end: Step }> {
  for (let seed = world.story.length; seed < world.story.length + 1_000; seed += 1) {
    const event = eventKinds[kind]?.draw(world, new Chance(seed));
    if (event === undefined || !text.test(`${event.text}; ${event.end?.text}`)) continue;
    await world.happen(event);
    return { end: event.end ?? event };
  }
  throw new Error(`no ${kind} event matches ${text}`);
}
