/** Compares `restore latest` from an encrypted bucket with a script that downloads and restores on every node. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { unitName } from '../../agent/install/paths.ts';
import { exitCode } from '../../core/base/errors/failure.ts';
import { openFile } from '../../core/base/files/source.ts';
import { measureLiveDataSize } from '../../core/data/keyspace/usage.ts';
import { environmentFor, startMinio, type MinioServer } from '../integration/stores/minio-server.ts';
import { run } from '../lab/command.ts';
import { installPackages } from '../lab/packages.ts';
import { bridge } from '../lab/where.ts';
import { inTurns, pluginOf, roundsText } from './bench.ts';
import { BusyCores, untilQuiet } from './busy-cores.ts';
import { comparisonTable, each, gigabytes, highest, median, megabytes, seconds } from './figures.ts';
import { compactEtcd, fillHalfLive, keyPrefix } from './fill.ts';
import { confirmed, timeoutMs, typed, type LabBench } from './lab-bench.ts';
import { agentOf, labEtcd } from './lab-parts.ts';
import { LabWatch } from './lab-watch.ts';
import { usedDuring } from './peak-memory.ts';
import { phaseIn, phasesIn } from './phases.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';
import { cleanNodes, runbookRound, type Stopped } from './runbook.ts';

const [store, keyFile] = ['offsite', 'offsite.key'];
/** Bit 29 of OpenSSL's second word of capabilities, on x86-64. Old control-plane machines lack these instructions. */
const hideShaInstructions = 'OPENSSL_ia32cap=:~0x20000000';

/** Fills the lab's etcd, and leaves it filled. The agents must be installed. */
export async function measureRestore(bench: LabBench): Promise<Table> {
  const { lab, plugin, databaseBytes, say, signal } = bench;
  await installPackages(['zstd', 'age', 'rclone']);
  await using cleanup = new AsyncDisposableStack();
  const minio = cleanup.adopt(await startMinio('/dev/shm', bridge.address), (server) => server.stop());
  const bucket = await addBucket(bench, minio);
  say(`filling etcd with ${gigabytes(databaseBytes)}`);
  const etcd = await labEtcd(lab);
  const regrow = await fillHalfLive({ etcd, databaseBytes, signal });
  await lab.untilHealthy({ timeoutMs });
  await plugin(['snapshot', 'save', store]);
  const backup = await describeBackup(bench, bucket);
  say(backup);

  /** A restore may shrink the database, or leave a compaction running. Neither may affect the next round. */
  const fromSameState = async <Result extends Stopped>(restore: (name: string) => Promise<Result>) => {
    const clusterBytes = await regrow();
    await compactEtcd(etcd);
    await lab.untilHealthy({ timeoutMs });
    const name = await bucket.onlyBackup();
    // The other members may still be compacting.
    await untilQuiet(timeoutMs);
    return { ...(await timed(bench, () => restore(name))), clusterBytes };
  };
  const ourRound = async (variables: string) => {
    await restartAgents(bench, variables);
    const round = await fromSameState(() => byProduct(bench));
    await plugin(['kept', 'delete', '--all', ...confirmed], [exitCode.done, exitCode.degraded]);
    return round;
  };
  const { script, ours, withoutSha } = await inTurns(bench, {
    script: async () => {
      const round = await fromSameState((name) =>
        runbookRound(bench, ({ root }, path) => bucket.download(name, join(root, path))),
      );
      await cleanNodes(lab);
      return round;
    },
    ours: () => ourRound(''),
    withoutSha: () => ourRound(hideShaInstructions),
  });

  const compare = (work: string, field: 'first' | 'down', rounds = ours) => ({
    work,
    ours: each(rounds, field),
    theirs: each(script, field),
  });
  const middle = (field: 'copying' | 'stopping' | 'starting') => seconds(median(each(script, field)));
  const sizes = each([...script, ...ours], 'clusterBytes');
  return comparisonTable(
    `Restore ${gigabytes(databaseBytes)} from S3 to three nodes, compressed and encrypted (lab, ${roundsText(bench)})`,
    [
      compare('from the command to the first API server', 'first'),
      compare('the same, with SHA instructions hidden from the agents', 'first', withoutSha),
      compare('time without an API server', 'down'),
    ],
    [
      "We run `restore latest`. The other way is a script. For all nodes at once, it runs `rclone cat | age -d | zstd -d` onto the node's disk, " +
        'moves the manifests away, runs `etcdutl` and moves them back. It checks no pages, shows no losses and takes no safety snapshot.',
      `${backup}. The rest is history and unused space. The objects are stored under ${keyPrefix}, so the API servers don't load them. ` +
        'With this much real data, API servers would take longer to start after either way.',
      'Every round restores this backup from MinIO onto a running cluster that has the same objects, and has just been compacted. ' +
        `Its database file is ${megabytes(Math.min(...sizes))} to ${highest(sizes)}.`,
      `The script's phases: download ${middle('copying')}, stop ${middle('stopping')}, restore and start ${middle('starting')}.`,
      ...profileOf(ours),
      `\`${hideShaInstructions}\` hides the SHA instructions from the agents, which then need ${seconds(median(each(withoutSha, 'agentSeconds')))} of CPU time. ` +
        'It hides nothing from `etcdutl`, which the script runs on three nodes with the whole snapshot, and we run on one with the live data.',
    ],
  );
}

