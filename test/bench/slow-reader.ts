/**
 * Measures what a slow backup does to a busy etcd, with and without a deadline for its transaction:
 * `hack/node test/bench/slow-reader.ts`. Takes two minutes.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { MemberClient, type MemberEndpoint } from '../../core/etcd/member-client.ts';
import { openSnapshot } from '../../core/etcd/snapshot.ts';
import { createLocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { fillEtcd } from './fill.ts';

const mib = 1024 ** 2;
const readMs = 40_000;
const writeEveryMs = 5;
const timeoutMs = 60_000;

async function readSlowly(endpoint: MemberEndpoint): Promise<void> {
  const { source, bytes } = await openSnapshot(endpoint, 'n1', new AbortController().signal);
  let dueMs = performance.now();
  for await (const { length } of bytes) {
    dueMs += (readMs * length) / source.dbSizeBytes;
    await sleep(Math.max(0, dueMs - performance.now()));
  }
}

/** Overwrites 500 keys of 4 KiB during `work`, and compacts, so that the database needn't grow. */
async function measure(title: string, endpoint: MemberEndpoint, work: () => Promise<void>): Promise<void> {
  using client = new MemberClient(endpoint);
  const before = await client.status(timeoutMs);
  const tookMs: number[] = [];
  const ended = new AbortController();
  const write = async () => {
    for (let dueMs = performance.now(); !ended.signal.aborted; dueMs += writeEveryMs) {
      await sleep(Math.max(0, dueMs - performance.now()));
      const begunMs = performance.now();
      await client.put(`/busy/${tookMs.length % 500}`, Buffer.alloc(4096), timeoutMs);
      const count = tookMs.push(performance.now() - begunMs);
      if (count % 500 === 0) await client.compact(before.header.revision + count, timeoutMs);
    }
  };
  await Promise.all([write(), work().finally(() => ended.abort())]);
  const grownMib = ((await client.status(timeoutMs)).dbSize - before.dbSize) / mib;
  tookMs.sort((a, b) => a - b);
  const [median, p99, max] = [0.5, 0.99, 1].map((share) => tookMs[Math.floor(share * (tookMs.length - 1))]?.toFixed(1));
  process.stdout.write(
    `${title}: grew by ${grownMib.toFixed(0)} MiB; ${tookMs.length} writes, median ${median}, p99 ${p99}, max ${max} ms\n`,
  );
}

for (const hasDeadline of [false, true]) {
  const directory = mkdtempSync('/tmp/ksr-');
  using _files = { [Symbol.dispose]: () => rmSync(directory, { recursive: true, force: true }) };
  await using cluster = await startLocalCluster({
    directory,
    etcdDirectory: await directoryOfEtcd(),
    members: 1,
    withoutAgents: true,
  });
  const processDirectory = cluster.member('n1').directory;
  const etcd = await createLocalEtcdAccessor({
    node: 'n1',
    hostRoot: '/',
    processDirectory,
    stateDirectory: directory,
  }).endpoint();
  await fillEtcd({ etcd, filling: 'random', databaseBytes: 256 * mib });
  await measure('warm-up', etcd, () => sleep(6_000));
  await measure(hasDeadline ? 'with the deadline' : 'without a deadline', etcd, () =>
    readSlowly(hasDeadline ? etcd : { ...etcd, admission: undefined }),
  );
}
