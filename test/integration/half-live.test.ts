/** Checks the data of the restore benchmark against a real etcd. */
import { expect } from '@jest/globals';
import { mkdtempDisposable } from 'node:fs/promises';
import { join } from 'node:path';
import { openFile } from '../../core/base/files/source.ts';
import { measureLiveDataSize } from '../../core/data/keyspace/usage.ts';
import { compactEtcd, fillHalfLive, RawEtcd } from '../bench/fill.ts';
import { run } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { testAll } from '../support/local/tier.ts';

const databaseBytes = 100e6;
/** Writes that are under way when the file reaches its size. */
const overshootBytes = 30e6;

testAll(
  'fills half of a database with live data, and grows it back after a defragmentation',
  async () => {
    await using work = await mkdtempDisposable('/tmp/khl-');
    const etcdDirectory = await directoryOfEtcd();
    await using cluster = await startLocalCluster({
      directory: work.path,
      etcdDirectory,
      members: 1,
      withoutAgents: true,
      // Commits then lag as far behind the writes as on the fastest machine.
      etcdFlags: ['--backend-batch-interval=1h'],
    });
    const etcd = { url: cluster.member('n1').clientUrl, credentials: {} };
    const etcdctl = (...argv: string[]) => run([join(etcdDirectory, 'etcdctl'), `--endpoints=${etcd.url}`, ...argv]);
    const expectHalfLive = async () => {
      const file = join(work.path, 'snapshot.db');
      await etcdctl('snapshot', 'save', file);
      await using snapshot = await openFile(file);
      const liveBytes = await measureLiveDataSize(snapshot, new AbortController().signal);
      expect(liveBytes / databaseBytes).toBeCloseTo(0.5, 1);
      expect(snapshot.sizeBytes).toBeGreaterThanOrEqual(databaseBytes);
      expect(snapshot.sizeBytes).toBeLessThan(databaseBytes + overshootBytes);
    };

    const regrow = await fillHalfLive({ etcd, databaseBytes });
    await expectHalfLive();

    // The second compaction finds no new writes.
    await compactEtcd(etcd);
    await compactEtcd(etcd);
    await etcdctl('--command-timeout=60s', 'defrag');
    using raw = new RawEtcd(etcd);
    expect(await raw.databaseBytes()).toBeLessThan(databaseBytes);
    await regrow();
    await expectHalfLive();
  },
  120_000,
);
