import { expect, test } from '@jest/globals';
import { readFileSync } from 'node:fs';
import { page, pageFile } from '../disasters/page.ts';

test('docs/disasters.md is current; hack/node test/disasters/write-page.ts writes it', () => {
  expect(readFileSync(pageFile, 'utf8')).toBe(page());
});
