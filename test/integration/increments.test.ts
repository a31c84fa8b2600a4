/** Joins a snapshot with its increments and compares the result with the real etcd they came from. */
import { cpSync, readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { buildDataDirFromSnapshot } from '../../agent/etcd-tools/build-data.ts';
import { findRestoreTool } from '../../agent/etcd-tools/find-tool.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { inMemorySource, openFile } from '../../core/base/files/source.ts';
import { mergeSnapshotAndIncrementals } from '../../core/data/snapshot/increment/join.ts';
import type { NamedBackup } from '../../core/data/snapshot/manifest.ts';
import { verifySnapshot } from '../../core/data/snapshot/verify.ts';
import { realEtcd, startEtcd, type RunningEtcd } from '../agent/etcd-tools/real-etcd.ts';
import { fillEtcd } from '../bench/fill.ts';
import { SeededRandom } from '../bench/seeded-random.ts';
import { freePort } from '../support/local/free-ports.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach } from '../support/local/tier.ts';
import { backupTaker } from '../support/suites/backup-taker.ts';

const base64 = (text: string) => Buffer.from(text).toString('base64');
const sourceOf = ({ name }: NamedBackup) => inMemorySource(name, readFileSync(name));

async function call(etcd: RunningEtcd, path: string, body: object): Promise<{ header: { revision: string } }> {
  const reply = await fetch(`${etcd.clientUrl}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
  if (!reply.ok) throw new Error(await reply.text());
  return (await reply.json()) as { header: { revision: string } };
}

/**
 * Repeatedly puts and deletes the same keys, several per transaction and some with a lease.
 * @returns the last revision.
 */
async function write(etcd: RunningEtcd, seed: string): Promise<number> {
  const random = new SeededRandom(seed);
  const lease = String(1 + random.below(2 ** 32));
  await call(etcd, 'lease/grant', { TTL: 3_600, ID: lease });
  let revision = 0;
  for (let round = 0; round < 60; round += 1) {
    const keys = new Set(Array.from({ length: 1 + random.below(6) }, () => `/increments/${random.below(80)}`));
    const success = [...keys].map((key) =>
      random.below(4) === 0
        ? { requestDeleteRange: { key: base64(key) } }
        : {
            requestPut: {
              key: base64(key),
              value: random.bytes(random.below(20) === 0 ? 60_000 : 300).toString('base64'),
              ...(random.below(5) === 0 ? { lease } : {}),
            },
          },
    );
    revision = Number((await call(etcd, 'kv/txn', { success })).header.revision);
  }
  return revision;
}

async function hashOf(etcd: RunningEtcd, revision: number) {
  using client = new MemberClient({ url: etcd.clientUrl, credentials: {} });
  const { hash, compactRevision } = await client.hashKv(revision, 10_000);
  return { hash, compactRevision };
}

describeEach(['3.4', 'testing'], ['testing'])('etcd %s', (suite) => {
  const work = temporaryFolder();

  test("each increment restores the member's data with the same hash", async () => {
    const { folder, version } = await realEtcd(suite);
    const start = async (dataDirectory: string, peerUrl: string) =>
      startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory, name: 'a', peerUrl });
    const tool = await findRestoreTool({
      version,
      stateDirectory: work,
      root: new HostFilesystem('/'),
      etcdFolder: folder,
    });
    await using live = await start(join(work, 'live'), `http://127.0.0.1:${await freePort()}`);
    await fillEtcd({ etcd: { url: live.clientUrl, credentials: {} }, filling: 'realistic', databaseBytes: 6e6 });
    const take = backupTaker(work);
    const links: NamedBackup[] = [];
    for (let count = 0; count < 3; count += 1) {
      await write(live, `${count}`);
      const before = links.at(-1);
      // Compaction may reach the last backup's revision but not pass it. Try both below and exactly at that revision.
      if (before !== undefined) await compact(live, before.manifest.revision - (count === 2 ? 0 : 20));
      // The last round takes a merged increment, which builds on `before` and replaces the small increment taken here.
      const small = count === 2 ? await take(live, 'live', before) : undefined;
      const revision = await write(live, `${count}b`);
      const taken = await take(live, 'live', small ?? before, small && { since: before });
      expect(taken.manifest).toMatchObject({
        revision,
        ...(before && { increment: { after: { name: before.name } } }),
      });
      links.push(taken);

      const whole = join(work, `whole-${count}`);
      const joined = await mergeSnapshotAndIncrementals(links.map(sourceOf));
      await writeFile(whole, joined.bytes);
      await using source = await openFile(whole);
      const { problems, trailer, sizeBytes } = await verifySnapshot({ source });
      expect({ problems, trailer, sizeBytes }).toEqual({
        problems: [],
        trailer: 'matches',
        sizeBytes: joined.sizeBytes,
      });

      const peerUrl = `http://127.0.0.1:${await freePort()}`;
      const targetDir = join(work, `kubectl-etcd-${count}`);
      const how = { name: 'a', initialCluster: `a=${peerUrl}`, token: 'again', peerUrls: [peerUrl] };
      await buildDataDirFromSnapshot({ tool, snapshot: whole, targetDir, ...how });
      await using restored = await start(targetDir, peerUrl);
      expect(await hashOf(restored, revision)).toEqual(await hashOf(live, revision));
      if (count < 2) continue;

      // The restored etcd must also continue each key's version count.
      for (const etcd of [live, restored]) {
        await write(etcd, 'afterwards');
        await compact(etcd, revision + 10);
      }
      expect(await hashOf(restored, revision + 40)).toEqual(await hashOf(live, revision + 40));

      const tooLate = await take(live, 'live', taken);
      expect(tooLate.manifest.increment?.anew).toMatch(/already compacted/);
      await write(live, 'here');
      await write(restored, 'there');
      const { name, manifest } = await take(live, 'live', tooLate, { since: taken });
      // A merged increment can't reach back past a compaction, so it builds on the previous increment instead.
      expect(manifest.increment).toMatchObject({ after: { name: tooLate.name }, merged: true });
      await write(restored, 'there as well');
      const elsewhere = await take(restored, `kubectl-etcd-${count}`, { name, manifest });
      expect(elsewhere.manifest.increment?.anew).toMatch(/another cluster/);
      // Simulate two restores with the same token, which give the same cluster ID.
      const { etcdClusterId } = elsewhere.manifest.cluster;
      const sameId = { ...manifest, cluster: { ...manifest.cluster, etcdClusterId } };
      const other = await take(restored, `kubectl-etcd-${count}`, { name, manifest: sameId });
      expect(other.manifest.increment?.anew).toMatch(/has a different history/);
    }
  }, 120_000);

  test('an earlier moment has its own leases with their TTLs, but no users that were added later', async () => {
    const { folder, version } = await realEtcd(suite);
    const peerUrl = `http://127.0.0.1:${await freePort()}`;
    const start = (data: string) =>
      startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory: join(work, data), name: 'a', peerUrl });
    const take = backupTaker(work);
    await using live = await start('leases');
    const putWithLease = async (id: number) => {
      await call(live, 'lease/grant', { ID: id, TTL: 1_000 * id });
      return Number((await call(live, 'kv/put', { key: base64(`key-${id}`), lease: id })).header.revision);
    };
    await call(live, 'auth/user/add', { name: 'earlier', options: { no_password: true } });
    await call(live, 'lease/grant', { ID: 9, TTL: 9_000 });
    for (const id of [1, 2]) await putWithLease(id);
    const full = await take(live, 'leases', undefined);
    await putWithLease(3);
    const untilRevision = await putWithLease(4);
    await putWithLease(5);
    for (const id of [2, 4]) await call(live, 'lease/revoke', { ID: id });
    await call(live, 'auth/user/add', { name: 'later', options: { no_password: true } });
    const increment = await take(live, 'leases', full);
    await live[Symbol.asyncDispose]();

    const joined = await mergeSnapshotAndIncrementals([full, increment].map(sourceOf), { untilRevision });
    await writeFile(join(work, 'cut'), joined.bytes);
    const root = new HostFilesystem('/');
    const tool = await findRestoreTool({ version, stateDirectory: work, root, etcdFolder: folder });
    const how = { name: 'a', initialCluster: `a=${peerUrl}`, token: 'cut', peerUrls: [peerUrl] };
    await buildDataDirFromSnapshot({
      tool,
      snapshot: join(work, 'cut'),
      targetDir: join(work, 'kubectl-etcd-cut'),
      ...how,
    });
    await using restored = await start('kubectl-etcd-cut');
    const leaseOf = (id: number) => call(restored, 'lease/timetolive', { ID: id, keys: true });
    expect(await Promise.all([1, 2, 3, 4, 5, 9].map(leaseOf))).toMatchObject([
      { grantedTTL: '1000', keys: [base64('key-1')] },
      { grantedTTL: '2000', keys: [base64('key-2')] },
      { grantedTTL: '3000', keys: [base64('key-3')] },
      // This lease began and ended between the two backups.
      { grantedTTL: '60', keys: [base64('key-4')] },
      { TTL: '-1' },
      { grantedTTL: '9000' },
    ]);
    expect(await call(restored, 'auth/user/list', {})).toMatchObject({ users: ['earlier'] });
  }, 60_000);

  test('starts a new chain after a restore by hand, however alike the two histories end', async () => {
    const { folder, version } = await realEtcd(suite);
    const peerUrl = `http://127.0.0.1:${await freePort()}`;
    const start = (data: string) =>
      startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory: join(work, data), name: 'a', peerUrl });
    const take = backupTaker(work);
    /** `+key` puts a key, and `-key` deletes it. */
    const play = async (etcd: RunningEtcd, writes: string) => {
      for (const write of writes.split(' ')) {
        await call(etcd, write.startsWith('+') ? 'kv/put' : 'kv/deleterange', { key: base64(write.slice(1)) });
      }
    };
    const ofOlderVersion = ({ name, manifest }: NamedBackup) => ({
      name,
      manifest: { ...manifest, recentWrites: undefined },
    });
    {
      await using etcd = await start('undone');
      await play(etcd, '+a +b +c +d');
    }
    // A copy of the data directory keeps the cluster ID and the raft log, like a snapshot of the machine.
    cpSync(join(work, 'undone'), join(work, 'copy'), { recursive: true });
    await using undone = await start('undone');
    const early = await take(undone, 'undone', undefined);
    const backups: NamedBackup[] = [];
    for (const writes of ['-a', '+same', '-c']) {
      await play(undone, writes);
      backups.push(await take(undone, 'undone', undefined));
    }
    const [endsInDeletion = early, endsInPut = early, last = early] = backups;
    const whyAnew = async (etcd: RunningEtcd, data: string, before: NamedBackup) =>
      (await take(etcd, data, before)).manifest.increment?.anew;
    expect(await whyAnew(undone, 'undone', ofOlderVersion(last))).toBeUndefined();
    await play(undone, '+z');
    for (const before of [...backups, ofOlderVersion(endsInPut)]) {
      expect(await whyAnew(undone, 'undone', before)).toBeUndefined();
    }
    await undone[Symbol.asyncDispose]();

    {
      await using copy = await start('copy');
      await play(copy, '-b +same -c +z');
      for (const before of backups) expect(await whyAnew(copy, 'copy', before)).toMatch(/different history/);
      expect(await whyAnew(copy, 'copy', ofOlderVersion(last))).toMatch(/cannot tell/);
      const overlapping = await take(copy, 'copy', early);
      await expect(mergeSnapshotAndIncrementals([endsInPut, overlapping].map(sourceOf))).rejects.toMatchObject({
        reason: 'increment-of-another-history',
      });
      await compact(copy, endsInDeletion.manifest.revision);
      for (const before of backups) expect(await whyAnew(copy, 'copy', before)).toMatch(/different history/);
    }

    const tool = await findRestoreTool({
      version,
      stateDirectory: work,
      root: new HostFilesystem('/'),
      etcdFolder: folder,
    });
    const how = { name: 'a', initialCluster: `a=${peerUrl}`, token: 'etcd-cluster', peerUrls: [peerUrl] };
    await buildDataDirFromSnapshot({
      tool,
      snapshot: early.name,
      targetDir: join(work, 'kubectl-etcd-by-hand'),
      ...how,
    });
    await using restored = await start('kubectl-etcd-by-hand');
    await play(restored, '-b +same +z');
    expect(await whyAnew(restored, 'kubectl-etcd-by-hand', ofOlderVersion(endsInPut))).toBe(
      'etcd was restored since the last backup',
    );
  }, 120_000);
});

async function compact(etcd: RunningEtcd, revision: number): Promise<void> {
  await call(etcd, 'kv/compaction', { revision, physical: true });
}
