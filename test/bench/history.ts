/**
 * Measures the time and memory that `history` needs for a day of increments, one per minute, each compressed, encrypted
 * and signed.
 */
import { mkdir, readdir, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { pluginProgram, startLocalCluster } from '../local/local-cluster.ts';
import { writeIncrements } from './day-of-increments.ts';
import { megabytes, seconds, type Table } from './results.ts';
import { median, runTimed, type TimedRun } from './run-timed.ts';

export async function measureHistory(options: {
  readonly directory: string;
  readonly minutes: number;
  readonly rounds: number;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}): Promise<Table> {
  const { directory, minutes, rounds, say, signal } = options;
  const [store, identity] = [join(directory, 'day'), join(directory, 'day.key')];
  const etcdDirectory = await directoryOfEtcd();
  await using cluster = await startLocalCluster({
    directory: join(directory, 'h'),
    etcdDirectory,
    members: 1,
    tls: true,
  });
  const key = await generateIdentity();
  await writeFile(identity, `${key}\n`, { mode: 0o600 });
  await mkdir(store);
  say(`history: taking ${minutes} backups`);
  await writeIncrements(cluster, { directory: store, minutes, encryptTo: [await identityToRecipient(key)], signal });
  const rows: string[][] = [];
  for (const [place, url] of [
    ['this machine', store],
    ['the node', `node://${store}`],
  ] as const)
    for (const question of ['deploy/cart -n shop', 'deploy/quiet -n shop', '--deleted']) {
      const argv = [pluginProgram, 'history', ...question.split(' '), '--store', url, '--identity', identity];
      const runs: TimedRun[] = [];
      while (runs.length < rounds) {
        signal.throwIfAborted();
        runs.push(await runTimed([...argv, '--since', '25h'], { env: cluster.environment }));
      }
      if (!runs.every(({ stdout }) => /increments|replicas/.test(stdout)))
        throw new Error('the increments were not searched');
      const [took, peak] = [median(runs.map((run) => run.seconds)), median(runs.map((run) => run.peakBytes))];
      rows.push([`\`history ${question}\``, place, seconds(took), megabytes(peak)]);
    }
  const sizes = await Promise.all((await readdir(store)).map(async (name) => (await stat(join(store, name))).size));
  return {
    title: `History (${minutes - 1} increments of 120 writes each; zstd, encrypted and signed)`,
    columns: ['command', 'store on', 'took', 'memory'],
    rows,
    findings: [
      `the store holds ${megabytes(sizes.reduce((sum, each) => sum + each, 0))}; the write-ahead log is searched too`,
    ],
  };
}
