/**
 * Plays fixed lives on local processes (test/faults/disasters/generator/lives/DESIGN.md). They are text, so they outlive the draw.
 */
import { expect, test } from '@jest/globals';
import { parseLife } from '../faults/disasters/generator/lives/life.ts';
import { playLife } from '../faults/disasters/generator/lives/play.ts';

test.each([
  ['die 3; reinstall 3', /member remove n3[^]*Added, and the cluster is whole/],
  ['die 1 3; reinstall 1 + return 3', /Remedy: kubectl etcd recover[^]*Remedy: kubectl etcd member rejoin n3/],
  ['fill 2; restore first + interrupt 2', /make room on n2[^]*it was killed[^]*Remedy: kubectl etcd operation resume/],
])(
  "the printed text leads through '%s'",
  async (text, expected) => {
    const { violations, transcript } = await playLife(parseLife(text), { setup: 'processes' });
    if (violations.length > 0) throw new Error(transcript);
    expect(transcript).toMatch(expected);
  },
  600_000,
);