async function restartAgents({ lab }: LabBench, variables: string): Promise<void> {
  const line = `echo '${variables}' > /etc/default/kubectl-etcd && systemctl restart ${unitName}`;
  await Promise.all(lab.nodes.map(({ name }) => typed(lab, name, line)));
}

/** Creates a bucket and adds it as an encrypted store. @returns the script's access to it, with the standard tools. */
async function addBucket(bench: LabBench, minio: MinioServer) {
  const env = { ...bench.environment, ...environmentFor(minio, bench.directory) };
  const shell = async (line: string) =>
    (await runTimed(['bash', '-o', 'pipefail', '-ec', line], { env, cwd: bench.directory })).stdout.trim();
  const recipient = await shell(`rclone mkdir :s3:bench; age-keygen -o ${keyFile}; age-keygen -y ${keyFile}`);
  const server = ['--endpoint', minio.endpoint, '--region', minio.region, '--credentials-env'];
  await pluginOf(bench, env)(['store', 'add', store, 's3://bench/b', ...server, '--encrypt-to', recipient]);
  return {
    /** @throws {Error} if there are several, because `latest` might then choose another one than the script. */
    onlyBackup: async () => {
      const names = await shell("rclone lsf -R --files-only :s3:bench/b --include '*.db.zst.age'");
      if (!/^\S+$/.test(names)) throw new Error(`the bucket should have exactly one backup, but has: ${names}`);
      return names;
    },
    storedBytes: async (name: string) => Number(await shell(`rclone lsf --format s :s3:bench/b/${name}`)),
    download: (name: string, path: string) =>
      shell(`rclone cat :s3:bench/b/${name} | age -d -i ${keyFile} | zstd -d > ${path}`),
  };
}

/** Downloads the backup to measure how much of it is live. */
async function describeBackup({ directory, signal }: LabBench, bucket: Awaited<ReturnType<typeof addBucket>>) {
  const [name, file] = [await bucket.onlyBackup(), join(directory, 'backup.db')];
  await bucket.download(name, file);
  await using snapshot = await openFile(file);
  const livePercent = Math.round((100 * (await measureLiveDataSize(snapshot, signal))) / snapshot.sizeBytes);
  await rm(file);
  const sizes = `${megabytes(snapshot.sizeBytes)}, and ${megabytes(await bucket.storedBytes(name))} in the bucket`;
  return `The snapshot is ${sizes}. Live keys and values are ${livePercent} % of it`;
}

/** Where our time and memory went. */
function profileOf(ours: readonly Awaited<ReturnType<typeof byProduct>>[]): string[] {
  const phases = [...(ours[0]?.phases.keys() ?? [])].map((name) => {
    const rounds = ours.flatMap((round) => round.phases.get(name) ?? []);
    return `${name} ${seconds(median(each(rounds, 'took')))} (${median(each(rounds, 'cores')).toFixed(1)})`;
  });
  const cpu = (field: 'pluginSeconds' | 'agentSeconds' | 'toolSeconds') => seconds(median(each(ours, field)));
  return [
    `Our phases, and how many of the machine's cores were busy: ${phases.join(', ')}.`,
    `CPU time: plugin ${cpu('pluginSeconds')}, the three agents ${cpu('agentSeconds')}, the programs that they ran ${cpu('toolSeconds')}.`,
    `Memory: plugin ${highest(each(ours, 'pluginBytes'))}, agent ${highest(each(ours, 'agentBytes'))}.`,
  ];
}

/** Adds the seconds until the first API server is ready to the result of a restore, and waits for a healthy lab. */
async function timed<Result extends Stopped>({ lab, say }: LabBench, restore: () => Promise<Result>) {
  // Flush pending writes, so that they don't count against this round.
  await run(['sync']);
  const begunMs = Date.now();
  await using watch = new LabWatch(lab.nodes);
  const result = await restore();
  const firstMs = await watch.untilReadyAgain(result.goneMs);
  const took = {
    first: (firstMs - begunMs) / 1000,
    down: (firstMs - result.stopMs) / 1000,
    copying: (result.stopMs - begunMs) / 1000,
    stopping: (result.goneMs - result.stopMs) / 1000,
    starting: (firstMs - result.goneMs) / 1000,
  };
  say(`an API server after ${seconds(took.first)}, of which ${seconds(took.down)} without one`);
  await lab.untilHealthy({ timeoutMs });
  return { ...result, ...took };
}

async function byProduct({ lab, plugin }: LabBench) {
  using busy = new BusyCores();
  const begunMs = Date.now();
  const { value: ran, ...ofAgents } = await usedDuring(await Promise.all(lab.nodes.map(agentOf)), () =>
    plugin(['restore', 'latest', '--store', store, '--identity', keyFile, ...confirmed, '-o', 'json']),
  );
  const reported = phasesIn(ran.stdout);
  const planning = { begunMs, endedMs: Math.min(...each([...reported.values()], 'begunMs')) };
  return {
    ...ofAgents,
    stopMs: phaseIn(ran.stdout, 'stop-control-plane').begunMs,
    goneMs: phaseIn(ran.stdout, 'stop-etcd').begunMs,
    pluginSeconds: ran.processorSeconds,
    pluginBytes: ran.peakBytes,
    phases: new Map(
      [['fetching and planning', planning] as const, ...reported].map(([name, phase]) => [
        name,
        { took: (phase.endedMs - phase.begunMs) / 1000, cores: busy.during(phase) },
      ]),
    ),
  };
}
