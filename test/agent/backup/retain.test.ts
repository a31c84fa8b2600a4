import { describe, expect, test } from '@jest/globals';
import {
  findScheduledSnapshot,
  applyRetention,
  deleteBackupLeftovers,
  makeRoom,
} from '../../../agent/backup/retain.ts';
import { defaultRetention, rulesWithoutDefaultMaxAge } from '../../../core/backups/schedule.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { SnapshotOwner } from '../../../core/backups/retention/ownership.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { installation, manifestOf, storedBackups } from './stored-backups.ts';

const signal = new AbortController().signal;

describe('cleaning up after interrupted backups', () => {
  const name = 'prod-daily-20261124T101502Z.db';
  /** Sweeps the store as an agent would that had begun writing the files in `named` and was then killed. */
  const sweep = async (store: Store, limitMs = 60_000, named = [name]) => {
    const known = new Map(named.map((each) => [`file://s ${each}`, '']));
    const unfinishedFiles = {
      names: () => Promise.resolve([...known.keys()]),
      forget: (key: string) => Promise.resolve(void known.delete(key)),
    };
    const gone = await deleteBackupLeftovers({
      store,
      clusterName: 'prod',
      schedule: 'daily',
      unfinishedFiles,
      limitMs,
      signal,
    });
    return gone;
  };

  test.each<[string, string]>([
    ['is from a newer version', JSON.stringify({ ...manifestOf(name), format: 'kubectl-etcd.snapshot/v2' })],
    ['is damaged', '{"format":'],
    ['describes another file', JSON.stringify(manifestOf('prod-daily-20261123T101502Z.db'))],
    ['states a different size', JSON.stringify({ ...manifestOf(name), stored: undefined })],
  ])('keeps an old file whose manifest %s', async (_what, manifest) => {
    await using stored = await storedBackups();
    await stored.put(name, manifest);
    for (const each of [name, `${name}.json`]) await stored.age(each, 3);
    expect(await sweep(stored.store)).toBe(0);
    expect(await stored.names()).toEqual([name, `${name}.json`]);
  });

  test("deletes only this schedule's old files without a manifest", async () => {
    await using stored = await storedBackups();
    const others = [
      'prod-20261124T101502Z.db',
      'prod-hourly-20261124T101502Z.db',
      'etcd.db',
      'prod-daily-20261124T101502Z.tar',
    ];
    const young = 'prod-daily-20261127T101502Z.db';
    for (const each of [name, young, ...others]) await stored.put(each);
    for (const each of [name, ...others]) await stored.age(each, 3);
    expect(await sweep(stored.store, undefined, [name, young, ...others])).toBe(1);
    expect(await stored.names()).toEqual([young, ...others].sort());
  });

  test("keeps a file without a manifest that this agent didn't start, such as a manual copy", async () => {
    await using stored = await storedBackups();
    const byHand = 'prod-20261124T101502Z.db';
    for (const each of [name, byHand]) {
      await stored.put(each);
      await stored.age(each, 30);
    }
    expect(await sweep(stored.store, undefined, [])).toBe(0);
    const whose = { clusterName: 'prod', schedule: undefined, unfinishedFiles: undefined };
    expect(await deleteBackupLeftovers({ store: stored.store, ...whose, limitMs: 0, signal })).toBe(0);
    expect(await stored.names()).toEqual([name, byHand].sort());
  });

  test("deletes only this schedule's partial files, since other schedules have their own time limits", async () => {
    await using stored = await storedBackups();
    const part = (of: string) => `.${of}.0123456789abcdef.part`;
    const stem = 'prod-daily-20261124T101502Z';
    const ours = [`${stem}.db`, `${stem}.db.zst.age`, `${stem}.db.json`, `${stem}.pki.tar.zst.age`].map(part);
    const others = ['prod-20261124T101502Z.db', 'prod-hourly-20261124T101502Z.db', 'dump.sql'].map(part);
    for (const each of [...ours, ...others]) await stored.put(each);
    for (const each of [...ours, ...others]) await stored.age(each, 3);
    expect(await sweep(stored.store)).toBe(ours.length);
    expect(await stored.names()).toEqual(others.sort());
  });

  test('keeps a file that a backup with a two-day timeout may still be writing', async () => {
    await using stored = await storedBackups();
    await stored.put(name);
    await stored.age(name, 3);
    expect(await sweep(stored.store, 48 * 3_600_000)).toBe(0);
    await stored.age(name, 5);
    expect(await sweep(stored.store, 48 * 3_600_000)).toBe(1);
  });
});

