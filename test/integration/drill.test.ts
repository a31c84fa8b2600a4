/** Drills real snapshots with etcd's own tools and a real etcd, and checks that bad snapshots fail. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { mkdir, readdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { beforeAll, beforeEach, expect, test } from '@jest/globals';
import {
  assertRestoredContentMatches,
  runRestoreDrill,
  cleanUpDrill,
  type RestoreDrillOptions,
} from '../../agent/backup/drill/drill.ts';
import { buildDataDirFromSnapshot } from '../../agent/etcd-tools/build-data.ts';
import { findRestoreTool } from '../../agent/etcd-tools/find-tool.ts';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import type { DrillEvent } from '../../core/backups/drill-messages.ts';
import { readKeyBucketSummary, readStatus } from '../../core/data/database/status.ts';
import { openFile } from '../../core/base/files/source.ts';
import { realEtcd } from '../agent/etcd-tools/real-etcd.ts';
import { writeSnapshot } from '../core/data/snapshot/fixtures/bbolt-writer.ts';
import { fixtures, flipped } from '../core/data/snapshot/fixtures/fixtures.ts';
import type { EtcdVersion } from '../lab/where.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach } from '../support/local/tier.ts';

const root = new HostFilesystem('/');
let stateDirectory: string;
beforeEach(() => {
  // Keep the path short, because it holds Unix sockets.
  stateDirectory = temporaryFolder();
});

async function* inPieces(bytes: Buffer): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes.length; at += 64 * 1024) {
    await sleep(0);
    yield bytes.subarray(at, at + 64 * 1024);
  }
}

describeEach<EtcdVersion>(['3.5', '3.4'], ['3.5'])('etcd %s', (suite) => {
  const file = suite === '3.4' ? fixtures.etcd34 : fixtures.etcd35;
  let etcd: Awaited<ReturnType<typeof realEtcd>>;
  let events: DrillEvent[];
  beforeAll(async () => {
    etcd = await realEtcd(suite);
  }, 60_000);
  const drill = (bytes: Buffer, more: Partial<RestoreDrillOptions> = {}) => {
    events = [];
    return runRestoreDrill({
      snapshot: 'fixture.db',
      from: 'stored',
      plain: inPieces(bytes),
      expectedBytes: bytes.length,
      manifest: undefined,
      etcdVersion: etcd.version,
      etcdFolder: etcd.folder,
      host: { node: 'n1', root, stateDirectory },
      signal: AbortSignal.timeout(60_000),
      onEvent: (event) => events.push(event),
      ...more,
    });
  };

  test("finds the snapshot's content in the restored etcd, and leaves nothing on the node", async () => {
    await using source = await openFile(file);
    const { summary, liveKeys } = await readStatus(source);
    const report = await drill(readFileSync(file));
    expect(report).toMatchObject({ revision: summary.revision, keys: liveKeys, etcdVersion: etcd.version });
    expect(report.sampledObjects).toBe(Math.min(100, liveKeys));
    expect(report.hash).toBeGreaterThan(0);
    expect(report.parts.map(({ part }) => part)).toEqual(['fetch', 'verify', 'restore', 'start', 'compare', 'sample']);
    expect(events.filter(({ event }) => event === 'progress').length).toBeGreaterThan(6);
    expect(await readdir(stateDirectory)).toEqual([]);
  });

  test('rejects a snapshot with one flipped bit', async () => {
    const bytes = Buffer.from(flipped(readFileSync(file), Math.floor(readFileSync(file).length / 2)));
    await expect(drill(bytes)).rejects.toMatchObject({ reason: 'snapshot-damaged', node: 'n1' });
    expect(await readdir(stateDirectory)).toEqual([]);
  });

  test('rejects a truncated snapshot', async () => {
    const bytes = readFileSync(file);
    await expect(drill(bytes.subarray(0, bytes.length / 2))).rejects.toMatchObject({ reason: 'snapshot-damaged' });
  });

  test('stops writing a snapshot that expands beyond its declared size', async () => {
    const bytes = readFileSync(file);
    async function* endless(): AsyncGenerator<Buffer> {
      for (;;) yield* inPieces(Buffer.alloc(4 * 1024 * 1024));
    }
    await expect(drill(bytes, { plain: endless() })).rejects.toMatchObject({ reason: 'snapshot-damaged' });
  });

  test('reports lack of space before fetching anything', async () => {
    await expect(drill(readFileSync(file), { expectedBytes: 2 ** 50 })).rejects.toMatchObject({
      reason: 'drill-no-room',
    });
    expect(events).toEqual([]);
  });

  test('leaves nothing behind when cancelled while etcd starts', async () => {
    const stop = new AbortController();
    const given = drill(readFileSync(file), {
      signal: stop.signal,
      onEvent: (event) => event.event === 'progress' && event.part === 'start' && stop.abort(new Error('given up')),
    });
    await expect(given).rejects.toThrow('given up');
    expect(await readdir(stateDirectory)).toEqual([]);
  });

  test('removes the leftovers of a killed agent', async () => {
    const folder = join(stateDirectory, 'drill');
    await mkdir(join(folder, 'kubectl-etcd-drill'), { recursive: true });
    writeFileSync(join(folder, 'snapshot.db'), 'half');
    await drill(readFileSync(file));
    expect(existsSync(folder)).toBe(false);
    await cleanUpDrill({ node: 'n1', root, stateDirectory });
  });

  test('matches a restored database with its snapshot, and detects any difference', async () => {
    const tool = await findRestoreTool({ version: etcd.version, stateDirectory, root, etcdFolder: etcd.folder });
    const targetDir = join(stateDirectory, 'kubectl-etcd-new');
    const peerUrls = ['http://127.0.0.1:2380'];
    await buildDataDirFromSnapshot({
      tool,
      snapshot: file,
      targetDir,
      name: 'a',
      token: 't',
      peerUrls,
      initialCluster: `a=${peerUrls.join(',')}`,
    });
    await using snapshot = await openFile(file);
    await using restored = await openFile(join(targetDir, 'member/snap/db'));
    const [expected, found] = [await readKeyBucketSummary(snapshot), await readKeyBucketSummary(restored)];
    assertRestoredContentMatches(expected, found);
    for (const other of [{ revisions: 1 }, { liveKeys: 1 }, { hash: 1 }]) {
      expect(() => assertRestoredContentMatches(expected, { ...found, ...other })).toThrow(
        expect.objectContaining({ reason: 'drill-differs' }),
      );
    }
  });
});

test('fails for a snapshot of a newer etcd, as a restore does', async () => {
  const { folder, version } = await realEtcd('3.5');
  const bytes = writeSnapshot({ key: {}, meta: {}, cluster: { clusterVersion: '3.99.0' } });
  const drill = runRestoreDrill({
    snapshot: 's',
    from: 'stored',
    plain: inPieces(bytes),
    expectedBytes: bytes.length,
    manifest: undefined,
    etcdVersion: version,
    etcdFolder: folder,
    host: { node: 'n1', root, stateDirectory },
    signal: AbortSignal.timeout(20_000),
    onEvent: () => undefined,
  });
  await expect(drill).rejects.toMatchObject({ reason: 'snapshot-of-newer-etcd' });
});

test('fails if the node has no tools for the etcd version', async () => {
  const { folder } = await realEtcd('3.5');
  const drill = runRestoreDrill({
    snapshot: 's',
    from: 'stored',
    plain: inPieces(Buffer.alloc(1)),
    expectedBytes: 1,
    manifest: undefined,
    etcdVersion: '3.3.27',
    etcdFolder: dirname(folder),
    host: { node: 'n1', root, stateDirectory },
    signal: AbortSignal.timeout(20_000),
    onEvent: () => undefined,
  });
  await expect(drill).rejects.toMatchObject({ reason: 'no-etcd-tool' });
});
