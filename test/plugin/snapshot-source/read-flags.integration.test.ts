import { chown, mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { resolveKeyIndexOptions } from '../../../plugin/snapshot-source/read-flags.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let home: string;
beforeEach(() => void (home = temporaryFolder()));

test("caches indexes in the user's own home directory, never in another user's", async () => {
  await mkdir(join(home, 'cache'));
  const kept = (environment: NodeJS.ProcessEnv) =>
    resolveKeyIndexOptions({ index: true }, { environment }).indexDirectory;
  expect(kept({ HOME: home })).toBe(join(home, '.cache/kubectl-etcd/keys'));
  expect(kept({ HOME: home, XDG_CACHE_HOME: join(home, 'cache') })).toBe(join(home, 'cache/kubectl-etcd/keys'));
  expect(kept({})).toBeUndefined();
  expect(resolveKeyIndexOptions({ index: false }, { environment: { HOME: home } }).indexDirectory).toBeUndefined();
  await chown(home, 65_534, 65_534);
  await chown(join(home, 'cache'), 65_534, 65_534);
  expect(kept({ HOME: home })).toBeUndefined();
  expect(kept({ XDG_CACHE_HOME: join(home, 'cache') })).toBeUndefined();
});
