import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { nightly } from '../local/tier.ts';

test('property tests have a fixed seed, except in the nightly job', () => {
  expect(fc.readConfigureGlobal().seed).toBe(nightly ? undefined : 1);
});
