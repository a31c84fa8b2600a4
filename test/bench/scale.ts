/** Runs the commands that pass a whole database once at etcd's largest recommended size, and at a tenth of it. */
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Bench } from './bench.ts';
import { gigabytes, megabytes, seconds } from './figures.ts';
import { keyPrefix, RawEtcd } from './fill.ts';
import { kubernetesHistory } from './kubernetes-history.ts';
import { openLocalBench, type LocalBench } from './local-bench.ts';
import { usedDuring } from './peak-memory.ts';
import { ProtobufWriter } from './protobuf-writer.ts';
import type { Table } from './results.ts';

const cart = '/registry/deployments/shop/cart';

export async function measureScale(bench: Bench): Promise<Table> {
  const sizes = bench.isSmall ? [0.1e9, 0.2e9] : [0.8e9, 8e9];
  const columns: Map<string, string>[] = [];
  for (const databaseBytes of sizes) {
    const directory = join(bench.directory, String(columns.length));
    await mkdir(directory);
    {
      await using local = await openLocalBench({ ...bench, directory, databaseBytes });
      columns.push(await runAll(local, { withIncrements: databaseBytes === sizes.at(-1) }));
    }
    await rm(directory, { recursive: true });
  }
  return {
    title: 'Ten times the size (one etcd, one round)',
    columns: ['work', ...sizes.map(gigabytes)],
    rows: [...(columns.at(-1)?.keys() ?? [])].map((work) => [work, ...columns.map((cells) => cells.get(work) ?? '')]),
    notes: [
      "Each cell has the time, the plugin's memory and the agent's. The database was just compacted, and every key is live; there are about 250,000 in a gigabyte.",
      '`history` must search the full backup here, because the object is gone from etcd and the log is left out. ' +
        "The backup's index says which parts to unpack. " +
        'The agent is not restarted between the rows, so its figure includes what earlier ones left.',
    ],
  };
}

async function runAll(bench: LocalBench, { withIncrements }: { readonly withIncrements: boolean }) {
  const { directory, cluster, plugin, measure, databaseBytes, recipient, key, say } = bench;
  const cells = new Map<string, string>();
  const note = (work: string, run: Awaited<ReturnType<typeof measure>>) => {
    cells.set(work, `${seconds(run.seconds)}, ${megabytes(run.peakBytes)}, ${megabytes(run.agentBytes)}`);
    say(`${gigabytes(databaseBytes)}, ${work}: ${cells.get(work) ?? ''}`);
  };
  note('`restore FILE`', await bench.restoreGenerated(databaseBytes));

  using etcd = new RawEtcd({ url: cluster.member('n1').clientUrl, credentials: {} });
  const object = { kind: 'Deployment', metadata: { name: 'cart' }, spec: { replicas: 1 } };
  await etcd.call('KV/Put', new ProtobufWriter().text(1, cart).text(2, JSON.stringify(object)).take());
  await plugin(['store', 'add', 'disk', `node://${join(directory, 'store')}`, '--encrypt-to', recipient]);
  await plugin(['schedule', 'set', 'main', '--cron', '0 3 1 1 *', '--no-with-pki']);
  note('`schedule run`, compressed and encrypted', await measure(['schedule', 'run', 'main']));

  if (withIncrements) cells.set('`--increments 10s` while 1 % is written an hour', await costOfIncrements(bench, etcd));

  await etcd.deleteAndCompact(cart);
  const history = await measure(['history', 'deploy/cart', '-n', 'shop', '--no-log', '--identity', key]);
  if (!history.stdout.includes('backup')) throw new Error(`history did not read the backup: ${history.stdout}`);
  note('`history` of one object', history);

  await cluster.killEtcd('n1');
  const data = join(cluster.member('n1').directory, 'data');
  note('`salvage` of the data directory', await measure(['salvage', data, '--to', join(directory, 'salvaged.db')]));
  return cells;
}

async function costOfIncrements({ cluster, plugin, databaseBytes, isSmall, signal }: LocalBench, etcd: RawEtcd) {
  await plugin(['schedule', 'set', 'main', '--increments', '10s']);
  // Long enough to include one merge.
  const lastingSeconds = isSmall ? 30 : 250;
  const writes = kubernetesHistory({ seed: 'increments', prefix: keyPrefix });
  const { agentSeconds, agentBytes } = await usedDuring([cluster.member('n1').agent.pid ?? 0], async () => {
    const begunMs = performance.now();
    for (let writtenBytes = 0, sinceMs = 0; sinceMs < lastingSeconds * 1000; sinceMs = performance.now() - begunMs) {
      while (writtenBytes < (databaseBytes / 100) * (sinceMs / 3_600_000)) {
        const { key, value } = writes.next().value;
        await etcd.call('KV/Put', new ProtobufWriter().text(1, key).bytes(2, value).take());
        writtenBytes += value.length;
      }
      await sleep(1_000, undefined, { signal });
    }
  });
  const { stdout } = await plugin(['snapshot', 'list', 'disk', '-o', 'name']);
  const count = stdout.split('\n').filter((name) => name.includes('.inc')).length;
  await plugin(['schedule', 'set', 'main', '--no-increments']);
  const share = ((100 * agentSeconds) / lastingSeconds).toFixed(1);
  return `${share} % of a core for ${count} increments in ${lastingSeconds} s; agent ${megabytes(agentBytes)}`;
}
