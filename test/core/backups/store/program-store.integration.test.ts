/** An integration test, because these tests really run the store's program. */
import { describe, expect, test } from '@jest/globals';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ExecStore } from '../../../../core/backups/store/exec/exec-store.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { inPieces, storeSuite } from '../../../support/suites/store.ts';

const { signal } = new AbortController();
const environment = process.env;
const examples = join(import.meta.dirname, '../../../../manifests/examples/stores');
const work = temporaryFolder();

function written(name: string, text: string): string {
  const path = join(work, name);
  writeFileSync(path, text);
  chmodSync(path, 0o755);
  return path;
}

describe('a store that uses the example shell script', () => {
  let count = 0;
  storeSuite({
    make: () => {
      const folder = join(work, `kept-${(count += 1)}`);
      mkdirSync(folder);
      const text = readFileSync(join(examples, 'directory'), 'utf8').replace('/srv/etcd-backups', folder);
      const options = { url: 'exec://directory', argv: [written(`directory-${count}`, text)], environment };
      return Promise.resolve({ store: new ExecStore(options), elsewhere: new ExecStore(options) });
    },
  });
});

describe('a faulty store program', () => {
  const storeOf = (name: string, text: string) =>
    new ExecStore({ url: `exec://${name}`, argv: [written(name, `#!/bin/sh\n${text}\n`)], environment });
  const save = (store: ExecStore) => store.write('one', inPieces(Buffer.alloc(1_000_000)), {}, signal);

  test('has its error output quoted in the failure, with passwords removed from URLs', async () => {
    const store = storeOf('refused', '[ $1 = list ] || { echo "GET https://me:hunter2@host/: 403" >&2; exit 3; }');
    await expect(save(store)).rejects.toMatchObject({
      reason: 'store-failed',
      message: 'exec://refused: "put one" failed: GET https://host/: 403 (exit code 3)',
    });
  });
});
