/** Plays fixed lives on local processes (test/faults/disasters/generator/lives/DESIGN.md). They are text, so they outlive the draw. */
import { expect } from '@jest/globals';
import { parseLife } from '../faults/disasters/generator/lives/life.ts';
import { playLife } from '../faults/disasters/generator/lives/play.ts';
import { testRows } from '../support/local/tier.ts';

testRows<[string, RegExp]>({
  usual: [],
  others: [['die 1 3; reinstall 1 + return 3', /Remedy: kubectl etcd recover/]],
})(
  "the printed text leads through '%s'",
  async (text, expected) => {
    const { violations, transcript } = await playLife(parseLife(text), { setup: 'processes' });
    if (violations.length > 0) throw new Error(transcript);
    expect(transcript).toMatch(expected);
  },
  600_000,
);
