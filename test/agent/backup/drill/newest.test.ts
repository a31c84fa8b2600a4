import { describe, expect, test } from '@jest/globals';
import { newestToDrill } from '../../../../agent/backup/drill/newest.ts';
import type { SnapshotManifest } from '../../../../core/snapshot/manifest.ts';
import { installation, manifestOf, storedBackups } from '../stored-backups.ts';

const signal = new AbortController().signal;
const ours = installation();
const theirs = installation();
const old = 'prod-20261126T100000Z.db';
const name = 'prod-20261127T100000Z.db';
const newest = (more: Partial<SnapshotManifest> = {}) =>
  manifestOf(name, { time: '2026-11-27T10:00:00.000Z', ...more });
const stranger = { name: 'prod', uid: 'uid-2', etcdClusterId: '1' };

describe('what `latest` is to a drill', () => {
  test.each<[string, SnapshotManifest, string]>([
    ['its own', ours.sign(newest()), name],
    ['not what nobody has signed', newest(), old],
    ['not what another installation has signed', theirs.sign(newest()), old],
    ['not what was never verified', ours.sign(newest({ verified: undefined })), old],
    ['not what another cluster of that name has left', ours.sign(newest({ cluster: stranger })), old],
    [
      'not what a member has saved that was cut off',
      ours.sign(newest({ revision: 6, confirmed: { unconfirmed: 'x' } })),
      old,
    ],
    ['but where nothing holds more', ours.sign(newest({ revision: 8, confirmed: { unconfirmed: 'x' } })), name],
  ])('%s', async (_what, manifest, expected) => {
    await using stored = await storedBackups();
    await stored.put(old, ours.sign(manifestOf(old, { time: '2026-11-26T10:00:00.000Z' })));
    await stored.put(name, manifest);
    const { entry, skipped } = await newestToDrill(stored.store, { own: ours.own, node: 'cp1' }, signal);
    expect(entry.name).toBe(expected);
    // Another cluster's is nobody's loss.
    const isOurs = manifest.cluster.uid !== stranger.uid;
    expect(skipped.map((each) => each.name)).toEqual(expected === old && isOurs ? [name] : []);
  });

  test('where the installation has no authority, what is verified and of this cluster, signed or not', async () => {
    await using stored = await storedBackups();
    const own = { ...ours.own, authority: undefined };
    await stored.put(name, newest({ cluster: stranger }));
    await stored.put(old, theirs.sign(manifestOf(old, { time: '2026-11-26T10:00:00.000Z' })));
    expect((await newestToDrill(stored.store, { own, node: 'cp1' }, signal)).entry.name).toBe(old);
  });

  test('nothing, and why not the newest', async () => {
    await using stored = await storedBackups();
    const asked = () => newestToDrill(stored.store, { own: ours.own, node: 'cp1' }, signal);
    await expect(asked()).rejects.toMatchObject({ reason: 'no-snapshot', why: undefined });
    await stored.put(name, newest());
    await expect(asked()).rejects.toMatchObject({ why: `the newest, ${name}: the manifest is not signed` });
  });
});
