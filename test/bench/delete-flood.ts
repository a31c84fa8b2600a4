/** Times `del` on a flood of custom resources. */
import { createHash } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { getPriority, loadavg } from 'node:os';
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

const olderThan = 'reports.example.io -n shop --older-than 1d';
/** Each is a part of `hack/bench`. With half of the objects old, those to delete are scattered among the rest. */
const forms = {
  del: { what: '/registry/example.io/reports/ --prefix', oldShare: 1, title: 'by prefix' },
  'del-older': { what: olderThan, oldShare: 1, title: 'by age' },
  'del-scattered': { what: olderThan, oldShare: 0.5, title: 'the older half' },
} as const;

const aimSeconds = 120;
const keysAtOnce = 125;

export async function measureDeleteFlood(flood: Flood, form: keyof typeof forms): Promise<Table> {
  const { what, oldShare, title } = forms[form];
  const { tookSeconds, cpuSeconds, row } = await timed(flood, what, flood.keys * oldShare);
  return {
    title: `Deleting from a flood of ${flood.keys} objects under a NOSPACE alarm, the snapshot included: ${title}`,
    columns: ['command', 'deleted', 'time', 'CPU: plugin', 'agent', 'etcd', 'memory: plugin', 'agent'],
    rows: [row],
    findings: [
      `It takes ${seconds(tookSeconds)}, and ${seconds(cpuSeconds)} of CPU in all; the aim is ${aimSeconds} s for a million.`,
      `The load average was ${(loadavg()[0] ?? NaN).toFixed(1)} at the end, and the run had niceness ${getPriority()}.`,
    ],
  };
}

async function timed(flood: Flood, what: string, expected: number) {
  const directory = join(flood.directory, 'flood');
  try {
    const etcdDirectory = await directoryOfEtcd();
    await using cluster = await startLocalCluster({ directory, etcdDirectory, members: 1 });
    flood.say(`writing ${flood.keys} objects`);
    await writeFlood(cluster.member('n1').clientUrl, { ...flood, oldKeys: expected });
    await new Scene(cluster, etcdDirectory).lowerQuota();
    const { agent, etcd } = cluster.member('n1');
    const used = () => Promise.all([agent, etcd].map(async ({ pid = 0 }) => (await processorSeconds(pid)) ?? NaN));
    const before = await used();
    const words = ['del', ...what.split(' ')];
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
    const cpuSeconds = ofServers.reduce((sum, each) => sum + each, run.processorSeconds);
    return { tookSeconds: run.seconds, cpuSeconds, row };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/**
 * Writes custom resources, of which `oldKeys` are old. Their names are hashes, like generated names, so key order says
 * nothing about age.
 */
export async function writeFlood(
  url: string,
  { keys, oldKeys, signal }: Pick<Flood, 'keys' | 'signal'> & { readonly oldKeys: number },
): Promise<void> {
  using etcd = new RawEtcd({ url, credentials: {} });
  const body = new ProtobufWriter();
  const now = `${new Date().toISOString().slice(0, -5)}Z`;
  for (let first = 0; first < keys; first += keysAtOnce) {
    signal.throwIfAborted();
    for (let at = first; at < first + keysAtOnce; at += 1) {
      const name = createHash('sha256').update(String(at)).digest('hex').slice(0, 16);
      const metadata = { creationTimestamp: at < oldKeys ? '2020-01-01T00:00:00Z' : now, name, namespace: 'shop' };
      const value = JSON.stringify({ apiVersion: 'example.io/v1', kind: 'Report', metadata, spec: 'x'.repeat(300) });
      const key = `/registry/example.io/reports/shop/${name}`;
      body.message(2, (operation) => operation.message(2, (put) => put.text(1, key).text(2, value)));
    }
    await etcd.call('KV/Txn', body.take());
  }
}
