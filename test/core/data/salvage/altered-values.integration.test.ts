import { mkdtempSync, readFileSync } from 'node:fs';
import { beforeAll, expect, test } from '@jest/globals';
import { Database } from '../../../../core/data/bbolt/database.ts';
import { inMemorySource } from '../../../../core/base/files/source.ts';
import { findAlteredValues } from '../../../../core/data/salvage/altered-values.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { describeEach } from '../../../support/local/tier.ts';
import { segmentsOf, walInMemory } from '../wal/real-wal.ts';
import { logInjuries, purged, type Files } from './injuries.ts';
import { filesOf, salvaged } from './try-injury.ts';
import { call, coded, restoredContent, seeded, started, work, type Worked } from './workload.ts';

const scratch = temporaryFolder();

describeEach(['3.4', '3.5'], ['3.5'])('comparing the database of etcd %s with its log', (version) => {
  let worked: Worked;
  beforeAll(async () => {
    worked = await work(version, 3, scratch, 400);
  }, 180_000);

  async function count({ database = Buffer.alloc(0), log }: Files, signal = new AbortController().signal) {
    const [name = ''] = worked.segments.keys();
    const opened = await Database.open(inMemorySource('db', database));
    return (await findAlteredValues(opened, walInMemory(new Map([[name, log]])), signal)).length;
  }

  /** Flips a bit in the key or the value of the objects at these positions, counted from the newest. */
  function altered(part: 'key' | 'value', positions: readonly number[]): Files {
    const files = filesOf(worked);
    const { database = Buffer.alloc(0) } = files;
    // The database lags behind the last writes. A key that was put only once holds the value of that put.
    const objects = worked.truth.kvs
      .filter(({ key, value = '' }) => atob(key).startsWith('/registry/') && database.includes(atob(value)))
      .toSorted((a, b) => Number(b.mod_revision) - Number(a.mod_revision));
    for (const position of positions) {
      const { key = '', value = '' } = objects[position] ?? {};
      for (let at = database.indexOf(atob(value)); at >= 0; at = database.indexOf(atob(value), at + 1)) {
        const target = part === 'value' ? at + 60 : database.lastIndexOf(atob(key), at) + 12;
        database.writeUInt8(database.readUInt8(target) ^ 1, target);
      }
    }
    return files;
  }

  test.each(Object.keys(logInjuries))('finds nothing in a sound database with a %s', async (kind) => {
    for (const database of [worked.database, ...worked.older.map((older) => older.subarray(0, -32))]) {
      for (let seed = 1; seed <= 5; seed++) {
        const files = { ...filesOf(worked), database };
        logInjuries[kind]?.(files, seeded(seed), worked);
        expect(await count(files)).toBe(0);
      }
    }
  });

  test.each<[string, 'key' | 'value', number[]]>([
    ['the newest value', 'value', [0]],
    ['a value that is older than the last compaction', 'value', [70]],
    ['several values in a row', 'value', [20, 21, 22]],
    ['a key', 'key', [10]],
  ])('notices a flipped bit in %s', async (_, part, positions) => {
    expect(await count(altered(part, positions))).toBe(positions.length);
  });

  // The workload ends with a transaction that has the same put in both of its branches.
  test.each([1, 2, 3, 4])('notices a flipped bit in the value that is %i before the newest', async (position) => {
    expect(await count(altered('value', [position]))).toBe(1);
  });

  test.each<[string, 'key' | 'value', number[]]>([
    ['values from before and after the last compaction', 'value', [5, 70]],
    ['many values in a row', 'value', [3, 4, 5, 6, 7, 8, 9, 10, 11, 12]],
    ['a key from before the last compaction', 'key', [70]],
  ])('a salvage corrects %s, although the log was purged', async (_, part, positions) => {
    const files = altered(part, positions);
    const { report, snapshot } = await salvaged(worked, { ...files, log: purged(files.log, 2000) });
    expect(report.isExact).toBe(true);
    expect(report.findings).toContain(`altered records corrected from the log: ${positions.length}`);
    expect((await restoredContent(version, snapshot, scratch)).kvs).toEqual(worked.truth.kvs);
  });

  test('stops when it is aborted', async () => {
    await expect(count(filesOf(worked), AbortSignal.abort(new Error('too slow')))).rejects.toThrow('too slow');
  });
});

/** Sends the puts to a real etcd, compacts, and returns its files without the start of the log. */
async function afterPuts(puts: readonly (readonly [key: string, value: string | undefined])[]) {
  const data = mkdtempSync(`${scratch}/data-`);
  {
    await using etcd = await started('3.5', data, `http://127.0.0.1:${await freePort()}`);
    for (const [key, value] of puts) {
      await call(etcd, 'kv/put', {
        key: coded(key),
        ...(value === undefined ? { ignore_value: true } : { value: coded(value) }),
      });
    }
    await call(etcd, 'kv/compaction', { revision: puts.length + 1, physical: true });
  }
  const segments = segmentsOf(`${data}/member/wal`);
  const log = purged(Buffer.concat([...segments.values()]), 300);
  return { segments, log, database: readFileSync(`${data}/member/snap/db`) };
}

const first = [
  ['/a', '1'],
  ['/b', '2'],
] as const;

test('accepts a put that kept the value of its key', async () => {
  const { database, segments } = await afterPuts([...first, ['/k', 'v'], ['/c', '3'], ['/k', undefined]]);
  expect(await findAlteredValues(await Database.open(inMemorySource('db', database)), walInMemory(segments))).toEqual(
    [],
  );
});

test('a salvage reports an altered value as uncertain if several puts could be its original', async () => {
  const files = await afterPuts([...first, ['/k', 'first value'], ['/k', 'other value'], ['/c', '3']]);
  const database = Buffer.from(files.database.toString('latin1').replaceAll('other value', 'other valu?'), 'latin1');
  const { report } = await salvaged(files, { database, log: files.log });
  expect(report).toMatchObject({ isExact: false, keys: [{ key: '/k', verdict: 'possibly-stale' }] });
  // A backup that was taken later has the same corrupt value, but an earlier one has the original.
  expect((await salvaged(files, { database, log: files.log }, [database])).report.isExact).toBe(false);
  const { snapshot } = await salvaged(files, { database, log: files.log }, [files.database]);
  expect(snapshot.includes('other value')).toBe(true);
});

test('leaves sound values alone if a corrupt value equals an older put', async () => {
  const files = await afterPuts([
    ...first,
    ['/k', 'old'],
    ['/n', 'count=0'],
    ['/k', 'new'],
    ['/n', 'count=1'],
    ['/c', '3'],
  ]);
  const database = Buffer.from(files.database.toString('latin1').replaceAll('count=1', 'count=0'), 'latin1');
  const { snapshot } = await salvaged(files, { database, log: files.log });
  expect([snapshot.includes('new'), snapshot.includes('old')]).toEqual([true, false]);
});