/** Three days of a daily schedule, newest first. */
const days = ['2026-11-26', '2026-11-25', '2026-11-24'].map((day) => {
  const name = `prod-daily-${day.replaceAll('-', '')}T100000Z.db`;
  const tick = `${day}T10:00:00.000Z`;
  return { name, manifest: manifestOf(name, { time: tick, schedule: { name: 'daily', tick } }) };
});
const ours = installation();
const theirs = installation();
const unsigned = (manifest: SnapshotManifest) => manifest;

/** Wraps a store, replacing its `delete`. */
function deleting(store: Store, act: Store['delete']): Store {
  return new Proxy(store, {
    get: (of, key) => {
      if (key === 'delete') return act;
      const value: unknown = Reflect.get(of, key, of);
      return typeof value === 'function' ? (value.bind(of) as unknown) : value;
    },
  });
}

describe('applying retention rules to a store', () => {
  const prune = async (
    store: Parameters<typeof applyRetention>[0]['store'],
    owner: SnapshotOwner,
    schedule: string | undefined = 'daily',
  ) => {
    const options = {
      store,
      owner,
      schedule,
      rules: { last: 2 },
      filesInUse: new Set<string>(),
      dryRun: false,
      signal,
    };
    const { keep, remove } = await applyRetention(options);
    const shown = (each: readonly { snapshot: { name: string } }[]) => each.map(({ snapshot }) => snapshot.name);
    return { keep: shown(keep), remove: shown(remove) };
  };
  const names = days.map(({ name }) => name);

  test("applies the rules to this installation's signed snapshots", async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    expect(await prune(stored.store, ours.own)).toEqual({ keep: names.slice(0, 2), remove: names.slice(2) });
  });

  test.each<[string, (manifest: SnapshotManifest) => SnapshotManifest, Partial<SnapshotOwner>?]>([
    ['unsigned', unsigned],
    ['signed by another installation', theirs.sign],
    [
      'modified after signing',
      (manifest) => ({ ...ours.sign({ ...manifest, time: '2026-11-01T00:00:00.000Z' }), time: manifest.time }),
    ],
    [
      "signed in a manifest that doesn't name the snapshot's file",
      (manifest) => ours.sign({ ...manifest, stored: undefined, sizeBytes: 4 }),
    ],
    [
      'from another cluster with the same name',
      (manifest) => ours.sign({ ...manifest, cluster: { ...manifest.cluster, uid: 'uid-2' } }),
    ],
  ])('neither counts nor deletes future-dated snapshots that are %s', async (_what, forge) => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const forged = ['2030-01-01', '2030-01-02', '2030-01-03'].map(
      (day) => `prod-daily-${day.replaceAll('-', '')}T100000Z.db`,
    );
    for (const name of forged) {
      const schedule = { name: 'daily', tick: '2030-01-01T10:00:00.000Z' };
      await stored.put(name, forge(manifestOf(name, { time: '2030-01-01T10:00:00.000Z', schedule })));
    }
    const { keep, remove } = await prune(stored.store, ours.own);
    expect(remove).toEqual(names.slice(2));
    expect(keep.toSorted()).toEqual([...names.slice(0, 2), ...forged].sort());
    expect(await stored.names()).toEqual(
      [...names.slice(0, 2), ...forged].flatMap((name) => [name, `${name}.json`]).sort(),
    );
  });

  test("uses the store's time for a snapshot from a node whose clock is ahead", async () => {
    await using stored = await storedBackups();
    const [newest, ahead, old] = days as [(typeof days)[0], (typeof days)[0], (typeof days)[0]];
    await stored.put(newest.name, ours.sign(newest.manifest));
    await stored.put(old.name, ours.sign(old.manifest));
    const inTwentyDays = { ...ahead.manifest, time: '2026-12-15T10:00:00.000Z' };
    await stored.put(ahead.name, ours.sign(inTwentyDays), new Date(ahead.manifest.time));
    expect(await prune(stored.store, ours.own)).toEqual({ keep: [newest.name, ahead.name], remove: [old.name] });
  });

  test('keeps snapshots signed with a revoked certificate', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const own = { ...ours.own, revoked: new Set([ours.serial]) };
    expect(await prune(stored.store, own)).toEqual({ keep: names, remove: [] });
  });

  test('deletes a duplicate snapshot for the same scheduled time, but never in favor of an unsigned one', async () => {
    await using stored = await storedBackups();
    const [{ name, manifest }] = days as [(typeof days)[0]];
    const forged = name.replace('T100000Z', 'T095959Z');
    await stored.put(name, ours.sign(manifest));
    await stored.put(forged, manifestOf(forged, { time: manifest.time, schedule: manifest.schedule }));
    expect((await prune(stored.store, ours.own)).remove).toEqual([]);
    const again = name.replace('T100000Z', 'T100001Z');
    await stored.put(again, ours.sign(manifestOf(again, { time: manifest.time, schedule: manifest.schedule })));
    expect((await prune(stored.store, ours.own)).remove).toEqual([again]);
  });

  test('keeps a locked snapshot, reports it once, and still deletes older ones', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const [newest = '', locked = '', old = ''] = names;
    // Simulate a bucket with a 30-day object lock.
    const store = deleting(stored.store, async (name) => {
      if (name.startsWith(locked)) throw new Failure({ reason: 'store-forbidden', what: 'may not delete from it' });
      await stored.store.delete(name, signal);
    });
    const { keep, remove, deleteFailure } = await applyRetention({
      store,
      owner: ours.own,
      schedule: 'daily',
      rules: { last: 1 },
      filesInUse: new Set<string>(),
      dryRun: false,
      signal,
    });
    expect(remove.map(({ snapshot }) => snapshot.name)).toEqual([old]);
    expect(keep).toMatchObject([
      { snapshot: { name: newest } },
      {
        snapshot: { name: locked },
        because: ['no rule keeps it', expect.stringContaining('may not delete') as unknown],
      },
    ]);
    expect(deleteFailure).toMatchObject({
      reason: 'snapshots-not-deleted',
      what: '1 expired snapshot could not be deleted from file://s',
    });
    expect(await stored.names()).toEqual([locked, `${locked}.json`, newest, `${newest}.json`]);
  });

  test('keeps every backup of an hour by default, and gives up only the oldest two for a full store', async () => {
    await using stored = await storedBackups();
    const minutes = ['16', '15', '14', '13', '12', '11', '10'];
    const nameAt = (minute: string) => `prod-daily-20261127T10${minute}00Z.db`;
    for (const minute of minutes) {
      const [name, time] = [nameAt(minute), `2026-11-27T10:${minute}:00.000Z`];
      await stored.put(name, ours.sign(manifestOf(name, { time, schedule: { name: 'daily', tick: time } })));
    }
    const options = { store: stored.store, owner: ours.own, filesInUse: new Set<string>(), dryRun: false, signal };
    expect((await applyRetention({ ...options, rules: defaultRetention.keep })).remove).toEqual([]);
    for (const expected of [['11', '10'], ['13', '12'], []]) {
      const { remove } = await makeRoom({ ...options, rules: rulesWithoutDefaultMaxAge(defaultRetention) });
      expect(remove.map(({ snapshot }) => snapshot.name)).toEqual(expected.map(nameAt));
    }
  });

  test('stops at the first error if the store is unreachable', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const asked: string[] = [];
    const gone = new Failure({ reason: 'store-unreachable', what: 'cannot reach it' });
    const store = deleting(stored.store, (name) => {
      asked.push(name);
      return Promise.reject(gone);
    });
    const options = { store, owner: ours.own, schedule: 'daily', rules: { last: 1 }, filesInUse: new Set<string>() };
    await expect(applyRetention({ ...options, dryRun: false, signal })).rejects.toBe(gone);
    expect(asked).toHaveLength(1);
  });

  test('also prunes unsigned snapshots if the installation has no CA', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, manifest);
    const signed = 'prod-daily-20300101T100000Z.db';
    await stored.put(signed, theirs.sign(manifestOf(signed, { time: '2030-01-01T10:00:00.000Z' })));
    const own = { ...ours.own, authority: undefined };
    expect(await prune(stored.store, own)).toEqual({ keep: names.slice(0, 2), remove: names.slice(2) });
  });
});

