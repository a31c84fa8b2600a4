/** The parts of the benchmark. Those that need the same cluster share it, because filling one takes minutes. */
import { nodeWithDataMount, removeDataMount } from '../lab/operating-system.ts';
import { measureBackup } from './backup.ts';
import type { Bench } from './bench.ts';
import { measureEveryday } from './everyday.ts';
import { fillEtcd } from './fill.ts';
import { measureIdle } from './idle.ts';
import { installAgents, onFreshLab, typed } from './lab-bench.ts';
import { measureLargeCluster } from './large-cluster.ts';
import { measureLists } from './lists.ts';
import { openLocalBench } from './local-bench.ts';
import { measureMany } from './many.ts';
import { measureRecover } from './recover.ts';
import { measureRescue } from './rescue.ts';
import { measureRestore } from './restore.ts';
import type { Table } from './results.ts';
import { measureScale } from './scale.ts';
import { measureSnapshotRead } from './snapshot-read.ts';

/** In the order of the page. */
export const parts: readonly string[] = 'restore rescue recover backup read many lists everyday idle large scale'.split(
  ' ',
);

/**
 * @param builds each opens an empty working directory for one build of the product, and deletes it on disposal. A part
 * is measured on all builds before the next cluster is set up, so that the machine's speed is about the same for them.
 */
export async function measureParts(
  wanted: readonly string[],
  builds: readonly (() => Promise<Bench & AsyncDisposable>)[],
  keep: (part: string, table: Table, bench: Bench) => Promise<void>,
): Promise<void> {
  const wants = (...names: string[]) => names.some((name) => wanted.includes(name));
  const measure = async <Given extends Bench>(part: string, work: (bench: Given) => Promise<Table>, bench: Given) => {
    if (!wants(part)) return;
    bench.signal.throwIfAborted();
    bench.say(`measuring ${part}`);
    await keep(part, await work(bench), bench);
  };
  const onEachBuild = async (names: readonly string[], work: (bench: Bench) => Promise<void>) => {
    for (const open of wants(...names) ? builds : []) {
      await using bench = await open();
      await work(bench);
    }
  };
  const alone = (part: string, work: (bench: Bench) => Promise<Table>) =>
    onEachBuild([part], (bench) => measure(part, work, bench));

  await onEachBuild(['idle', 'everyday', 'restore'], (bench) =>
    onFreshLab(bench, async (onLab) => {
      // The restore script renames the data folder. Unmount it now, so that all rounds of both ways find the same nodes.
      if (wants('restore')) await typed(onLab.lab, nodeWithDataMount, removeDataMount);
      await installAgents(onLab);
      // Idle comes first, while the agents are fresh. Restore comes last, because it fills etcd.
      await measure('idle', measureIdle, onLab);
      await measure('everyday', measureEveryday, onLab);
      await measure('restore', measureRestore, onLab);
    }),
  );
  await onEachBuild(['rescue', 'recover'], async (bench) => {
    await measure('rescue', measureRescue, bench);
    await measure('recover', measureRecover, bench);
  });
  await onEachBuild(['backup', 'read'], async (bench) => {
    await using local = await openLocalBench(bench);
    await fillEtcd({
      ...bench,
      etcd: { url: local.cluster.member('n1').clientUrl, credentials: {} },
      filling: 'realistic',
    });
    await measure('backup', measureBackup, local);
    await measure('read', measureSnapshotRead, local);
  });
  await alone('many', measureMany);
  await alone('lists', measureLists);
  await alone('large', measureLargeCluster);
  await alone('scale', measureScale);
}
