/**
 * Compares the agent's backups (schedules and `snapshot save STORE`) with a runbook of etcdctl and standard tools. The
 * two alternate within one run while the member takes writes.
 */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { backupEvent } from '../../core/backup/messages.ts';
import { backupPath } from '../../core/backup/paths.ts';
import { failureFrom } from '../../core/protocol/failure-record.ts';
import type { OpenableStore } from '../../core/store/definition.ts';
import { reachByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { jsonLines } from '../../plugin/connect/agent/json-lines.ts';
import { nodeNamed, openSession } from '../../plugin/connect/agent/reach.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster } from '../local/local-cluster.ts';
import type { LocalCluster } from '../local/local-cluster.ts';
import { startPlaces } from './backup-places.ts';
import type { BackupPlace } from './backup-places.ts';
import { backupTable } from './backup-table.ts';
import type { Measured, Seal } from './backup-table.ts';
import { fillEtcd } from './fill.ts';
import { readHistogram, writeSteadily } from './member-load.ts';
import type { Histogram } from './member-load.ts';
import { childrenSeconds, peakBytes, processorSeconds, resetPeak } from './peak-memory.ts';
import { megabytes } from './results.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

const quotaBytes = 8 * 1024 ** 3;
const seals = ['plain', 'zstd+age'] as const;

interface Measuring {
  readonly directory: string;
  readonly rounds: number;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}

export async function measureBackup(options: Measuring & { readonly databaseBytes: number }): Promise<Table> {
  const { databaseBytes, say, signal } = options;
  const directory = join(options.directory, 'b');
  await mkdir(directory);
  await using places = await startPlaces(directory);
  const bin = await directoryOfEtcd();
  await using cluster = await startLocalCluster({
    directory: join(directory, 'c'),
    members: 1,
    quotaBytes,
    etcdDirectory: bin,
  });
  const recipient = await identityToRecipient(await generateIdentity());
  const { clientUrl } = cluster.member('n1');
  say(`backup: filling to ${megabytes(databaseBytes)}`);
  const etcd = { url: clientUrl, credentials: {} };
  const filled = await fillEtcd({ etcd, filling: 'realistic', databaseBytes, seed: String(databaseBytes), signal });
  const measured: Measured[] = [];
  for (const place of places.all)
    for (const seal of seals)
      measured.push(await compare({ ...options, directory, cluster, bin, recipient, place, seal }));
  return backupTable(filled, measured);
}

type Comparing = Measuring & {
  readonly cluster: LocalCluster;
  /** Directory that contains etcdctl. */
  readonly bin: string;
  readonly recipient: string;
  readonly place: BackupPlace;
  readonly seal: Seal;
};

async function compare(options: Comparing): Promise<Measured> {
  const { cluster, place, seal, rounds, say } = options;
  const { clientUrl } = cluster.member('n1');
  const measured: Measured = { place: place.name, tool: place.upload?.tool, seal, agent: [], runbook: [] };
  using _load = writeSteadily(clientUrl);
  for (let round = 1; round <= rounds; round += 1) {
    say(`backup: ${place.name}, ${seal}, round ${round} of ${rounds}`);
    measured.agent.push(await besideTheMember(options, byAgent));
    measured.runbook.push(await besideTheMember(options, byRunbook));
  }
  return measured;
}

async function besideTheMember<Run>(options: Comparing, work: (options: Comparing) => Promise<Run>) {
  const { cluster, place, signal } = options;
  signal.throwIfAborted();
  const { clientUrl } = cluster.member('n1');
  const before = await diskTimes(clientUrl);
  const servedBefore = await place.serverSeconds?.();
  const run = await work(options);
  const after = await diskTimes(clientUrl);
  // Wait for the server's per-connection process, which exits shortly after its last response.
  await sleep(500);
  const served = await place.serverSeconds?.();
  await place.empty();
  return { ...run, disk: { before, after }, serverSeconds: (served ?? NaN) - (servedBefore ?? NaN) };
}

/** Reads the member's disk latency for database commits and WAL syncs. */
async function diskTimes(clientUrl: string): Promise<{ readonly commit: Histogram; readonly sync: Histogram }> {
  const page = await (await fetch(`${clientUrl}/metrics`)).text();
  return {
    commit: readHistogram(page, 'etcd_disk_backend_commit_duration_seconds'),
    sync: readHistogram(page, 'etcd_disk_wal_fsync_duration_seconds'),
  };
}

async function byAgent({ cluster, place, seal, recipient, signal }: Comparing) {
  const pid = cluster.member('n1').agent.pid ?? 0;
  await resetPeak(pid);
  const usedBefore = (await processorSeconds(pid)) ?? NaN;
  const begunMs = performance.now();
  const wish = seal === 'plain' ? { compress: 'none', encryptTo: [] } : { compress: 'zstd', encryptTo: [recipient] };
  const { verifyMs = NaN } = await askForBackup(cluster, { definition: place.definition, wish, signal });
  return {
    seconds: (performance.now() - begunMs) / 1000,
    readingBackSeconds: verifyMs / 1000,
    processorSeconds: ((await processorSeconds(pid)) ?? NaN) - usedBefore,
    memoryBytes: (await peakBytes(pid)) ?? NaN,
  };
}

/** Sends the same request as the plugin, but shows no progress. */
async function askForBackup(
  cluster: LocalCluster,
  asked: { readonly definition: OpenableStore; readonly wish: object; readonly signal: AbortSignal },
) {
  const { definition, wish, signal } = asked;
  const reach = await reachByAccessFile(cluster.accessFile, signal);
  using session = await openSession(reach, nodeNamed(reach, 'n1'), signal);
  const json = { store: { definition }, ...wish, clusterName: 'bench' };
  const { bytes } = await session.stream(backupPath.take, signal, { method: 'POST', json });
  for await (const event of jsonLines(bytes, backupEvent, { what: 'the account of a backup', node: 'n1' })) {
    if (event.event === 'done') return event;
    if (event.event === 'failed') throw failureFrom(event.failure, 'n1');
  }
  throw new Error('the backup broke off');
}

/** Runs the steps in sequence, like a typical runbook, except that zstd is piped into age to use two CPUs. */
async function byRunbook({ cluster, bin, directory, place, seal, recipient }: Comparing) {
  const { upload } = place;
  const plain = join(directory, 'snapshot.db');
  const sealed = `${plain}.zst.age`;
  const usedBefore = await childrenSeconds();
  const env = { ...process.env, ETCDCTL_API: '3', ...upload?.env };
  const etcdctl = [join(bin, 'etcdctl'), '--endpoints', cluster.member('n1').clientUrl];
  const saved = await runTimed([...etcdctl, 'snapshot', 'save', plain], { env });
  let { seconds } = saved;
  if (seal !== 'plain') {
    const pipe = 'zstd -q -c "$1" | age -r "$2" -o "$3"';
    seconds += (await runTimed(['sh', '-c', pipe, 'seal', plain, recipient, sealed], { env })).seconds;
  }
  if (upload !== undefined)
    seconds += (await runTimed(upload.argv(seal === 'plain' ? plain : sealed), { env })).seconds;
  await rm(plain);
  await rm(sealed, { force: true });
  return { seconds, etcdctlSeconds: saved.seconds, processorSeconds: (await childrenSeconds()) - usedBefore };
}
