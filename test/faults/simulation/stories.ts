/** Plays random stories by seed, and reports any harm with the seeds that reproduce it. */
import { expect, test } from '@jest/globals';
import { storyOf } from './acts.ts';
import { play } from './play.ts';
import { simulateTime } from './time.ts';
import { nightly, testAll } from '../../support/local/tier.ts';

/** The highest seed that a normal run plays, and the highest seed that `--all` plays. */
const [usually, withAll] = [50, nightly ? 20_000 : 600];

/** `SIMULATION_SEEDS=17` plays one story and prints it, `SIMULATION_SEEDS=1-100000` plays many. */
export const asked = /^(\d+)(?:-(\d+))?$/.exec(process.env['SIMULATION_SEEDS'] ?? '');
const [first, last] = asked === null ? [1, usually] : [Number(asked[1]), Number(asked[2] ?? asked[1])];

/**
 * Declares tests for half of the seeds. Two files take one half each, so that Jest can run them in parallel.
 * @param rest 0 for the even seeds, 1 for the odd ones.
 */
export function testStories(rest: 0 | 1): void {
  const declare = (run: typeof testAll, from: number, to: number) => {
    const seeds = Array.from({ length: to - from + 1 }, (_, at) => from + at).filter((seed) => seed % 2 === rest);
    (seeds.length === 0 ? test.skip : run)(
      `${seeds.length} random stories end with one working cluster and no unnoticed data loss`,
      async () => {
        expect(await harmIn(seeds)).toBe('');
      },
      24 * 3_600_000,
    );
  };
  declare(test, first, last);
  if (asked === null) declare(testAll, usually + 1, withAll);
}

/** @returns for each kind of harm, its seeds and one example story. */
export async function harmIn(seeds: readonly number[], ending?: Parameters<typeof play>[1]): Promise<string> {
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
