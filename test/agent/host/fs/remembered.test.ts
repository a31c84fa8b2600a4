import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { PersistentCache } from '../../../../agent/host/fs/persistent-cache.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

test("the agent's key-value file keeps values across a restart, including values written concurrently", async () => {
  const path = join(directory, 'state/known.json');
  const first = new PersistentCache(path);
  await Promise.all(['a', 'b', 'c'].map((name) => first.set(name, name.toUpperCase())));
  await first.forget('b');
  const next = new PersistentCache(path);
  expect(await Promise.all(['a', 'b', 'c'].map((name) => next.get(name)))).toEqual(['A', undefined, 'C']);
});

test("the agent's key-value file counts as empty if damaged, and write errors are ignored", async () => {
  const path = join(directory, 'known.json');
  writeFileSync(path, '{"a":');
  expect(await new PersistentCache(path).get('a')).toBeUndefined();
  const nowhere = new PersistentCache(join(path, 'below/a-file.json'));
  await nowhere.set('a', 'A');
  expect(await nowhere.get('a')).toBe('A');
});
