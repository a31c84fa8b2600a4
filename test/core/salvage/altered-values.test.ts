import { mkdtempSync, rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { Database } from '../../../core/bbolt/database.ts';
import { inMemorySource } from '../../../core/files/source.ts';
import { countAlteredValues } from '../../../core/salvage/altered-values.ts';
import { describeEach } from '../../local/tier.ts';
import { walInMemory } from '../wal/real-wal.ts';
import { logInjuries, type Files } from './injuries.ts';
import { filesOf, salvaged } from './try-injury.ts';
import { seeded, work, type Worked } from './workload.ts';

const scratch = mkdtempSync('/tmp/altered-');
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

describeEach(['3.4', '3.5'], ['3.5'])('comparing the database of etcd %s with its log', (version) => {
  let worked: Worked;
  beforeAll(async () => {
    worked = await work(version, 3, scratch, 400);
  }, 180_000);

  async function count({ database = Buffer.alloc(0), log }: Files, signal = new AbortController().signal) {
    const [name = ''] = worked.segments.keys();
    const opened = await Database.open(inMemorySource('db', database));
    return await countAlteredValues(opened, walInMemory(new Map([[name, log]])), signal);
  }

  /** Flips a bit in the key or the value of the objects at these positions, counted from the newest. */
  function altered(part: 'key' | 'value', positions: readonly number[]): Files {
    const files = filesOf(worked);
    const { database = Buffer.alloc(0) } = files;
    // The database lags behind the last writes. A key that was put only once holds the value of that put.
    const objects = worked.truth.kvs
      .filter(({ key, value = '' }) => atob(key).startsWith('/registry/') && database.includes(atob(value)))
      .toSorted((one, other) => Number(other.mod_revision) - Number(one.mod_revision));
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
    for (const database of [worked.database, ...worked.older.map((older) => older.subarray(0, -32))])
      for (let seed = 1; seed <= 5; seed++) {
        const files = { ...filesOf(worked), database };
        logInjuries[kind]?.(files, seeded(seed), worked);
        expect(await count(files)).toBe(0);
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

  test('finds nothing once a salvage has corrected the values', async () => {
    const files = altered('value', [5, 70]);
    const { report, snapshot } = await salvaged(worked, files);
    expect(report.isExact).toBe(true);
    expect(await count({ ...files, database: snapshot.subarray(0, -32) })).toBe(0);
  });

  test('stops when it is aborted', async () => {
    await expect(count(filesOf(worked), AbortSignal.abort(new Error('too slow')))).rejects.toThrow('too slow');
  });
});
