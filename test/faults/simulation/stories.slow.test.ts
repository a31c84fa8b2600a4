/**
 * Plays random stories by seed, and tests doctor's advice on the clusters that they leave behind. Loading and warming up
 * the simulation costs more CPU than a hundred stories, so these tests share one file.
 */
import { expect, test } from '@jest/globals';
import { repeats } from '../../support/local/tier.ts';
import { storyOf } from './acts.ts';
import { askDoctor, remediesSeen } from './doctor.ts';
import { play } from './play.ts';
import { simulateTime } from './time.ts';

/** `SIMULATION_SEEDS=17` plays one story and prints it, `SIMULATION_SEEDS=1-100000` plays many. */
const asked = /^(\d+)(?:-(\d+))?$/.exec(process.env['SIMULATION_SEEDS'] ?? '');

function seedsUpTo(lastSeed: number): number[] {
  const [first, last] = asked === null ? [1, lastSeed] : [Number(asked[1]), Number(asked[2] ?? asked[1])];
  return Array.from({ length: last - first + 1 }, (_, at) => first + at);
}

/** @returns for each kind of harm, its seeds and one example story. */
async function harmIn(seeds: readonly number[], ending?: Parameters<typeof play>[1]): Promise<string> {
  const giveBack = simulateTime();
  const found = new Map<string, { readonly seeds: number[]; readonly story: string }>();
  try {
    for (const seed of seeds) {
      const { harm, told } = await play(storyOf(seed), ending);
      const story = `${told.join('\n')}\n`;
      if (seeds.length === 1) process.stderr.write(story);
      if (harm === undefined) continue;
      const known = found.get(harm.rule) ?? { seeds: [], story };
      known.seeds.push(seed);
      found.set(harm.rule, known);
    }
  } finally {
    giveBack();
  }
  return [...found]
    .map(([rule, { seeds: all, story }]) => `${rule}: SIMULATION_SEEDS=${all.join(' or ')}\n${story}`)
    .join('\n');
}

test(
  'random stories end with one working cluster and no unnoticed data loss',
  async () => {
    expect(await harmIn(seedsUpTo(repeats({ usual: 100, all: 600, nightly: 20_000 })))).toBe('');
  },
  24 * 3_600_000,
);

test(
  'doctor never recommends a refused command, never loses data without consent, and never loops',
  async () => {
    const seeds = seedsUpTo(repeats({ usual: 10, all: 100, nightly: 2_000 }));
    expect(await harmIn(seeds, askDoctor)).toBe('');
    if (asked === null) expect([...remediesSeen]).toContain('member rejoin');
  },
  24 * 3_600_000,
);

test('doctor goes on after a node has withdrawn the rejoin that it was still coordinating', async () => {
  using cleanup = new DisposableStack();
  cleanup.defer(simulateTime());
  const story = storyOf(5007);
  // Any new request in the product moves the moment at which a node takes the operation over.
  for (let killedAfter = 42; killedAfter < 80; killedAfter += 2) {
    const acts = story.acts.map((act) => (act.killedAfter === undefined ? act : { ...act, killedAfter }));
    const { harm, told } = await play({ ...story, acts }, askDoctor);
    expect(harm).toBeUndefined();
    if (told.some((line) => /operation resume \S+ exit 0/.test(line))) return;
  }
  throw new Error('the rejoin was never still running when doctor came');
});
