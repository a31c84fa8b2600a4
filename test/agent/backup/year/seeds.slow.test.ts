import * as files from 'node:fs/promises';
import { expect, jest } from '@jest/globals';
import { testEach } from '../../../support/local/tier.ts';
import { quickDisk } from './quick-disk.ts';

jest.unstable_mockModule('node:fs/promises', () => ({ ...files, ...quickDisk }));
const { play } = await import('./play.ts');

testEach(['1', '2', '3', '4', '6', '9', '89'], ['3'])(
  'the generated year of seed %s keeps all rules',
  async (seed) => {
    const { violations, counts } = await play(Number(seed));
    expect(violations).toEqual([]);
    expect(counts.get('green')).toBeGreaterThan(0);
  },
  120_000,
);
