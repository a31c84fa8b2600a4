/** Plays fixed seeds of the generator (test/disasters/generator/DESIGN.md). */
import { expect } from '@jest/globals';
import { play } from '../disasters/generator/play.ts';
import { format, scenarioOf } from '../disasters/generator/scenario.ts';
import { testRows } from '../local/tier.ts';

testRows<[number, string]>({
  usual: [[455, '1 late-agents: stop n1']],
  others: [[300, '3 late-agents idle: stop n3']],
})(
  'seed %s breaks no rule (%s)',
  async (seed, text) => {
    // If this fails, the table of injuries has changed. Choose a seed that is as quick.
    expect(format(scenarioOf(seed))).toBe(text);
    const outcome = await play(scenarioOf(seed));
    if (outcome.violations.length > 0) throw new Error(`${JSON.stringify(outcome.violations)}\n${outcome.transcript}`);
    expect(outcome.transcript).toMatch(/\] ran: /);
  },
  300_000,
);
