import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { saveSnapshot } from '../../../../plugin/backups/save/save.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let work: string;
beforeEach(() => void (work = temporaryFolder()));

const node = { name: 'cp1', addresses: [], agent: { pod: '', ready: true } };
const save = (replace: boolean) =>
  saveSnapshot({
    connection: {
      route: 'sockets' as const,
      cluster: { name: 'c', uid: undefined },
      nodes: [node],
      open: () => Promise.reject(new Error('was asked')),
    },
    node,
    file: join(work, 'package'),
    replace,
    signal: new AbortController().signal,
    progress: { state: () => undefined, bytes: () => undefined },
  });

test("refuses to replace an unrelated file at the manifest's path without --overwrite, before contacting an agent", async () => {
  const beside = join(work, 'package.json');
  writeFileSync(beside, '{"name":"mine"}');
  await expect(save(false)).rejects.toMatchObject({
    reason: 'file-exists',
    exit: 5,
    message: expect.stringContaining(beside),
  });
  expect(readFileSync(beside, 'utf8')).toBe('{"name":"mine"}');
  await expect(save(true)).rejects.toThrow('was asked');
});

test('contacts the agent when no file is in the way', async () => {
  await expect(save(false)).rejects.toThrow('was asked');
});
