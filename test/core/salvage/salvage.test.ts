import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync } from 'node:fs';
import { inMemory } from '../../../core/files/source.ts';
import { salvage } from '../../../core/salvage/salvage.ts';
import { logInjuries } from './injuries.ts';
import { filesOf, kinds, salvaged, tryInjury } from './try-injury.ts';
import { restoredContent, seeded, work, type Worked } from './workload.ts';

const isAll = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';
const scratch = mkdtempSync('/tmp/salvage-');
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

describe.each([
  ['3.4', 1],
  ['3.5', 2],
] as const)('salvaging etcd %s, workload %i', (version, seed) => {
  let worked: Worked;
  beforeAll(async () => {
    worked = await work(version, seed, scratch);
  }, 180_000);

  test.each(['whole log', 'purged log'])(
    "recovers etcd's exact keys, leases and hash from an old database and its %s",
    async (kind) => {
      const files = { ...filesOf(worked), database: worked.older.at(-1) };
      logInjuries[kind]?.(files, seeded(seed), worked);
      const { report, snapshot } = await salvaged(worked, files);
      expect(report).toMatchObject({ isExact: true, keys: [] });
      expect(await restoredContent(version, snapshot, scratch)).toEqual(worked.truth);
    },
  );

  test('uses a backup in place of a missing database if the log reaches back to the backup', async () => {
    const files = { ...filesOf(worked), database: undefined };
    logInjuries['purged log']?.(files, seeded(seed), worked);
    expect((await salvaged(worked, files)).report.counts.exact).toBe(0);
    const { report } = await salvaged(worked, files, worked.older.slice(-1));
    expect(report).toMatchObject({ isExact: true, counts: { exact: worked.truth.kvs.length } });
  });

  test("doesn't report an old database as exact if a newer copy exists", async () => {
    const database = inMemory('db', worked.older.at(-1) ?? Buffer.alloc(0));
    expect((await salvage({ name: 'data', database, log: undefined, donors: [] })).report.isExact).toBe(true);
    const { report } = await salvage({
      name: 'data',
      database,
      log: undefined,
      donors: [inMemory('cp2', worked.database)],
    });
    expect([report.isExact, report.warnings[0]]).toEqual([false, expect.stringContaining('cp2 has later revisions')]);
  });

  // The default tier tests every third kind of damage, with a different selection for each etcd version.
  const chosen = kinds.filter((_, at) => isAll || at % 3 === seed);
  test.each(chosen)(
    '%s, %s: every key reported as exact matches the original',
    async (ofDatabase, ofLog) => {
      for (let injury = 0; injury < (isAll ? 13 : 1); injury++) {
        const { report, snapshot, problems } = await tryInjury(worked, [ofDatabase, ofLog], injury);
        expect({ injury, problems }).toEqual({ injury, problems: [] });
        // Usually skip the restore, because starting etcd is the slowest part.
        if (injury > 0 || !(isAll || ofDatabase === 'truncated database')) continue;
        const { exact, possiblyStale, possiblyDeleted } = report.counts;
        expect((await restoredContent(version, snapshot, scratch)).kvs).toHaveLength(
          exact + possiblyStale + possiblyDeleted,
        );
      }
    },
    120_000,
  );
});
