import { beforeAll, expect, test } from '@jest/globals';
import { Page } from '../../../../core/data/bbolt/page.ts';
import { SeededRandom } from '../../../bench/seeded-random.ts';
import { readCorpus } from '../../../faults/fuzz/corpus.ts';
import { mutated } from '../../../faults/fuzz/mutate.ts';
import { targets } from '../../../faults/fuzz/targets.ts';
import { repeats } from '../../../support/local/tier.ts';

const rounds = repeats({ usual: 750, all: 7_500, nightly: 200_000 });
let corpus: Awaited<ReturnType<typeof readCorpus>>;
beforeAll(async () => {
  corpus = await readCorpus();
});

test.each(Object.entries(targets))(
  'the %s decoder survives fuzzing with mutated input',
  (name, target) => {
    const sound = corpus[name] ?? [];
    expect(sound.length).toBeGreaterThan(5);
    for (const bytes of sound) target(bytes);
    for (let round = 0; round < rounds; round++) {
      // One seed per round, so that a failure can be rerun alone: node test/faults/fuzz/main.ts TARGET --seed SEED.
      const seed = `test-${round}`;
      const random = new SeededRandom(seed);
      const bytes = mutated(random.one(sound), random);
      try {
        target(bytes);
      } catch (cause) {
        throw new Error(`--seed ${seed}, on ${bytes.toString('hex').slice(0, 400)}`, { cause });
      }
    }
  },
  120_000,
);

test.each([
  ['accepts', 32_768, undefined],
  ['rejects', 32_769, /a key of 32769 bytes/],
] as const)("the page decoder %s a key of %d bytes (bbolt's limit is 32768)", (_what, keyBytes, refused) => {
  const bytes = Buffer.alloc(16 + 16 + keyBytes);
  bytes.writeUInt16LE(2, 8);
  bytes.writeUInt16LE(1, 10);
  bytes.writeUInt32LE(16, 20);
  bytes.writeUInt32LE(keyBytes, 24);
  const page = () => new Page({ file: 'test.db', page: 7, offset: 0 }, bytes);
  if (refused === undefined) expect(page().keyEnd(0)).toBe(bytes.length);
  else expect(page).toThrow(refused);
});
