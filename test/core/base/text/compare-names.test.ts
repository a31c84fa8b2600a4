import { expect, test } from '@jest/globals';
import { compareNames } from '../../../../core/base/text/compare-names.ts';

test('orders numbers by their value, and ignores case', () => {
  const names = ['', '1a', 'cp', 'cp-1', 'cp2', 'Cp3', 'cp10', 'ip-9-0-0-1', 'ip-10-0-1-3', 'ip-10-0-1-20'];
  expect(names.toReversed().toSorted(compareNames)).toEqual(names);
  expect(compareNames('cp1', 'CP1')).toBe(0);
});
