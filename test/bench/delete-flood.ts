/** Times `del` on a flood of custom resources, deleting either all of them or only the older half. */
import { createHash } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { Scene } from '../disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { pluginProgram, startLocalCluster } from '../local/local-cluster.ts';
import { RawEtcd } from './fill.ts';
import { peakBytes, processorSeconds } from './peak-memory.ts';
import { ProtobufWriter } from './protobuf-writer.ts';
import { megabytes, seconds, type Table } from './results.ts';
import { runTimed } from './run-timed.ts';

interface Flood {
  readonly directory: string;
  readonly keys: number;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}

const aimSeconds = 120;
const keysAtOnce = 125;

export async function measureDeleteFlood(flood: Flood): Promise<Table> {
  const runs = [await timed(flood, [], flood.keys), await timed(flood, ['--older-than', '1d'], flood.keys / 2)];
  const slowest = Math.max(...runs.map(({ tookSeconds }) => tookSeconds));
  return {
    title: `Deleting from a flood of ${flood.keys} objects under a NOSPACE alarm, the snapshot included`,
    columns: ['command', 'deleted', 'time', 'CPU: plugin', 'agent', 'etcd', 'memory: plugin', 'agent'],
    rows: runs.map(({ row }) => row),
    findings: [`The slower one takes ${seconds(slowest)}; the aim is ${aimSeconds} s for a million.`],
  };
}

async function timed(flood: Flood, flags: readonly string[], expected: number) {
  const directory = join(flood.directory, 'flood');
  try {
    const etcdDirectory = await directoryOfEtcd();
    await using cluster = await startLocalCluster({ directory, etcdDirectory, members: 1 });
    flood.say(`writing ${flood.keys} objects`);
    await writeFlood(cluster.member('n1').clientUrl, flood);
    await new Scene(cluster, etcdDirectory).lowerQuota();
    const { agent, etcd } = cluster.member('n1');
    const used = () => Promise.all([agent, etcd].map(async ({ pid = 0 }) => (await processorSeconds(pid)) ?? NaN));
    const before = await used();
    const words = ['del', 'reports.example.io', '-A', ...flags];
    flood.say(words.join(' '));
    const argv = [pluginProgram, ...words, '--yes', '--cluster-name', 'local'];
    const run = await runTimed(argv, { env: cluster.environment, cwd: directory });
    if (!run.stdout.startsWith(`Deleted ${expected} keys`)) throw new Error(`not ${expected}: ${run.stdout}`);
    const ofServers = (await used()).map((now, at) => now - (before[at] ?? NaN));
    const row = [
      `\`${words.join(' ')}\``,
      String(expected),
      ...[run.seconds, run.processorSeconds, ...ofServers].map(seconds),
      ...[run.peakBytes, (await peakBytes(agent.pid ?? 0)) ?? NaN].map(megabytes),
    ];
    return { tookSeconds: run.seconds, row };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/**
 * Writes custom resources, of which half are old. Their names are hashes, like generated names, so key order says
 * nothing about age.
 */
export async function writeFlood(url: string, { keys, signal }: Pick<Flood, 'keys' | 'signal'>): Promise<void> {
  using etcd = new RawEtcd({ url, credentials: {} });
  const body = new ProtobufWriter();
  const now = `${new Date().toISOString().slice(0, -5)}Z`;
  for (let first = 0; first < keys; first += keysAtOnce) {
    signal.throwIfAborted();
    for (let at = first; at < first + keysAtOnce; at += 1) {
      const name = createHash('sha256').update(String(at)).digest('hex').slice(0, 16);
      const metadata = { creationTimestamp: at < keys / 2 ? '2020-01-01T00:00:00Z' : now, name, namespace: 'shop' };
      const value = JSON.stringify({ apiVersion: 'example.io/v1', kind: 'Report', metadata, spec: 'x'.repeat(300) });
      const key = `/registry/example.io/reports/shop/${name}`;
      body.message(2, (operation) => operation.message(2, (put) => put.text(1, key).text(2, value)));
    }
    await etcd.call('KV/Txn', body.take());
  }
}
