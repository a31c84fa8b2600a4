import { createHash } from 'node:crypto';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { Database } from '../../../../core/data/bbolt/database.ts';
import { Page } from '../../../../core/data/bbolt/page.ts';
import { parseRevision } from '../../../../core/data/database/revision.ts';
import { readSummary } from '../../../../core/data/database/summary.ts';
import { inMemorySource } from '../../../../core/base/files/source.ts';
import { decodeLogEntryRequest } from '../../../../core/data/salvage/inspect-log.ts';
import { salvage } from '../../../../core/data/salvage/salvage.ts';
import { createIncrementalBackupStream } from '../../../../core/data/snapshot/increment/increment.ts';
import { mergeSnapshotAndIncrementals } from '../../../../core/data/snapshot/increment/join.ts';
import { readEntries } from '../../../../core/data/wal/entries.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { describeEach, everything, nightly, testAll } from '../../../support/local/tier.ts';
import { logInjuries, purged } from './injuries.ts';
import { compareWithLessInput, readLiveObjects } from './more-input.ts';
import { Shares } from './shares.ts';
import { checkedSalvage, filesOf, kinds, salvaged, tryInjury } from './try-injury.ts';
import { restoredContent, restoredKeyCount, seeded, work, type Worked } from './workload.ts';

const scratch = temporaryFolder();
const shares = new Shares();
/** How many keys etcd found in each salvaged snapshot, keyed by the snapshot's hash. */
const served = new Map<string, number>();
afterAll(() => {
  if (everything) process.stderr.write(`${shares.table()}\netcd started on ${served.size} distinct results\n`);
});

