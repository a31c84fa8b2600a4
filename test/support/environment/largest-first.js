/**
 * Starts with the largest test files, so that no long one runs alone at the end while a core is idle. Jest's own order
 * needs the times of an earlier run, which a clean checkout lacks, and ignores that much of a test may be in its helpers.
 */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, sep } from 'node:path';
import TestSequencer from '@jest/test-sequencer';

const testFolder = join(import.meta.dirname, '../..') + sep;

/** The size of a test file and of all helpers under test/ that it imports, directly or not. */
function sizeOf(file, texts) {
  const paths = new Set([file]);
  let size = 0;
  for (const path of paths) {
    const text = texts.get(path) ?? readFileSync(path, 'utf8');
    texts.set(path, text);
    size += text.length;
    for (const [, imported = ''] of text.matchAll(/^import (?!type )[^;']*'(\.[^']+\.ts)';/gm)) {
      const helper = join(dirname(path), imported);
      if (helper.startsWith(testFolder) && existsSync(helper)) paths.add(helper);
    }
  }
  return size;
}

export default class LargestFirst extends TestSequencer {
  sort(tests) {
    const texts = new Map();
    return tests
      .map((test) => ({ test, size: sizeOf(test.path, texts) }))
      .sort((a, b) => b.size - a.size)
      .map(({ test }) => test);
  }
}
