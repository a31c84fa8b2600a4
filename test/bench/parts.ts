/** The parts of the benchmark. Those that need the same cluster share it, because filling one takes minutes. */
import { measureBackup } from './backup.ts';
import type { Bench } from './bench.ts';
import { measureChoice } from './choose.ts';
import { measureDay } from './day.ts';
import { measureDeleteFlood } from './delete-flood.ts';
import { measureEndpointSave } from './endpoint-save.ts';
import { measureEveryday } from './everyday.ts';
import { fillEtcd } from './fill.ts';
import { whileFilled } from './filled-lab.ts';
import { measureFirstDoctor } from './first-doctor.ts';
import { measureHistory } from './history.ts';
import { measureIdle } from './idle.ts';
import { installAgents, onFreshLab, openLabBench } from './lab-bench.ts';
import { measureLabSave } from './lab-save.ts';
import { measureLargeCluster } from './large-cluster.ts';
import { openLocalBench } from './local-bench.ts';
import { measureRebuild } from './rebuild.ts';
import { measureRecover } from './recover.ts';
import { measureRejoin } from './rejoin.ts';
import { measureRemoteRestore } from './remote-restore.ts';
import { measureRemoteRescue, measureRescue } from './rescue.ts';
import { measureRestore } from './restore.ts';
import type { Table } from './results.ts';
import { measureScale } from './scale.ts';
import { measureSnapshotRead } from './snapshot-read.ts';
import { measureUploads } from './uploads.ts';

/** In the order of the page. */
export const parts: readonly string[] =
  'rescue rescue-remote uploads restore remote recover rejoin rebuild backup save endpoint day history scale large read choose del first everyday idle'.split(
    ' ',
  );

/** @param open creates an empty working directory, which is deleted on disposal. */
export async function measureParts(
  wanted: readonly string[],
  open: () => Promise<Bench & AsyncDisposable>,
  keep: (part: string, table: Table) => Promise<void>,
): Promise<void> {
  const wants = (...names: string[]) => names.some((name) => wanted.includes(name));
  const measure = async <Given extends Bench>(part: string, work: (bench: Given) => Promise<Table>, bench: Given) => {
    if (!wants(part)) return;
    bench.signal.throwIfAborted();
    bench.say(`measuring ${part}`);
    await keep(part, await work(bench));
  };

  if (wants('rescue', 'recover', 'rescue-remote', 'uploads', 'first')) {
    await using bench = await open();
    await measure('rescue', measureRescue, bench);
    await measure('recover', measureRecover, bench);
    await measure('rescue-remote', measureRemoteRescue, bench);
    await measure('uploads', measureUploads, bench);
    await measure('first', () => onFreshLab(bench, measureFirstDoctor), bench);
  }
  if (wants('idle', 'everyday', 'save', 'rejoin', 'restore', 'remote', 'rebuild')) {
    await using bench = await open();
    await using onLab = await openLabBench(bench);
    await installAgents(onLab);
    // Idle comes first, while the agents are fresh. Rebuild comes last, because it wipes the nodes.
    await measure('idle', measureIdle, onLab);
    await measure('everyday', measureEveryday, onLab);
    if (wants('save', 'rejoin', 'restore', 'remote')) {
      await whileFilled(onLab, async () => {
        await measure('save', measureLabSave, onLab);
        await measure('restore', measureRestore, onLab);
        await measure('remote', measureRemoteRestore, onLab);
        await measure('rejoin', measureRejoin, onLab);
      });
    }
    await measure('rebuild', measureRebuild, onLab);
  }
  if (wants('backup', 'read')) {
    await using bench = await open();
    await using local = await openLocalBench(bench);
    await fillEtcd({
      ...bench,
      etcd: { url: local.cluster.member('n1').clientUrl, credentials: {} },
      filling: 'realistic',
    });
    await measure('backup', measureBackup, local);
    await measure('read', measureSnapshotRead, local);
  }
  if (wants('endpoint')) {
    await using bench = await open();
    await measure('endpoint', measureEndpointSave, bench);
  }
  if (wants('choose')) {
    await using bench = await open();
    await using local = await openLocalBench(bench);
    await measure('choose', measureChoice, local);
  }
  if (wants('history')) {
    await using bench = await open();
    await using local = await openLocalBench(bench);
    await measure('history', measureHistory, local);
  }
  if (wants('large')) {
    await using bench = await open();
    await measure('large', measureLargeCluster, bench);
  }
  if (wants('day')) {
    await using bench = await open();
    await using local = await openLocalBench(bench);
    await measure('day', measureDay, local);
  }
  await using bench = await open();
  await measure('del', measureDeleteFlood, bench);
  await measure('scale', measureScale, bench);
}
