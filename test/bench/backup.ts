/** Compares `snapshot save STORE` with a cron script of etcdctl and standard tools. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { startPlaces, type BackupPlace } from './backup-places.ts';
import { inTurns, pluginOf, roundsText } from './bench.ts';
import { comparisonTable, each, gigabytes, highest } from './figures.ts';
import type { LocalBench } from './local-bench.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

/** etcd must be filled. */
export async function measureBackup(bench: LocalBench): Promise<Table> {
  const { directory, cluster, recipient, measure } = bench;
  await using places = await startPlaces(directory);
  const comparisons = [];
  const agentBytes = [];
  for (const place of places.all) {
    const { name, upload, environment } = place;
    const seal = upload === undefined ? ['--compress', 'none', '--no-encryption'] : ['--encrypt-to', recipient];
    await pluginOf(bench, { ...cluster.environment, ...environment })(['store', 'add', name, ...place.flags, ...seal]);
    const { ours, theirs } = await inTurns(bench, {
      ours: () => measure(['snapshot', 'save', name]).finally(place.empty),
      theirs: () => byScript(bench, place).finally(place.empty),
    });
    comparisons.push({ work: place.title, ours: each(ours, 'seconds'), theirs: each(theirs, 'seconds') });
    agentBytes.push(...each(ours, 'agentBytes'));
  }
  return comparisonTable(
    `Back up ${gigabytes(bench.databaseBytes)} to a store (one etcd, ${roundsText(bench)})`,
    comparisons,
    [
      'The other way is `etcdctl snapshot save`, and for the servers then `zstd | age` and `rclone` or `scp`. It verifies nothing.',
      `The servers are MinIO and OpenSSH, with their files in memory. The agent's memory: ${highest(agentBytes)}.`,
    ],
  );
}

async function byScript({ cluster, etcdDirectory, directory, recipient }: LocalBench, place: BackupPlace) {
  const save = `${etcdDirectory}/etcdctl --endpoints ${cluster.member('n1').clientUrl} snapshot save plain.db`;
  const rest = place.upload === undefined ? [] : [`zstd -q -c plain.db | age -r ${recipient} -o sealed`, place.upload];
  const env = { ...process.env, ...place.environment };
  const run = await runTimed(['sh', '-ec', [save, ...rest].join('\n')], { env, cwd: directory });
  await Promise.all(['plain.db', 'sealed'].map((name) => rm(join(directory, name), { force: true })));
  return run;
}
