import { describe, expect, test } from '@jest/globals';
import { findTick, retain, sweepLeavings } from '../../../agent/backup/retain.ts';
import type { Own } from '../../../core/backup/retention/own.ts';
import { Failure } from '../../../core/failure.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { Store } from '../../../core/store/store.ts';
import { installation, manifestOf, storedBackups } from './stored-backups.ts';

const signal = new AbortController().signal;

describe('what is swept', () => {
  const name = 'prod-daily-20261124T101502Z.db';
  /** An agent that has named `named`, and was killed. */
  const sweep = async (store: Store, limitMs = 60_000, named = [name]) => {
    const known = new Map(named.map((each) => [`file://s ${each}`, '']));
    const unfinished = {
      get: (key: string) => Promise.resolve(known.get(key)),
      forget: (key: string) => Promise.resolve(void known.delete(key)),
    };
    const gone = await sweepLeavings({ store, clusterName: 'prod', schedule: 'daily', unfinished, limitMs, signal });
    return gone;
  };

  test.each<[string, string]>([
    ['of a newer version', JSON.stringify({ ...manifestOf(name), format: 'kubectl-etcd.snapshot/v2' })],
    ['damaged', '{"format":'],
    ['of another file', JSON.stringify(manifestOf('prod-daily-20261123T101502Z.db'))],
    ['that says another size', JSON.stringify({ ...manifestOf(name), stored: undefined })],
  ])('never a file whose manifest is one %s, however old', async (_what, manifest) => {
    await using stored = await storedBackups();
    await stored.put(name, manifest);
    for (const each of [name, `${name}.json`]) await stored.age(each, 3);
    expect(await sweep(stored.store)).toBe(0);
    expect(await stored.names()).toEqual([name, `${name}.json`]);
  });

  test('a file of this schedule that never got a manifest, when it is old; none of others', async () => {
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

  test('no file that this agent has not named itself: somebody has copied a snapshot there, without its manifest', async () => {
    await using stored = await storedBackups();
    const byHand = 'prod-20261124T101502Z.db';
    for (const each of [name, byHand]) {
      await stored.put(each);
      await stored.age(each, 30);
    }
    expect(await sweep(stored.store, undefined, [])).toBe(0);
    const whose = { clusterName: 'prod', schedule: undefined, unfinished: undefined };
    expect(await sweepLeavings({ store: stored.store, ...whose, limitMs: 0, signal })).toBe(0);
    expect(await stored.names()).toEqual([name, byHand].sort());
  });

  test('what is half-written, of this schedule alone: another writes as slowly as its own limit lets it', async () => {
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

  test('nothing that a backup with two days for it may still be writing', async () => {
    await using stored = await storedBackups();
    await stored.put(name);
    await stored.age(name, 3);
    expect(await sweep(stored.store, 48 * 3_600_000)).toBe(0);
    await stored.age(name, 5);
    expect(await sweep(stored.store, 48 * 3_600_000)).toBe(1);
  });
});

/** The names and manifests that three days of a daily schedule leave, the newest first. */
const days = ['2026-11-26', '2026-11-25', '2026-11-24'].map((day) => {
  const name = `prod-daily-${day.replaceAll('-', '')}T100000Z.db`;
  const tick = `${day}T10:00:00.000Z`;
  return { name, manifest: manifestOf(name, { time: tick, schedule: { name: 'daily', tick } }) };
});
const ours = installation();
const theirs = installation();
const unsigned = (manifest: SnapshotManifest) => manifest;

/** The same store, but for what it does when something is deleted. */
function deleting(store: Store, act: Store['delete']): Store {
  return new Proxy(store, {
    get: (of, key) => {
      if (key === 'delete') return act;
      const value: unknown = Reflect.get(of, key, of);
      return typeof value === 'function' ? (value.bind(of) as unknown) : value;
    },
  });
}

describe('what retention counts and deletes', () => {
  const prune = async (
    store: Parameters<typeof retain>[0]['store'],
    own: Own,
    schedule: string | undefined = 'daily',
  ) => {
    const options = { store, own, schedule, rules: { last: 2 }, held: new Set<string>(), dryRun: false, signal };
    const { keep, remove } = await retain(options);
    const shown = (each: readonly { snapshot: { name: string } }[]) => each.map(({ snapshot }) => snapshot.name);
    return { keep: shown(keep), remove: shown(remove) };
  };
  const names = days.map(({ name }) => name);

  test('its own, signed ones by the rules', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    expect(await prune(stored.store, ours.own)).toEqual({ keep: names.slice(0, 2), remove: names.slice(2) });
  });

  test.each<[string, (manifest: SnapshotManifest) => SnapshotManifest, Partial<Own>?]>([
    ['signed by nobody', unsigned],
    ['signed by another installation', theirs.sign],
    [
      'signed, and changed since',
      (manifest) => ({ ...ours.sign({ ...manifest, time: '2026-11-01T00:00:00.000Z' }), time: manifest.time }),
    ],
    [
      'signed without a word about which file',
      (manifest) => ours.sign({ ...manifest, stored: undefined, sizeBytes: 4 }),
    ],
    [
      'of another cluster of the same name',
      (manifest) => ours.sign({ ...manifest, cluster: { ...manifest.cluster, uid: 'uid-2' } }),
    ],
  ])('not those of the future that are %s: they neither push out a real one nor go', async (_what, forge) => {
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

  test('one of a node whose clock is ahead is as old as the store says', async () => {
    await using stored = await storedBackups();
    const [newest, ahead, old] = days as [(typeof days)[0], (typeof days)[0], (typeof days)[0]];
    await stored.put(newest.name, ours.sign(newest.manifest));
    await stored.put(old.name, ours.sign(old.manifest));
    const inTwentyDays = { ...ahead.manifest, time: '2026-12-15T10:00:00.000Z' };
    await stored.put(ahead.name, ours.sign(inTwentyDays), new Date(ahead.manifest.time));
    expect(await prune(stored.store, ours.own)).toEqual({ keep: [newest.name, ahead.name], remove: [old.name] });
  });

  test('not those whose certificate was revoked', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const own = { ...ours.own, revoked: new Set([ours.serial]) };
    expect(await prune(stored.store, own)).toEqual({ keep: names, remove: [] });
  });

  test('of one tick twice the own one stays, whatever stands before it in the alphabet', async () => {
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

  test('what a lock of the bucket holds stays, and is told once; what is older goes all the same', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const [newest = '', locked = '', old = ''] = names;
    // As a bucket does whose objects are kept for 30 days.
    const store = deleting(stored.store, async (name) => {
      if (name.startsWith(locked)) throw new Failure({ reason: 'store-forbidden', what: 'may not delete from it' });
      await stored.store.delete(name, signal);
    });
    const { keep, remove, refused } = await retain({
      store,
      own: ours.own,
      schedule: 'daily',
      rules: { last: 1 },
      held: new Set<string>(),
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
    expect(refused).toMatchObject({
      reason: 'snapshots-not-deleted',
      what: '1 snapshot stays in file://s that no rule keeps',
    });
    expect(await stored.names()).toEqual([locked, `${locked}.json`, newest, `${newest}.json`]);
  });

  test('a store that has gone is not asked for each', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, ours.sign(manifest));
    const asked: string[] = [];
    const gone = new Failure({ reason: 'store-unreachable', what: 'cannot reach it' });
    const store = deleting(stored.store, (name) => {
      asked.push(name);
      return Promise.reject(gone);
    });
    const options = { store, own: ours.own, schedule: 'daily', rules: { last: 1 }, held: new Set<string>() };
    await expect(retain({ ...options, dryRun: false, signal })).rejects.toBe(gone);
    expect(asked).toHaveLength(1);
  });

  test('where the installation has no authority, those that are unsigned as well', async () => {
    await using stored = await storedBackups();
    for (const { name, manifest } of days) await stored.put(name, manifest);
    const signed = 'prod-daily-20300101T100000Z.db';
    await stored.put(signed, theirs.sign(manifestOf(signed, { time: '2030-01-01T10:00:00.000Z' })));
    const own = { ...ours.own, authority: undefined };
    expect(await prune(stored.store, own)).toEqual({ keep: names.slice(0, 2), remove: names.slice(2) });
  });
});

describe('whether a tick is done', () => {
  const [{ name, manifest }] = days as [(typeof days)[0]];
  const asked = async (store: Parameters<typeof findTick>[0]['store'], own: Own = ours.own) =>
    (await findTick({ store, own, schedule: 'daily', tickMs: Date.parse('2026-11-26T10:00:00.000Z'), signal }))?.name;

  test.each(['T100000Z', 'T100001Z'])('its snapshot is there, under the name of %s', async (second) => {
    await using stored = await storedBackups();
    const named = name.replace('T100000Z', second);
    await stored.put(named, ours.sign(manifestOf(named, { schedule: manifest.schedule })));
    expect(await asked(stored.store)).toBe(named);
  });

  test('a confirmed one, where a member that was cut off has saved another before it', async () => {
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
    ['is of a newer version', JSON.stringify({ ...manifest, format: 'kubectl-etcd.snapshot/v2' })],
    ['is signed by nobody', manifest],
    ['is signed by another installation', theirs.sign(manifest)],
    [
      'is of another cluster',
      ours.sign({ ...manifest, cluster: { name: 'prod-eu', uid: 'uid-2', etcdClusterId: '1' } }),
    ],
    [
      'is of another schedule',
      ours.sign({ ...manifest, schedule: { name: 'eu-daily', tick: '2026-11-26T10:00:00.000Z' } }),
    ],
    ['is of another tick', ours.sign({ ...manifest, schedule: { name: 'daily', tick: '2026-11-26T10:00:01.000Z' } })],
    ['is of no schedule', ours.sign({ ...manifest, schedule: undefined })],
  ])('not where its manifest %s', async (_what, text) => {
    await using stored = await storedBackups();
    await stored.put(name, text);
    expect(await asked(stored.store)).toBeUndefined();
  });

  test('not where one of file and manifest is missing', async () => {
    await using stored = await storedBackups();
    await stored.put(name, ours.sign(manifest));
    await stored.store.delete(name, signal);
    expect(await asked(stored.store)).toBeUndefined();
    await stored.store.delete(`${name}.json`, signal);
    await stored.put(name);
    expect(await asked(stored.store)).toBeUndefined();
  });

  test('`eu-daily` of `prod` and `daily` of `prod-eu` have the same names, and each its own snapshots', async () => {
    await using stored = await storedBackups();
    const shared = 'prod-eu-daily-20261126T100000Z.db';
    const tick = '2026-11-26T10:00:00.000Z';
    await stored.put(shared, ours.sign(manifestOf(shared, { schedule: { name: 'eu-daily', tick } })));
    const tickMs = Date.parse(tick);
    const { store } = stored;
    expect(await findTick({ store, own: ours.own, schedule: 'eu-daily', tickMs, signal })).toBeDefined();
    const other = { ...ours.own, cluster: { name: 'prod-eu', uid: 'uid-2' } };
    expect(await findTick({ store, own: other, schedule: 'daily', tickMs, signal })).toBeUndefined();
  });

  test('an unsigned one will do where the installation has no authority', async () => {
    await using stored = await storedBackups();
    await stored.put(name, manifest);
    expect(await asked(stored.store, { ...ours.own, authority: undefined })).toBe(name);
  });
});
