/** Measures the commands that meet many files in a store: `latest` among thousands of backups, and a long chain. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { environmentFor, startMinio } from '../integration/stores/minio-server.ts';
import { installPackages } from '../lab/packages.ts';
import { inTurns, pluginOf, roundsText, type Bench } from './bench.ts';
import { comparisonTable, type Comparison } from './figures.ts';
import { confirmed, openLocalBench } from './local-bench.ts';
import { bucket, fillStores } from './many-backups.ts';
import type { Table } from './results.ts';
import { runTimed, type TimedRun } from './run-timed.ts';

export async function measureMany(givenBench: Bench): Promise<Table> {
  await installPackages(['rclone']);
  await using bench = await openLocalBench(givenBench);
  const { directory, cluster, key, recipient, measure } = bench;
  await using servers = new AsyncDisposableStack();
  const minio = servers.adopt(await startMinio('/dev/shm'), (server) => server.stop());
  const counts = bench.isSmall ? { few: 3, many: 30, increments: 10 } : { few: 30, many: 3_000, increments: 500 };
  const environment = { ...cluster.environment, ...environmentFor(minio, directory) };
  const flags = [
    '--endpoint',
    minio.endpoint,
    '--region',
    minio.region,
    '--credentials-env',
    '--encrypt-to',
    recipient,
  ];
  bench.say('filling the stores');
  for (const store of await fillStores(bench, minio, counts)) {
    await pluginOf(bench, environment)(['store', 'add', store, `s3://${bucket}/${store}`, ...flags]);
  }

  const latestIn = (store: string) => ['latest', '--store', store, '--identity', key];
  const status = (store: string) => () => measure(['snapshot', 'status', ...latestIn(store)]);
  const restore = (store: string) => () => measure(['restore', ...latestIn(store), ...confirmed]);
  const target = join(directory, 'copy');
  const emptyTarget = () => rm(target, { recursive: true, force: true });
  const reads = await inTurns(bench, {
    few: status('few'),
    many: status('many'),
    copied: status('copied'),
    copy: () => measure(['snapshot', 'copy', 'latest', '--store', 'chain', target]).finally(emptyTarget),
    rclone: () =>
      runTimed(['rclone', 'copy', `:s3:${bucket}/chain`, target], { env: environment }).finally(emptyTarget),
  });
  const restores = await inTurns(bench, { full: restore('full'), chain: restore('chain') });

  const [few, many, increments] = [counts.few, counts.many, counts.increments].map((count) =>
    count.toLocaleString('en'),
  );
  return comparisonTable(
    `Many backups in one store (one etcd, ${roundsText(bench)})`,
    [
      ...compare(`\`snapshot status latest\` among ${many} backups, against among ${few}`, reads.many, reads.few),
      ...compare('the same in a store that was copied from elsewhere', reads.copied, reads.few),
      ...compare(
        `\`restore\` of ${increments} increments, against their full backup alone`,
        restores.chain,
        restores.full,
      ),
      ...compare('`snapshot copy` of that chain to a folder, against `rclone copy`', reads.copy, reads.rclone),
    ],
    [
      "The store is MinIO, with its files in memory. CPU time is the plugin's and the agent's, with the programs that the agent runs.",
      'All backups are encrypted and signed. The full backup has about 10 MB, and each increment one small write.',
      'rclone checks no signatures, and neither syncs the files to disk nor reads them back.',
    ],
  );
}

type Run = TimedRun & { readonly agentSeconds?: number; readonly toolSeconds?: number };

function compare(work: string, ours: readonly Run[], theirs: readonly Run[]): Comparison[] {
  const cpuOf = ({ processorSeconds, agentSeconds = 0, toolSeconds = 0 }: Run) =>
    processorSeconds + agentSeconds + toolSeconds;
  const timeOf = ({ seconds }: Run) => seconds;
  return [
    { work, ours: ours.map(timeOf), theirs: theirs.map(timeOf) },
    { work: '... its CPU time', ours: ours.map(cpuOf), theirs: theirs.map(cpuOf) },
  ];
}
