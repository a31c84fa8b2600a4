/** Measures the time and memory that `history` needs for a day of increments, each compressed, encrypted and signed. */
import { mkdir, readdir, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { pluginProgram, startLocalCluster, type LocalCluster } from '../local/local-cluster.ts';
import { writeIncrements } from './day-of-increments.ts';
import { processorSeconds } from './peak-memory.ts';
import { megabytes, seconds, type Table } from './results.ts';
import { median, runTimed, type TimedRun } from './run-timed.ts';

interface Options {
  readonly directory: string;
  readonly minutes: number;
  readonly rounds: number;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}

/** Five minutes is the usual interval. One minute leaves the most files, because shorter increments are merged. */
const intervalsMinutes = [5, 1];
const storeOf = (directory: string, everyMinutes: number) => join(directory, `every-${everyMinutes}m`);

export async function measureHistory(options: Options): Promise<Table> {
  const { directory, minutes, say, signal } = options;
  await using cluster = await startLocalCluster({
    directory: join(directory, 'h'),
    etcdDirectory: await directoryOfEtcd(),
    members: 1,
    tls: true,
  });
  const key = await generateIdentity();
  await writeFile(join(directory, 'day.key'), `${key}\n`, { mode: 0o600 });
  const stores = intervalsMinutes.map((everyMinutes) => ({
    directory: storeOf(directory, everyMinutes),
    everyMinutes,
  }));
  for (const store of stores) await mkdir(store.directory);
  say(`history: writing and backing up ${minutes} minutes`);
  await writeIncrements(cluster, { stores, minutes, encryptTo: [await identityToRecipient(key)], signal });
  return await timeHistory(cluster, options);
}

export async function timeHistory(cluster: LocalCluster, options: Options): Promise<Table> {
  const { directory, minutes, rounds, signal } = options;
  const agentSeconds = async () => (await processorSeconds(cluster.member('n1').agent.pid ?? 0)) ?? NaN;
  async function time(question: string, flags: readonly string[], expected: RegExp): Promise<string[]> {
    const argv = [pluginProgram, 'history', ...question.split(' '), ...flags];
    const [runs, before]: [TimedRun[], number] = [[], await agentSeconds()];
    while (runs.length < rounds) {
      signal.throwIfAborted();
      runs.push(await runTimed(argv, { env: cluster.environment }));
    }
    if (!runs.every(({ stdout }) => expected.test(stdout))) throw new Error(`wrong answer to history ${question}`);
    return [
      seconds(median(runs.map((run) => run.seconds))),
      seconds(median(runs.map((run) => run.processorSeconds))),
      seconds(((await agentSeconds()) - before) / rounds),
      megabytes(median(runs.map((run) => run.peakBytes))),
    ];
  }
  const rows: string[][] = [];
  for (const everyMinutes of intervalsMinutes)
    for (const [question, expected, scheme] of [
      ['deploy/cart -n shop --since 25h', /replicas: 5 -> 10/, 'file'],
      ['deploy/cart -n shop --since 25h', /replicas: 5 -> 10/, 'node'],
      ['--deleted --since 2h', /increments +found/, 'file'],
      ['--deleted --since 2h', /increments +found/, 'node'],
      ['--deleted --since 25h', /deployments\/cart .* found/, 'file'],
    ] as const) {
      const url = `${scheme}://${storeOf(directory, everyMinutes)}`;
      const figures = await time(question, ['--store', url, '--identity', join(directory, 'day.key')], expected);
      rows.push([`\`history ${question}\``, `${minutes / everyMinutes} in \`${scheme}://\``, ...figures]);
    }
  const fromLog = await time('--deleted --since 2h', ['--no-backups'], /log on n1 +found/);
  const store = storeOf(directory, 1);
  const sizes = await Promise.all((await readdir(store)).map(async (name) => (await stat(join(store, name))).size));
  return {
    title: `History (${minutes} minutes of about 120 writes and one deletion each; zstd, encrypted and signed)`,
    columns: ['command', 'increments', 'took', "plugin's CPU", "agent's CPU", "plugin's memory"],
    rows: [...rows, ['`history --deleted --since 2h`', 'none: the write-ahead log', ...fromLog]],
    findings: [`the increments of one minute take ${megabytes(sizes.reduce((sum, each) => sum + each, 0))} in all`],
  };
}
