/** Compares reading a snapshot file with etcdutl and sha256sum. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { inTurns, rounds, roundsText } from './bench.ts';
import { comparisonTable, each, gigabytes, highest } from './figures.ts';
import { keyPrefix } from './fill.ts';
import type { LocalBench } from './local-bench.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

/** etcd must be filled. */
export async function measureSnapshotRead(bench: LocalBench): Promise<Table> {
  const { directory, etcdDirectory, plugin } = bench;
  const file = join(directory, 'read.db');
  await plugin(['snapshot', 'save', file]);
  const list = ['snapshot', 'objects', file, 'configmaps', '-n', 'shop', '--etcd-prefix', keyPrefix];
  // Leave an index. A file that changed in the last two seconds gets none.
  await sleep(2_000);
  await plugin(list);
  const runs = await inTurns(bench, rounds.seconds, {
    status: () => plugin(['snapshot', 'status', file]),
    etcdutl: () => runTimed([join(etcdDirectory, 'etcdutl'), 'snapshot', 'status', file]),
    verify: () => plugin(['snapshot', 'verify', file]),
    sha256: () => runTimed(['openssl', 'sha256', file]),
    scan: () => plugin([...list, '--no-index']),
    indexed: () => plugin(list),
  });
  await rm(file);
  const took = (name: keyof typeof runs) => each(runs[name], 'seconds');
  const ours = each([runs.status, runs.verify, runs.scan, runs.indexed].flat(), 'peakBytes');
  return comparisonTable(
    `Read a snapshot of ${gigabytes(bench.databaseBytes)} (in the page cache, ${roundsText(bench, rounds.seconds)})`,
    [
      {
        work: '`snapshot status`, against `etcdutl snapshot status`',
        ours: took('status'),
        theirs: took('etcdutl'),
        aim: 2,
      },
      { work: '`snapshot verify`, against `openssl sha256`', ours: took('verify'), theirs: took('sha256'), aim: 1.3 },
      { work: '`snapshot objects` of one namespace, without an index', ours: took('scan'), theirs: [] },
      { work: 'the same with the index that the first reading leaves', ours: took('indexed'), theirs: [] },
    ],
    [`The plugin's memory: ${highest(ours)}.`],
  );
}
