/**
 * Compares the cost of an increment with that of a full backup. Each hour 1% of a large database is written, and a
 * backup is taken every five minutes.
 */
import { existsSync } from 'node:fs';
import { rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { realEtcd, startEtcd, type RunningEtcd } from '../agent/etcd/tools/real-etcd.ts';
import { fixtures } from '../core/snapshot/fixtures/fixtures.ts';
import { keyPrefix } from './fill.ts';
import { kubernetesHistory } from './kubernetes-history.ts';
import { writeLargeSnapshot } from './large-database.ts';
import { processorSeconds } from './peak-memory.ts';
import { megabytes, seconds, type Table } from './results.ts';
import { median, runTimed } from './run-timed.ts';

const anHour = 12;
const writesAtOnce = 100;
/** A long timeout, because etcd reads all keys before it starts serving. */
const readyWithinMs = 1_200_000;

export async function measureIncrements(options: {
  readonly directory: string;
  readonly databaseBytes: number;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}): Promise<Table> {
  const { directory, databaseBytes, say, signal } = options;
  const { folder } = await realEtcd('3.5');
  const dataDirectory = join(directory, 'data');
  const peerUrl = 'http://127.0.0.1:23801';
  if (!existsSync(dataDirectory)) {
    say(`increments: making ${megabytes(databaseBytes)}`);
    const snapshot = join(directory, 'snapshot.db');
    await writeLargeSnapshot(snapshot, databaseBytes, fixtures.etcd35);
    const cluster = ['--name=big', `--initial-cluster=big=${peerUrl}`, `--initial-advertise-peer-urls=${peerUrl}`];
    await runTimed([
      join(folder, 'etcdutl'),
      'snapshot',
      'restore',
      snapshot,
      `--data-dir=${dataDirectory}`,
      ...cluster,
    ]);
    await rm(snapshot);
  }
  say('increments: starting etcd');
  const flags = [`--quota-backend-bytes=${4 * databaseBytes}`, '--log-level=error'];
  const argv = [join(folder, 'etcd')];
  await using etcd = await startEtcd({ argv, folder, dataDirectory, peerUrl, flags, readyWithinMs, name: 'big' });
  const database = join(dataDirectory, 'member/snap/db');
  const save = async (name: string, before?: string) => {
    const out = join(directory, name);
    const etcdBefore = (await processorSeconds(etcd.pid)) ?? NaN;
    const script = join(import.meta.dirname, 'one-backup.ts');
    const words = [etcd.clientUrl, database, out, ...(before === undefined ? [] : [join(directory, before)])];
    const run = await runTimed([process.execPath, '--no-warnings', script, ...words]);
    const { anew, ...own } = JSON.parse(run.stdout) as { readBytes: number; ownSeconds: number; anew: string | null };
    if (anew !== null) throw new Error(`the increment has begun anew: ${anew}`);
    const etcdSeconds = ((await processorSeconds(etcd.pid)) ?? NaN) - etcdBefore;
    return { ...run, ...own, etcdSeconds, storedBytes: (await stat(out)).size };
  };
  say('increments: a full backup');
  const full = await save('full');
  const history = kubernetesHistory({ seed: 'increments', prefix: keyPrefix });
  const increments: (typeof full)[] = [];
  for (let count = 0; count < anHour; count += 1) {
    signal.throwIfAborted();
    await write(etcd, history, databaseBytes / 100 / anHour);
    increments.push(await save(`inc-${count}`, count === 0 ? 'full' : `inc-${count - 1}`));
    say(`increments: ${count + 1} of ${anHour}`);
  }
  const ofAll = (pick: (run: (typeof increments)[number]) => number) => median(increments.map(pick));
  const row = (what: string, of: (pick: (run: typeof full) => number) => number) => [
    what,
    seconds(of((run) => run.seconds)),
    seconds(of((run) => run.ownSeconds)),
    seconds(of((run) => run.etcdSeconds)),
    inMegabytes(of((run) => run.readBytes)),
    inMegabytes(of((run) => run.storedBytes)),
    megabytes(of((run) => run.peakBytes)),
  ];
  const hourBytes = increments.reduce((sum, { storedBytes }) => sum + storedBytes, 0);
  return {
    title: `Increments (${megabytes(databaseBytes)}, 1 % of it written an hour, saved every five minutes; zstd)`,
    columns: ['backup', 'took', 'processor', "etcd's processor", 'read', 'stored', 'memory'],
    rows: [row('full', (pick) => pick(full)), row('increment (median of 12)', ofAll)],
    findings: [
      `the increments of an hour: ${inMegabytes(hourBytes)} stored; a full backup each time: ${megabytes(anHour * full.storedBytes)}`,
    ],
  };
}

function inMegabytes(bytes: number): string {
  return `${(bytes / 1e6).toFixed(bytes < 1e8 ? 1 : 0)} MB`;
}

async function write(etcd: RunningEtcd, history: ReturnType<typeof kubernetesHistory>, bytes: number): Promise<void> {
  for (let writtenBytes = 0; writtenBytes < bytes;) {
    const writes = new Map(
      Array.from({ length: writesAtOnce }, () => Object.values(history.next().value) as [string, Buffer]),
    );
    const success = [...writes].map(([key, value]) => {
      writtenBytes += value.length;
      return { requestPut: { key: Buffer.from(key).toString('base64'), value: value.toString('base64') } };
    });
    const reply = await fetch(`${etcd.clientUrl}/v3/kv/txn`, { method: 'POST', body: JSON.stringify({ success }) });
    if (!reply.ok) throw new Error(await reply.text());
  }
}