describeEach(['3.4', '3.5'], ['3.5'])('salvaging etcd %s', (version) => {
  const seed = version === '3.4' ? 1 : 2;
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

  test('uses a backup in place of a missing database if the write-ahead log reaches back to the backup', async () => {
    const files = { ...filesOf(worked), database: undefined };
    logInjuries['purged log']?.(files, seeded(seed), worked);
    expect((await salvaged(worked, files)).report.counts.exact).toBe(0);
    const { report } = await salvaged(worked, files, worked.older.slice(-1));
    expect(report).toMatchObject({ isExact: true, counts: { exact: worked.truth.kvs.length } });
  });

  test("uses a backup's increments if the log doesn't reach back to the backup itself", async () => {
    const backup = worked.older.at(-1) ?? Buffer.alloc(0);
    const full = inMemorySource('backup', backup);
    const { revision } = await readSummary(full);
    const later = await Database.open(inMemorySource('snapshot', worked.recent));
    const { bytes } = await createIncrementalBackupStream(later, revision);
    const increment = Buffer.concat(await Array.fromAsync(bytes, (piece) => Buffer.from(piece)));
    const joined = await mergeSnapshotAndIncrementals([full, inMemorySource('increment', increment)]);
    const { log } = filesOf(worked);
    const files = { database: undefined, log: purged(log, log.length * 0.8) };
    expect((await salvaged(worked, files, [backup])).report.isExact).toBe(false);
    const { report, snapshot } = await salvaged(worked, files, [
      Buffer.concat(await Array.fromAsync(joined.bytes, (piece) => Buffer.from(piece))),
    ]);
    expect(report.isExact).toBe(true);
    expect(await restoredContent(version, snapshot, scratch)).toEqual(worked.truth);
  });

  test("doesn't report an old database as exact if another member's copy has later revisions", async () => {
    const database = inMemorySource('db', worked.older.at(-1) ?? Buffer.alloc(0));
    expect((await salvage({ name: 'data', database, log: undefined, donors: [] })).report.isExact).toBe(true);
    const { report } = await salvage({
      name: 'data',
      database,
      log: undefined,
      donors: [inMemorySource('cp2', worked.database)],
    });
    expect([report.isExact, report.warnings[0]]).toEqual([false, expect.stringContaining('cp2 has later revisions')]);
  });

  test("doesn't report any key as exact if other members may be ahead", async () => {
    const database = inMemorySource('db', worked.older.at(-1) ?? Buffer.alloc(0));
    const { report } = await salvage({ name: 'data', database, log: undefined, doubt: 'cp2 may be ahead' });
    expect([report.counts.exact, report.warnings[0]]).toEqual([0, 'no key is certain, because cp2 may be ahead']);
  });

  testAll('takes a value from the log if its page is torn, even if the log is damaged later on', async () => {
    const files = filesOf(worked);
    const [oldest] = worked.truth.kvs
      .filter(({ key }) => atob(key).startsWith('/registry'))
      .toSorted((a, b) => Number(a.mod_revision) - Number(b.mod_revision));
    const value = Buffer.from(oldest?.value ?? '', 'base64');
    const { database = Buffer.alloc(0), log } = files;
    for (let at = database.indexOf(value); at >= 0; at = database.indexOf(value, at + 1)) {
      database.fill(0, at + value.length - 8, at + value.length);
    }
    log.fill(0, log.length >> 1, (log.length >> 1) + 512);
    const { snapshot } = await salvaged(worked, files);
    expect(snapshot.includes(value)).toBe(true);
  });

  testAll('recovers the keys if an old leaf has taken the place of the root', async () => {
    const { database = Buffer.alloc(0), log } = filesOf(worked);
    const opened = await Database.open(inMemorySource('db', worked.database));
    const root = (await opened.bucket('key'))?.root ?? 0;
    // Copy an early child without overflow pages over the root, but keep the root's page ID.
    const children = [0, 1, 2, 3, 4].map((at) => database.readUInt32LE(root * 4096 + 24 + at * 16));
    const leaf = children.find((page) => database.readUInt32LE(page * 4096 + 12) === 0) ?? 0;
    database.copy(database, root * 4096 + 8, leaf * 4096 + 8, (leaf + 1) * 4096);
    const { report } = await salvaged(worked, { database, log: purged(log, log.length / 2) });
    const { exact, possiblyStale, possiblyDeleted } = report.counts;
    expect(exact + possiblyStale + possiblyDeleted).toBeGreaterThanOrEqual(worked.truth.kvs.length);
  });

  test('recovers the keys if the leaf that spans the compacted revision poses as the whole tree', async () => {
    const { database = Buffer.alloc(0), log } = filesOf(worked);
    const source = inMemorySource('db', worked.database);
    const root = (await (await Database.open(source)).bucket('key'))?.root ?? 0;
    const { compactedRevision = 0 } = await readSummary(source);
    const branch = new Page({ file: 'db', page: root, offset: 0 }, database.subarray(root * 4096, (root + 1) * 4096));
    const children = Array.from({ length: branch.count }, (_, at) => at);
    const leaf = children.findLast((at) => (parseRevision(branch.key(at))?.main ?? 0) <= compactedRevision + 1) ?? 0;
    // Point the bucket at the leaf, which may be too large to copy over the root.
    const head = Buffer.from('key'.padEnd(11, '\0'));
    head.writeUInt32LE(root, 3);
    for (let at = database.indexOf(head); at >= 0; at = database.indexOf(head, at + 1)) {
      database.writeUInt32LE(branch.child(leaf), at + 3);
    }
    const { snapshot } = await salvaged(worked, { database, log: purged(log, log.length / 2) });
    const lacking = worked.truth.kvs.filter(({ value = '' }) => !snapshot.includes(Buffer.from(value, 'base64')));
    expect(lacking.map(({ key }) => atob(key))).toEqual([]);
  });

  test('trusts the root if newer pages come from a commit that never finished', async () => {
    const { database: later = Buffer.alloc(0), log } = filesOf(worked);
    const old = worked.older.at(-1)?.subarray(0, -32) ?? Buffer.alloc(0);
    // Append the later database's pages, renumbered to match their new places.
    for (let page = 2; page < later.length / 4096; page++) {
      if (later.readUInt32LE(page * 4096) === page) later.writeUInt32LE(page + old.length / 4096, page * 4096);
    }
    const files = { database: Buffer.concat([old, later]), log: purged(log, log.length / 2) };
    expect((await salvaged(worked, files)).report).toMatchObject({
      isExact: true,
      counts: { exact: worked.truth.kvs.length },
    });
  });

  test("is exact if the meta pages are lost and an old commit's root was reused for a later tree", async () => {
    const { database = Buffer.alloc(0), log } = filesOf(worked);
    const { consistentIndex = 0 } = await readSummary(inMemorySource('older', worked.older.at(-1) ?? Buffer.alloc(0)));
    const name = 'consistent_index';
    for (let at = database.indexOf(name); at >= 0; at = database.indexOf(name, at + 1)) {
      database.writeBigUInt64BE(BigInt(consistentIndex), at + name.length);
    }
    database.fill(0, 0, 2 * 4096);
    const { report, snapshot } = await salvaged(worked, { database, log });
    expect(report.isExact).toBe(true);
    expect(await restoredContent(version, snapshot, scratch)).toEqual(worked.truth);
  });

  test('never recovers fewer objects from more input', async () => {
    const live = await readLiveObjects(worked);
    for (const injury of nightly ? Array(30).keys() : [3, 4, 21]) {
      expect({ injury, problems: await compareWithLessInput(worked, live, injury) }).toEqual({ injury, problems: [] });
    }
  }, 300_000);

  test("takes a lost page's keys from the log, although they are older than the last compaction", async () => {
    const { database = Buffer.alloc(0), log } = filesOf(worked);
    const { kvs, revision } = worked.truth;
    const lost = kvs.find(
      ({ key, mod_revision: at }) => atob(key).startsWith('/registry') && Math.abs(Number(at) - revision / 2) < 10,
    );
    const value = Buffer.from(lost?.value ?? 'none', 'base64');
    for (let at = database.indexOf(value); at >= 0; at = database.indexOf(value, at + 1)) {
      database.fill(0, at - (at % 4096), at - (at % 4096) + 4096);
    }
    const files = { database, log: purged(log, log.length / 3) };
    const { values, problems, snapshot } = await checkedSalvage(worked, files, worked.older.slice(0, 1));
    expect([problems, values.get(atob(lost?.key ?? ''))]).toEqual([[], value.toString('base64')]);
    expect(await restoredKeyCount(version, snapshot, scratch)).toBe(values.size);
  });

  test('goes on replaying if the entry that disarmed an alarm is lost', async () => {
    const { log } = filesOf(worked);
    const open = () => Promise.resolve(inMemorySource('segment', log));
    for (const entry of await Array.fromAsync(readEntries({ name: 'wal', files: [...worked.segments.keys()], open }))) {
      if (entry.kind !== 'entry') continue;
      const request = decodeLogEntryRequest(entry);
      if (request.kind === 'alarm' && !request.isRaised) log.fill(0xff, entry.offset, entry.offset + 4);
    }
    const { right, report } = await checkedSalvage(worked, { database: undefined, log });
    expect(report.counts.exact).toBe(0);
    expect(right).toBeGreaterThan(0.8 * worked.truth.kvs.length);
  });

  // Without --all, test every third kind of damage.
  const chosen = kinds.filter((_, at) => everything || at % 3 === seed);
  test.each(chosen)(
    'reports only correct keys as exact (database damage: %s; write-ahead log: %s)',
    async (ofDatabase, ofLog) => {
      for (let injury = 0; injury < (nightly ? 13 : 1); injury++) {
        const { report, snapshot, problems, right } = await tryInjury(worked, [ofDatabase, ofLog], injury);
        expect({ injury, problems }).toEqual({ injury, problems: [] });
        const { exact, possiblyStale, possiblyDeleted } = report.counts;
        shares.add([ofDatabase, ofLog], { all: worked.truth.kvs.length, right, exact });
        // Skip this check for most cases, because starting etcd is slow.
        if (!everything && ofDatabase !== 'truncated database') continue;
        const hash = createHash('sha256').update(snapshot).digest('hex');
        served.set(hash, served.get(hash) ?? (await restoredKeyCount(version, snapshot, scratch)));
        expect(served.get(hash)).toBe(exact + possiblyStale + possiblyDeleted);
      }
    },
    300_000,
  );
});
