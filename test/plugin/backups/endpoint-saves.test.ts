/** Snapshots from --endpoints in a store that a copy of the cluster writes to as well. */
import { expect, test } from '@jest/globals';
import { emptyHistory } from '../../../core/data/snapshot/lineage.ts';
import { planPrune } from '../../../plugin/backups/delete.ts';
import { latestSnapshotOf } from '../../../plugin/stores/catalog/latest.ts';
import { prod } from '../repairs/restore/facts.ts';
import { catalogOf, signal, snapshot, store, told, trust } from './catalogs.ts';

function saved(time: string, differences = {}) {
  const { entry } = snapshot(time, { signed: 'unsigned' });
  if (entry.kind !== 'snapshot') throw new Error('not a snapshot');
  const cluster = { ...prod, etcdClusterId: 'a', ...differences };
  return { store, entry: { ...entry, manifest: { ...entry.manifest, cluster, fromEndpoint: true } } };
}
const otherEtcd = { etcdClusterId: 'b' };
const staging = { ...otherEtcd, name: 'staging' };

test.each([
  ['another name', { name: 'staging' }],
  ['another cluster ID', otherEtcd],
  ['no UID', { uid: undefined }],
])('prune with --endpoints neither counts nor deletes snapshots with %s', async (_, differences) => {
  const { decisions } = await planPrune(
    catalogOf(saved('11:00', differences), saved('10:00'), saved('09:00'), saved('08:00', differences)),
    {
      rules: { last: 1 },
      owner: { cluster: prod, authority: undefined, revoked: new Set(), history: emptyHistory },
      etcdClusterId: 'a',
      snapshotsInUse: new Set(),
      nowMs: Date.parse('2026-11-21'),
      signal,
    },
  );
  expect(decisions.flatMap(({ entry, stays }) => (stays ? [] : entry.entry.name))).toEqual(['09:00']);
});

test.each([
  ['asks if the newest has the name of a copy', [saved('11:00', staging), saved('10:00')], 'which-latest'],
  ['asks if two etcds take turns', [saved('11:00'), saved('10:00', otherEtcd), saved('09:00')], 'which-latest'],
  ['takes its own if the copy has another name', [saved('11:00'), saved('10:00', staging), saved('09:00')], '11:00'],
  ['takes the newest after a restore', [saved('11:00', otherEtcd), saved('10:00'), saved('09:00')], '11:00'],
  ['takes one from before the install', [saved('11:00', { name: 'kubernetes' })], '11:00'],
])('restore latest %s', async (_, entries, expected) => {
  const options = {
    cluster: { ...prod, history: emptyHistory },
    trust,
    isForRestore: true,
    terminal: { note: () => undefined, doubt: () => undefined },
  };
  expect(await told(() => latestSnapshotOf(catalogOf(...entries), options))).toBe(expected);
});
