import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { describe, expect, test } from '@jest/globals';
import { findBackupToDrill } from '../../../../agent/backup/drill/find-backup.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import { testAll } from '../../../support/local/tier.ts';
import { GrowingStore } from './growing-store.ts';
import { dayMs, hourMs } from './simulated-time.ts';

/** The rules that `install` sets. */
const usualRules = { last: 3, hourly: 24, daily: 7, weekly: 4 };

/** Restarts the agents, runs them, and checks that they took every backup without complaint. */
async function measure(cluster: GrowingStore, hours: number) {
  const before = new Set(cluster.bucket.names);
  cluster.bucket.takeRequests();
  await cluster.start();
  await cluster.run(hours * hourMs);
  const requests = cluster.bucket.takeRequests();
  const added = cluster.bucket.names.filter((name) => !before.has(name));
  expect(added.filter((name) => name.endsWith('.db')).length).toBeGreaterThanOrEqual(hours - 1);
  expect(added.filter((name) => name.endsWith('.inc')).length).toBeGreaterThanOrEqual(12 * hours - 1);
  expect(cluster.agents.flatMap(({ records }) => records.all.filter(({ result }) => result === 'failed'))).toEqual([]);
  expect(cluster.log).toEqual([]);
  return requests;
}

describe('a store that keeps growing', () => {
  test('takes the same requests after a month as after a day, including a restart', async () => {
    await using cluster = new GrowingStore({});
    await cluster.skip(dayMs);
    const early = await measure(cluster, 1);
    await cluster.skip(30 * dayMs);
    const late = await measure(cluster, 1);
    expect(cluster.bucket.names.length).toBeGreaterThan(19_000);
    expect(late.read).toBeLessThanOrEqual(1.2 * early.read);
    expect(late.list).toBeLessThanOrEqual(1.2 * early.list);
  }, 120_000);

  test('a check notices missing files, and goes back as far as the newest usable chain', async () => {
    await using cluster = new GrowingStore({});
    await cluster.skip(dayMs + hourMs / 2);
    await cluster.start();
    const checked = async () => {
      await cluster.check();
      return await cluster.agents[0]?.checks.lastCheck('main');
    };
    expect(await checked()).toMatchObject({ newest: { name: 'prod-main-20270102T003000Z.inc' } });
    cluster.bucket.remove('prod-main-20270102T002000Z.inc');
    expect(await checked()).toMatchObject({
      newest: { name: 'prod-main-20270102T001500Z.inc' },
      broken: { file: 'prod-main-20270102T002000Z.inc' },
    });
    // The remaining increments now build on a full backup from six hours earlier.
    for (const name of cluster.bucket.names) {
      if (name >= 'prod-main-20270101T19' && name.endsWith('.db')) cluster.bucket.remove(name);
    }
    expect(await checked()).toMatchObject({
      newest: { name: 'prod-main-20270102T001500Z.inc' },
      fullTick: '2027-01-01T18:00:00.000Z',
    });
  });

  test('a drill reads only the newest manifests, unless their chain goes further back', async () => {
    await using cluster = new GrowingStore({});
    await cluster.skip(2 * dayMs + hourMs / 2);
    const store = cluster.bucket.open('memory://drill');
    const choose = () => findBackupToDrill(store, { owner: cluster.owner, node: 'cp1' }, new AbortController().signal);
    expect((await choose()).entry.name).toBe('prod-main-20270103T003000Z.inc');
    expect(cluster.bucket.takeRequests().read).toBeLessThan(100);
    for (const name of cluster.bucket.names) {
      if (name >= 'prod-main-20270102T17' && name.endsWith('.db')) cluster.bucket.remove(name);
    }
    const { entry, links } = await choose();
    expect([links[0]?.name, entry.name]).toEqual(['prod-main-20270102T160000Z.db', 'prod-main-20270103T003000Z.inc']);
  });

  test('a new node finds the backups from before the cluster was renamed', async () => {
    await using cluster = new GrowingStore({});
    cluster.identity.name = 'renamed';
    await cluster.skip(2 * hourMs);
    await cluster.start();
    await cluster.check();
    expect(await cluster.agents[0]?.checks.lastCheck('main')).toMatchObject({ fullTick: '2027-01-01T02:00:00.000Z' });
  });
});

async function heapBytes(): Promise<number> {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  for (let round = 0; round < 3; round += 1) {
    await setImmediate();
    collect();
  }
  return process.memoryUsage().heapUsed;
}

// Running all 105,000 increments would take too long, so the agents run at the start and at the end of the year.
describe.each<[string, RetentionRules]>([
  ['without retention', {}],
  ['with retention', usualRules],
])('a year of hourly backups with increments, %s', (title, rules) => {
  testAll(
    'costs as much at the end as at the start',
    async () => {
      await using cluster = new GrowingStore(rules);
      const after = async (days: number) => {
        await cluster.skip(days * dayMs);
        const heapBefore = await heapBytes();
        // Let retention delete the backups of the skipped days.
        await cluster.start();
        await cluster.run(1.5 * hourMs);
        const requests = await measure(cluster, 6);
        await cluster.run(0.5 * hourMs);
        const figures = {
          ...requests,
          heapBytes: (await heapBytes()) - heapBefore,
          diskBytes: await cluster.diskBytes(),
        };
        console.log(title, new Date().toISOString(), `${cluster.bucket.names.length} files`, JSON.stringify(figures));
        return figures;
      };
      const first = await after(30);
      const last = await after(335);
      expect(last.list).toBeLessThanOrEqual(1.1 * first.list);
      // With retention, each agent reads the kept manifests once after a restart, but only if it takes a backup.
      expect(last.read).toBeLessThanOrEqual(1.5 * first.read);
      expect(last.heapBytes).toBeLessThan(first.heapBytes + 5 * 1024 ** 2);
      expect(last.diskBytes).toBeLessThanOrEqual(1.1 * first.diskBytes);
    },
    600_000,
  );
});