describe('looking for the backup of a scheduled time', () => {
  const [{ name, manifest }] = days as [(typeof days)[0]];
  const asked = async (store: Parameters<typeof findScheduledSnapshot>[0]['store'], owner: SnapshotOwner = ours.own) =>
    (
      await findScheduledSnapshot({
        store,
        owner,
        schedule: 'daily',
        tickMs: Date.parse('2026-11-26T10:00:00.000Z'),
        signal,
      })
    )?.name;

  test.each(['T100000Z', 'T100001Z'])('finds the snapshot if the time in its file name is %s', async (second) => {
    await using stored = await storedBackups();
    const named = name.replace('T100000Z', second);
    await stored.put(named, ours.sign(manifestOf(named, { schedule: manifest.schedule })));
    expect(await asked(stored.store)).toBe(named);
  });

  test('prefers a quorum-confirmed snapshot to an earlier one from a partitioned member', async () => {
    await using stored = await storedBackups();
    const { schedule } = manifest;
    const cutOff = { schedule, confirmed: { unconfirmed: 'deadline exceeded' } };
    await stored.put(name, ours.sign(manifestOf(name, cutOff)));
    expect(await asked(stored.store)).toBe(name);
    const second = name.replace('T100000Z', 'T100001Z');
    await stored.put(second, ours.sign(manifestOf(second, { schedule })));
    expect(await asked(stored.store)).toBe(second);
  });

  test.each<[string, SnapshotManifest | string]>([
    ['is empty', ''],
    ['is from a newer version', JSON.stringify({ ...manifest, format: 'kubectl-etcd.snapshot/v2' })],
    ['is unsigned', manifest],
    ['is signed by another installation', theirs.sign(manifest)],
    [
      'names another cluster',
      ours.sign({ ...manifest, cluster: { name: 'prod-eu', uid: 'uid-2', etcdClusterId: '1' } }),
    ],
    [
      'names another schedule',
      ours.sign({ ...manifest, schedule: { name: 'eu-daily', tick: '2026-11-26T10:00:00.000Z' } }),
    ],
    [
      'names another scheduled time',
      ours.sign({ ...manifest, schedule: { name: 'daily', tick: '2026-11-26T10:00:01.000Z' } }),
    ],
    ['names no schedule', ours.sign({ ...manifest, schedule: undefined })],
  ])('ignores a snapshot whose manifest %s', async (_what, text) => {
    await using stored = await storedBackups();
    await stored.put(name, text);
    expect(await asked(stored.store)).toBeUndefined();
  });

  test('ignores a snapshot that lacks its file or its manifest', async () => {
    await using stored = await storedBackups();
    await stored.put(name, ours.sign(manifest));
    await stored.store.delete(name, signal);
    expect(await asked(stored.store)).toBeUndefined();
    await stored.store.delete(`${name}.json`, signal);
    await stored.put(name);
    expect(await asked(stored.store)).toBeUndefined();
  });

  test('distinguishes schedule `eu-daily` of cluster `prod` from `daily` of `prod-eu`, although their file names match', async () => {
    await using stored = await storedBackups();
    const shared = 'prod-eu-daily-20261126T100000Z.db';
    const tick = '2026-11-26T10:00:00.000Z';
    await stored.put(shared, ours.sign(manifestOf(shared, { schedule: { name: 'eu-daily', tick } })));
    const tickMs = Date.parse(tick);
    const { store } = stored;
    expect(await findScheduledSnapshot({ store, owner: ours.own, schedule: 'eu-daily', tickMs, signal })).toBeDefined();
    const other = { ...ours.own, cluster: { name: 'prod-eu', uid: 'uid-2' } };
    expect(await findScheduledSnapshot({ store, owner: other, schedule: 'daily', tickMs, signal })).toBeUndefined();
  });

  test('accepts an unsigned snapshot if the installation has no CA', async () => {
    await using stored = await storedBackups();
    await stored.put(name, manifest);
    expect(await asked(stored.store, { ...ours.own, authority: undefined })).toBe(name);
  });
});
