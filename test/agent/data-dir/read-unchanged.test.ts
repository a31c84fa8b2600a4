import { mkdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { readIfUnchanged } from '../../../agent/data-dir/read-unchanged.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

describe("reading a member's database from disk", () => {
  let snap = '';
  beforeEach(() => {
    snap = temporaryFolder();
    writeFileSync(join(snap, 'db'), 'x');
    utimesSync(join(snap, 'db'), 1, 1);
  });

  const closed = { isOpen: false };
  const write = () => utimesSync(join(snap, 'db'), 2, 2);

  test('passes on the result or error if the database is unchanged', async () => {
    expect(await readIfUnchanged(snap, closed, () => Promise.resolve('read'))).toBe('read');
    const damaged = () => Promise.reject(new Error('damaged'));
    await expect(readIfUnchanged(snap, closed, damaged)).rejects.toThrow('damaged');
  });

  test.each<[what: string, during: () => void]>([
    ['the database is written to', write],
    ['a file appears', () => writeFileSync(join(snap, '1.snap'), '')],
    ['the database is deleted', () => rmSync(join(snap, 'db'))],
    ['the directory is deleted', () => rmSync(snap, { recursive: true })],
    [
      'a concurrent write makes the reader throw',
      () => {
        write();
        throw new Error('damaged');
      },
    ],
  ])('discards the result if %s during the read', async (_, during) => {
    const read = async () => {
      during();
      return Promise.resolve('read');
    };
    expect(await readIfUnchanged(snap, closed, read)).toBeUndefined();
  });

  test('discards the result if etcd has the database open and wrote to it recently', async () => {
    expect(await readIfUnchanged(snap, { isOpen: true }, () => Promise.resolve('read'))).toBe('read');
    writeFileSync(join(snap, 'db'), 'y');
    expect(await readIfUnchanged(snap, { isOpen: true }, () => Promise.resolve('read'))).toBeUndefined();
  });

  test("passes on the reader's error if the database is missing", async () => {
    const none = join(snap, 'none');
    const missing = () => Promise.reject(new Error('there is none'));
    await expect(readIfUnchanged(none, closed, missing)).rejects.toThrow('there is none');
    mkdirSync(none);
    await expect(readIfUnchanged(none, closed, missing)).rejects.toThrow('there is none');
  });
});
