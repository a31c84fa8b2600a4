/** Compares reading a snapshot file with etcdutl and sha256sum. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { inTurns, roundsText } from './bench.ts';
import { comparisonTable, each, gigabytes, highest } from './figures.ts';
import type { LocalBench } from './local-bench.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

/** etcd must be filled. */
export async function measureSnapshotRead(bench: LocalBench): Promise<Table> {
  const { directory, etcdDirectory, plugin } = bench;
  const file = join(directory, 'read.db');
  await plugin(['snapshot', 'save', file]);
  const runs = await inTurns(bench, {
    status: () => plugin(['snapshot', 'status', file]),
    etcdutl: () => runTimed([join(etcdDirectory, 'etcdutl'), 'snapshot', 'status', file]),
    verify: () => plugin(['snapshot', 'verify', file]),
    sha256: () => runTimed(['openssl', 'sha256', file]),
  });
  await rm(file);
  const took = (name: keyof typeof runs) => each(runs[name], 'seconds');
  const ours = each([runs.status, runs.verify].flat(), 'peakBytes');
  return comparisonTable(
    `Read a snapshot of ${gigabytes(bench.databaseBytes)} (in the page cache, ${roundsText(bench)})`,
    [
      { work: '`snapshot status`, against `etcdutl snapshot status`', ours: took('status'), theirs: took('etcdutl') },
      { work: '`snapshot verify`, against `openssl sha256`', ours: took('verify'), theirs: took('sha256') },
    ],
    [`The plugin's memory: ${highest(ours)}.`],
  );
}
