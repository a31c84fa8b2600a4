/** Tests doctor's advice on the clusters that random stories leave behind. */
import { expect, test } from '@jest/globals';
import { repeats } from '../local/tier.ts';
import { askDoctor, remediesSeen } from './doctor.ts';
import { asked, harmIn } from './stories.ts';

const lastSeed = repeats({ usual: 10, all: 100, nightly: 2_000 });
const [first, last] = asked === null ? [1, lastSeed] : [Number(asked[1]), Number(asked[2] ?? asked[1])];

test(
  'doctor never recommends a refused command, never loses data without consent, and never loops',
  async () => {
    const seeds = Array.from({ length: last - first + 1 }, (_, at) => first + at);
    expect(await harmIn(seeds, askDoctor)).toBe('');
    if (asked === null) expect([...remediesSeen]).toContain('member rejoin');
  },
  24 * 3_600_000,
);
