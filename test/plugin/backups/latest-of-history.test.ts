/** What `latest` means in a store that clones, restores and wrong clocks have written to. */
import { expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import { setAsideId } from '../../../core/data/snapshot/answers.ts';
import type { BackupHistory } from '../../../core/data/snapshot/lineage.ts';
import { assertKeepsNewestVerified } from '../../../plugin/backups/delete.ts';
import { newestBackupsIn } from '../../../plugin/snapshot-source/stored-backups.ts';
import type { LatestOptions } from '../../../plugin/stores/catalog/latest.ts';
import { findStoredSnapshot } from '../../../plugin/stores/catalog/stored-snapshot.ts';
import type { SignatureChecker } from '../../../plugin/stores/catalog/trust.ts';
import type { StoreConnections } from '../../../plugin/stores/store-connections.ts';
import { WritingCluster, type NumberedBackup } from '../../support/suites/histories.ts';
import { catalogOf, each, signal, store } from './catalogs.ts';

const prod = { name: 'prod', uid: 'uid-1' };
const trust: SignatureChecker = {
  isKnown: true,
  check: ({ cluster }) => ({ verdict: cluster.name === 'prod' ? 'good' : 'foreign', by: 'cp1', why: null }),
};
const unchecked: SignatureChecker = { isKnown: false, check: () => ({ verdict: 'unchecked', by: null, why: null }) };

/** @returns the name of the backup, then the warnings; or the reason of the refusal, then its text. */
async function latest(
  backups: readonly NumberedBackup[],
  history: BackupHistory | 'no cluster',
  how: Partial<Omit<LatestOptions, 'cluster'>> & { readonly uid?: string; readonly silent?: readonly string[] } = {},
): Promise<string[]> {
  const listed = backups.toSorted((a, b) => (a.modifiedAt < b.modifiedAt ? 1 : -1));
  const stores = {
    all: [{ ...store, list: () => each(listed) }],
    isDefined: true,
    name: 'nas',
  } as unknown as StoreConnections;
  const notes: string[] = [];
  const cluster =
    history === 'no cluster' ? undefined : { ...prod, uid: how.uid ?? prod.uid, history, silentNodes: how.silent };
  try {
    const { name } = await findStoredSnapshot(stores, 'latest', {
      trust: cluster === undefined ? unchecked : trust,
      isForRestore: true,
      ...how,
      cluster: () => Promise.resolve(cluster),
      terminal: { note: (text) => notes.push(String(text)), doubt: (text) => notes.push(`warning: ${String(text)}`) },
      signal,
    });
    return [name, ...notes];
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return [error.reason, [error.what, error.why, error.next].join('\n')];
  }
}

const containing = (text: string) => expect.stringContaining(text);

test("a cluster picks its own backup, not its clone's; without a cluster, the user chooses", async () => {
  const original = new WritingCluster();
  const shared = original.backUp('shared', 0);
  const clone = original.clone();
  const backups = [shared, original.backUp('ours', 1), clone.backUp('theirs 1', 2), clone.backUp('theirs 2', 3)];
  expect(await latest(backups, original.history)).toEqual([
    'ours',
    containing("skipping theirs 2, which is newer: this cluster's agents did not write it"),
    containing('skipping theirs 1'),
  ]);
  expect(await latest(backups, clone.history)).toEqual(['theirs 2']);
  expect(await latest(backups, 'no cluster')).toEqual(['whose-latest', expect.stringMatching(/theirs 2 [^]*ours /)]);
});

test('without a cluster, latest asks about an earlier installation until the owner has answered', async () => {
  const [old, fresh] = [new WritingCluster(), new WritingCluster()];
  const theirs = old.backUp('old', 0);
  const backups = [theirs, fresh.backUp('first', 1), fresh.backUp('next year', 365 * 24)];
  expect(await latest(backups, 'no cluster')).toEqual(['whose-latest', expect.stringMatching(/next year [^]*old /)]);
  fresh.history = { ...fresh.history, answers: [{ id: setAsideId(theirs), number: 2 }] };
  backups.push(fresh.backUp('answered', 366 * 24));
  expect(await latest(backups, 'no cluster')).toEqual(['answered']);
  const at = (time: string) => latest(backups, 'no cluster', { beforeMs: Date.parse(`2027-01-01T${time}Z`) });
  expect([await at('00:30'), await at('02:00')]).toEqual([['old'], ['first']]);
});

test('without a cluster, a restore asks for a week about the backups of an etcd that a rebuild has replaced', async () => {
  const production = new WritingCluster();
  const withId = (etcdClusterId: string) => ({ cluster: { ...prod, etcdClusterId } });
  const source = production.backUp('source', 0, withId('ab'));
  const rebuilt = WritingCluster.rebuiltFrom(source, 2);
  const backups = [
    source,
    production.backUp('production', 1, withId('ab')),
    rebuilt.backUp('rebuilt', 3, withId('cd')),
  ];
  expect(await latest(backups, 'no cluster')).toEqual([
    'which-latest',
    expect.stringMatching(/passes over[^]*production [^]*the etcd cluster ID ab instead of cd/),
  ]);
  expect(await latest([...backups, rebuilt.backUp('next', 8 * 24, withId('cd'))], 'no cluster')).toEqual(['next']);
});

test('the user chooses if unknown backups continue from the last one, as after reverting a machine', async () => {
  const cluster = new WritingCluster();
  const before = cluster.backUp('before', 0);
  const reverted = cluster.clone();
  const backups = [before, cluster.backUp('after', 1)];
  expect(await latest(backups, reverted.history)).toEqual(['which-latest', containing('after is newer')]);
  expect(await latest(backups, 'no cluster')).toEqual(['after']);
});

test.each([
  { clocks: [0, 720, 0, 0], isOnNode: true },
  { clocks: [0, 0, 0, -720], isOnNode: true },
  { clocks: [0, 0, 0, -720], isOnNode: false },
])('the last backup is the latest with clocks that were off by $clocks hours', async ({ clocks, isOnNode }) => {
  const cluster = new WritingCluster();
  const backups = clocks.map((clockHours, hour) => cluster.backUp(`${hour}`, hour, { clockHours, isOnNode }));
  expect(await latest(backups, cluster.history)).toEqual(['3']);
  expect(await latest(backups, 'no cluster')).toEqual(['3']);
});

test('a shrunken backup is refused for a restore, and warned about otherwise', async () => {
  const cluster = new WritingCluster();
  const holdsLess = { than: 'full', why: '3 keys instead of 200' };
  const backups = [
    cluster.backUp('full', 0),
    ...[1, 2, 3].map((hour) => cluster.backUp(`empty ${hour}`, hour, { holdsLess })),
  ];
  expect(await latest(backups, cluster.history)).toEqual(['which-latest', containing('far less than full')]);
  expect(await latest(backups, cluster.history, { isForRestore: false })).toEqual(['empty 3', containing('far less')]);
  expect(await latest(backups.slice(1), cluster.history)).toEqual(['empty 3']);
});

test('the refusal of a shrunken backup names the store, and explains both counts of keys', async () => {
  const cluster = new WritingCluster();
  const holdsLess = { than: 'full', why: '3 keys instead of 200' };
  const counts = { keys: 9, unleased: { keys: 3, bytes: 30 } };
  const backups = [cluster.backUp('full', 0), cluster.backUp('empty', 1, { holdsLess, ...counts })];
  const [, text] = await latest(backups, cluster.history);
  expect(text).toContain('9 keys, 3 of them without a lease');
  expect(text).toMatch(/kubectl etcd snapshot list nas$/);
});

test('doctor does not pick a backup that a restore has undone, and a user who asks for it is warned', async () => {
  const cluster = new WritingCluster();
  const backups = [cluster.backUp('good', 0, { revision: 50 }), cluster.backUp('ruined', 1, { revision: 70 })];
  const restored = (revision: number) => ({
    ...cluster.history,
    timeline: { number: 2, operation: 'r-abcd', revision },
  });
  expect(await latest(backups, restored(70))).toEqual(['ruined']);
  cluster.history = restored(50);
  const undone = containing('r-abcd has undone');
  expect(await latest(backups, cluster.history, { isAutomatic: true })).toEqual(['which-latest', undone]);
  expect(await latest(backups, cluster.history)).toEqual(['ruined', undone]);
  expect(await latest([...backups, cluster.backUp('restored', 2, { revision: 51 })], cluster.history)).toEqual([
    'restored',
  ]);
});

test('a staging copy with the same UID is another cluster', async () => {
  const [production, staging] = [new WritingCluster(), new WritingCluster()];
  const cluster = { name: 'staging', uid: prod.uid, etcdClusterId: 'ab' };
  const backups = [production.backUp('of production', 0), staging.backUp('of staging', 1, { cluster })];
  const unnumbered = backups.map((backup) => ({ ...backup, manifest: { ...backup.manifest, lineage: undefined } }));
  for (const some of [backups, unnumbered]) {
    expect((await latest(some, production.history))[0]).toBe('of production');
    expect((await latest(some, 'no cluster'))[0]).toBe('whose-latest');
    expect(await latest(some, 'no cluster', { differentCluster: 'prod' })).toEqual(['of production']);
    expect(await latest(some, production.history, { differentCluster: 'staging' })).toEqual(['of staging']);
  }
});

test('a new cluster is told about the backups of the lost one, and can ask for them', async () => {
  const backups = [new WritingCluster().backUp('old', 0)];
  const { history } = new WritingCluster();
  const [reason, text] = await latest(backups, history, { uid: 'uid-2' });
  expect([reason, text]).toEqual(['no-verified-snapshot', containing('add --different-cluster uid-1')]);
  for (const differentCluster of ['uid-1', 'prod']) {
    expect(await latest(backups, history, { uid: 'uid-2', differentCluster })).toEqual(['old']);
  }
});

test("a clone's backups can be deleted, and don't stand in for the cluster's own newest one", () => {
  const original = new WritingCluster();
  const clone = original.clone();
  const [ours, theirs] = [original.backUp('ours', 0), clone.backUp('theirs', 1)].map((entry) => ({ store, entry }));
  if (ours === undefined || theirs === undefined) throw new Error('no backups');
  const isCopy = ({ stored }: NumberedBackup['manifest']) => stored?.name === 'theirs';
  expect(() => assertKeepsNewestVerified(catalogOf(ours, theirs), [theirs], isCopy)).not.toThrow();
  expect(() => assertKeepsNewestVerified(catalogOf(ours, theirs), [ours], isCopy)).toThrow('ours is the newest');
});

test('a survivor that has missed the last backups does not pass its own off as the latest', async () => {
  const cluster = new WritingCluster();
  const known = cluster.backUp('known', 0, { revision: 50 });
  const survivor = cluster.clone();
  const missed = cluster.backUp('missed', 1, { revision: 70, node: 'cp2' });
  const stale = survivor.backUp('stale', 2, { revision: 55, confirmed: { unconfirmed: 'no leader' } });
  const [{ history }, silentNodes] = [survivor, ['cp2']];
  expect(await latest([known, missed, stale], history, { silent: silentNodes })).toEqual([
    'which-latest',
    containing('missed is newer'),
  ]);
  const forRecover = (backups: readonly NumberedBackup[], how: { readonly silentNodes: string[] }) =>
    newestBackupsIn(catalogOf(...backups.map((entry) => ({ store, entry }))), {
      cluster: { ...prod, history, ...how },
      trust,
    }).map(({ name }) => name);
  expect(forRecover([known, missed, stale], { silentNodes })).toEqual(['stale', 'missed']);
  expect(forRecover([missed], { silentNodes })).toEqual(['missed']);
  // If cp2 answers and doesn't know the backup, it is a clone's.
  expect(forRecover([known, missed, stale], { silentNodes: [] })).toEqual(['stale']);
});

test("losing the quorum doesn't make a rehearsal's old backup a candidate again", async () => {
  const cluster = new WritingCluster();
  const rehearsed = WritingCluster.rebuiltFrom(cluster.backUp('first', -2), -1).backUp('rehearsed', 0, {
    revision: 1e9,
    node: 'cp2',
  });
  const confirmed = cluster.backUp('confirmed', 24, { revision: 50 });
  const missed = cluster.clone().backUp('missed', 25, { revision: 70, node: 'cp2', clockHours: -720 });
  const alone = cluster.backUp('alone', 48, { revision: 55, confirmed: { unconfirmed: 'no leader' } });
  const [backups, silent] = [[rehearsed, confirmed, alone], ['cp2']];
  expect(await latest(backups, cluster.history, { silent })).toEqual(['alone']);
  expect(await latest([...backups, missed], cluster.history, { silent })).toEqual([
    'which-latest',
    containing('missed is newer'),
  ]);
});

test('a snapshot that the plugin has saved after a restore is not undone by it', async () => {
  const saved = new WritingCluster().backUp('saved', 5, { revision: 70, lineage: undefined, schedule: undefined });
  const restoredAt = (at: string) => ({ ...new WritingCluster().history, timeline: { number: 2, revision: 50, at } });
  expect(await latest([saved], restoredAt('2027-01-01T04:00:00Z'))).toEqual(['saved']);
  expect(await latest([saved], restoredAt('2027-01-01T06:00:00Z'))).toEqual(['saved', containing('has undone')]);
});

test('the backups that a rebuild has left behind are no second history, unless their cluster went on', async () => {
  const original = new WritingCluster();
  const [good, bad] = [original.backUp('good', 0), original.backUp('bad', 1)];
  const backups = [good, bad, WritingCluster.rebuiltFrom(good, 2).backUp('rebuilt', 3)];
  expect(await latest(backups, 'no cluster')).toEqual(['rebuilt', containing('the last one is bad')]);
  expect((await latest([...backups, original.backUp('went on', 2.5)], 'no cluster'))[0]).toBe('whose-latest');
});

test('a rebuilt cluster finds backups from more restarts ago than a manifest holds', async () => {
  const original = new WritingCluster();
  const backups = Array.from({ length: 61 }, (_, hour) => {
    original.restart();
    return original.backUp(`${hour}`, hour);
  }).filter((_, hour) => hour % 20 === 0);
  const { history } = WritingCluster.rebuiltFrom(backups.at(-1) as NumberedBackup, 61);
  expect(await latest(backups, history, { beforeMs: Date.parse('2027-01-01T01:00:00Z') })).toEqual(['0']);
});

test("a reverted machine's backup doesn't hide the later data until the owner has answered", async () => {
  const cluster = new WritingCluster();
  const before = cluster.backUp('before', 0, { revision: 20 });
  const reverted = cluster.clone();
  const backups = [
    before,
    cluster.backUp('after', 144, { revision: 35 }),
    ...[146, 147].map((hour) => reverted.backUp(`stale ${hour}`, hour, { revision: 20 })),
  ];
  reverted.history = { ...reverted.history, foundLaterAt: backups[2]?.modifiedAt };
  expect(await latest(backups, reverted.history)).toEqual(['which-latest', containing('after has later data')]);
  expect((await latest(backups, 'no cluster'))[0]).toBe('whose-latest');
  const recovered = { ...reverted.history, timeline: { number: 2, at: backups[2]?.modifiedAt } };
  expect((await latest(backups, recovered))[0]).toBe('which-latest');
  backups.push(reverted.backUp('weeks later', 500, { revision: 30 }));
  expect((await latest(backups, reverted.history))[0]).toBe('which-latest');
  reverted.history = { ...reverted.history, answers: [{ id: setAsideId(backups[1] as NumberedBackup), number: 5 }] };
  backups.push(reverted.backUp('answered', 501, { revision: 30 }));
  for (const history of [reverted.history, 'no cluster'] as const) {
    expect(await latest(backups, history)).toEqual(['answered']);
  }
});

test("a new installation gets its predecessor's backup if the user allows that signature", async () => {
  const [old, fresh] = [new WritingCluster().backUp('old', 0), new WritingCluster()];
  const foreign: SignatureChecker = { isKnown: true, check: () => ({ verdict: 'foreign', by: null, why: null }) };
  const warned = ['old', containing('did not write old')];
  expect(await latest([old], fresh.history, { trust: foreign })).toEqual([
    'no-verified-snapshot',
    containing('--allow-unsigned'),
  ]);
  expect(await latest([old], fresh.history, { trust: foreign, allowsForeign: true })).toEqual(warned);
  expect(await latest([old], fresh.history)).toEqual(warned);
  expect((await latest([old], fresh.history, { isAutomatic: true }))[0]).toBe('no-verified-snapshot');
});

test('asks the user if newer backups have a different CA from the expired access file', async () => {
  const [old, fresh] = [new WritingCluster().backUp('old', 0), new WritingCluster().backUp('fresh', 900)];
  const ofFile: SignatureChecker = {
    isKnown: true,
    check: ({ time }) => ({ verdict: time === old.manifest.time ? 'good' : 'foreign', by: null, why: null }),
  };
  const expired = { trust: { ...ofFile, mayBeOutdated: true } };
  expect(await latest([old, fresh], 'no cluster', expired)).toEqual(['which-latest', containing('fresh is newer')]);
  expect(await latest([old], 'no cluster', expired)).toEqual(['old']);
  expect(await latest([old, fresh], 'no cluster', { trust: ofFile })).toEqual([
    'which-latest',
    containing('skipping fresh, which is newer: it is signed by another installation'),
  ]);
});
