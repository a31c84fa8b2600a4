/**
 * Checks that the simulation detects harm: each story ends in harm when the product's checks are disabled, and no story
 * does when they are enabled.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { play } from './play.ts';
import { reported } from './reported.ts';
import { simulateTime } from './time.ts';

let giveBack: () => void;
beforeAll(() => {
  giveBack = simulateTime();
});
afterAll(() => giveBack());

test.each(reported)(
  'if $title, the rule "$rule" is violated only when the safety checks are off',
  async ({ rule, ...story }) => {
    // Try several seeds, because some stories are races, and one extra request in the product shifts every later random
    // delay.
    for (let seed = 1; seed <= 20; seed += 1) {
      const whole = { seed, nodes: 3, namesItselfAlone: true, coordinator: 'plugin' as const, ...story };
      if ((await play({ ...whole, isTrusting: true })).harm?.rule !== rule) continue;
      expect((await play(whole)).harm).toBeUndefined();
      expect((await play({ ...whole, coordinator: 'node' })).harm).toBeUndefined();
      return;
    }
    throw new Error(`no seed leads to ${rule} without the checks`);
  },
);
