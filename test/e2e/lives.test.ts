/** Plays the release's lives, each on a new lab (test/faults/disasters/generator/lives/DESIGN.md). */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { formatLife, lifeOf, releaseSeeds } from '../faults/disasters/generator/lives/life.ts';
import { playLife } from '../faults/disasters/generator/lives/play.ts';
import { discardLab } from '../lab/down.ts';
import { currentState, type LabState } from '../lab/state.ts';
import { testAll } from '../support/local/tier.ts';

let usual: LabState;
beforeAll(async () => void (usual = await currentState()));
afterAll(() => discardLab(usual));

for (const setup of ['kubeadm', 'systemd'] as const) {
  for (const life of releaseSeeds[setup].map(lifeOf)) {
    testAll(
      `(${setup}) the printed text leads through '${formatLife(life)}'`,
      async () => {
        const { violations, transcript } = await playLife(life, { setup });
        if (violations.length > 0) throw new Error(transcript);
        expect(transcript).toContain('all machines restart');
      },
      1_800_000,
    );
  }
}
