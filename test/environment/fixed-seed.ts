/** Property tests get the same input on every run, so a red run is caused by the change. `--all` draws new seeds. */
import { expect } from '@jest/globals';
import { relative } from 'node:path';
import { everything } from '../local/tier.ts';
import { checkout, sourcesOf } from './projects.ts';

const file = relative(checkout, expect.getState().testPath ?? '').replaceAll('\\', '/');
// Loading fast-check for every test file would add half a minute.
if (!everything && sourcesOf(file).some((text) => text.includes("from 'fast-check'"))) {
  const { configureGlobal } = await import('fast-check');
  configureGlobal({ seed: 1 });
}
