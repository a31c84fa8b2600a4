import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { SelectedKeys } from '../../../../plugin/commands/keys/selected-keys.ts';

test('batches cover exactly the selected keys, within their limits, wherever the file is flushed', async () => {
  const anyKeys = fc.array(fc.record({ isSelected: fc.boolean(), flushes: fc.boolean() }), {
    maxLength: 40,
    size: 'max',
  });
  const limit = fc.integer({ min: 1, max: 6 });
  const holds = fc.asyncProperty(anyKeys, limit, limit, async (flags, mostKeys, mostRanges) => {
    const keys = flags.map((each, at) => ({ ...each, key: `/ÿ"\n${String(at).padStart(2, '0')}` }));
    await using selected = new SelectedKeys();
    for (const [at, { key, isSelected, flushes }] of keys.entries()) {
      if (isSelected) selected.add(key, keys[at - 1]?.isSelected === true);
      if (flushes) await selected.flush();
    }
    const deleted = [];
    for await (const ranges of selected.batches({ mostKeys, mostRanges })) {
      const covered = ranges.flatMap(({ first, last }) => keys.filter(({ key }) => key >= first && key <= last));
      expect(ranges.length).toBeLessThanOrEqual(mostRanges);
      expect(covered.length).toBeLessThanOrEqual(mostKeys);
      deleted.push(...covered);
    }
    expect(deleted).toEqual(keys.filter(({ isSelected }) => isSelected));
  });
  await fc.assert(holds, { numRuns: 30 });
});
