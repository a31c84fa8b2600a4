import { rm, open, rename, rmdir } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { advise, Failure, catchFailure, messageOf, refusalFailure, systemErrorCode } from '../../../core/failure.ts';
import { yamlLimitBytes } from '../../../core/files/bounded-yaml.ts';
import type { DataDirectories, StepOfKind } from '../../../core/operation/plan.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import { createEtcdFlagEditor, dryRunFlagEdit } from '../../control/etcd-configuration.ts';
import { findWorkloadStopBlockers } from '../../control/stop-obstacles.ts';
import { makeFolderWithParentOwner } from '../../data-dir/copy-ownership.ts';
import { resetDataGuard } from '../../data-guard/block-start.ts';
import { pathExists, renameDurably, makeFolders } from '../../host/fs/durable.ts';
import { findFullDisks } from '../../host/fs/full-disks.ts';
import {
  anyExists,
  removeFolderIfEmpty,
  makeFolder,
  moveDirectoryEntries,
  moveDurably,
  listDirectory,
  assertDatabaseNotLocked,
  dataAlreadyRolledBackRefusal,
  walFiles,
} from './move-data.ts';
import { operationDataPaths, type StepContext, type StepDriver } from './step.ts';

/**
 * The commit point: moves the old member data aside and the new data into place. `member` takes one rename. A separate
 * WAL directory may be a mount point, so it is moved first, file by file. Progress is read from the disk: the exchange
 * has begun once the `kept` directory exists, even if there was nothing to keep. An exchange that was rolled back never
 * starts again.
 */
export const swapDataDirStep: StepDriver<'exchange'> = {
  apply: async ({ places }, context) => {
    const at = await resolved(places, context);
    await assertDatabaseNotLocked(places, at.member, context);
    await resetDataGuard(places.dataDir, context);
    if (await anyExists([at.undone, ...(at.wal === undefined ? [] : [at.wal.leaving, at.wal.undone])]))
      throw dataAlreadyRolledBackRefusal(places, context.node);
    const built = join(at.built, 'member');
    // Check for both the new database and the new WAL before moving anything: a new database with an old WAL is worse
    // than all old or all new data.
    if (at.wal !== undefined && !(await anyExists([at.wal.built, at.wal.kept]))) throw lost(places, context.node);
    if (!(await anyExists([built, at.kept]))) throw lost(places, context.node);
    if (at.wal !== undefined) await exchangeFiles(at.wal);
    if (await pathExists(built)) {
      await makeFolder(at.kept);
      if (await pathExists(at.member)) await moveDurably(at.member, join(at.kept, 'member'));
      await moveDurably(built, at.member);
    } else if (!(await pathExists(at.member))) throw lost(places, context.node);
    await rm(at.built, { recursive: true, force: true });
  },

  undo: async ({ places }, context) => {
    const at = await resolved(places, context);
    // If nothing was moved yet, the old data may legitimately be in use: someone may have put etcd's manifest back.
    if (await anyExists([at.kept, ...(at.wal === undefined ? [] : [at.wal.kept])]))
      await assertDatabaseNotLocked(places, at.member, context);
    await resetDataGuard(places.dataDir, context);
    const undone = join(at.undone, 'member');
    const exchanged = (await pathExists(at.kept)) && !(await pathExists(join(at.built, 'member')));
    if (exchanged && (await pathExists(at.member)) && !(await pathExists(undone))) await moveDurably(at.member, undone);
    const kept = join(at.kept, 'member');
    if (await pathExists(kept)) await moveDurably(kept, at.member);
    await removeFolderIfEmpty(at.kept);
    if (at.wal !== undefined) await bringBackFiles(at.wal);
  },
};

interface WalPlaces {
  readonly wal: string;
  readonly built: string;
  readonly entering: string;
  readonly kept: string;
  readonly leaving: string;
  readonly undone: string;
}

/** The paths as the agent sees them. */
async function resolved(places: DataDirectories, { root }: StepContext) {
  const beside = operationDataPaths(places);
  const here = (path: string) => root.here(path);
  const { walDir } = places;
  const { builtWal, keptWal, undoneWal } = beside;
  const wal: WalPlaces | undefined =
    walDir === undefined || builtWal === undefined || keptWal === undefined || undoneWal === undefined
      ? undefined
      : {
          wal: await here(walDir),
          built: await here(builtWal),
          entering: await here(`${builtWal}.entering`),
          kept: await here(keptWal),
          leaving: await here(`${undoneWal}.leaving`),
          undone: await here(undoneWal),
        };
  return {
    member: await here(posix.join(places.dataDir, 'member')),
    built: await here(beside.built),
    kept: await here(beside.kept),
    undone: await here(beside.undone),
    wal,
  };
}

/**
 * Swaps the WAL files. Safe to repeat: the directory holds old files until `built` is renamed to `entering`, and new
 * ones afterwards.
 */
async function exchangeFiles({ wal, built, entering, kept }: WalPlaces): Promise<void> {
  if (await pathExists(built)) {
    await makeFolder(kept);
    await moveDirectoryEntries(await walFiles(wal), wal, kept);
    await renameDurably(built, entering);
  }
  await moveDirectoryEntries(await listDirectory(entering), entering, wal);
  await removeFolderIfEmpty(entering);
}

/**
 * The reverse of `exchangeFiles`: until `leaving` is renamed to `undone`, the files in the directory are new;
 * afterwards they are old.
 */
async function bringBackFiles({ wal, built, entering, kept, leaving, undone }: WalPlaces): Promise<void> {
  const begun = (await pathExists(kept)) && !(await pathExists(built));
  if (begun && !(await pathExists(undone))) {
    if (await pathExists(entering)) await renameDurably(entering, leaving);
    await makeFolder(leaving);
    await moveDirectoryEntries(await walFiles(wal), wal, leaving);
    await renameDurably(leaving, undone);
  }
  await moveDirectoryEntries(await listDirectory(kept), kept, wal);
  await removeFolderIfEmpty(kept);
}

function lost({ dataDir, besideData }: DataDirectories, node: string): Failure {
  return new Failure({
    reason: 'data-lost',
    what: `${dataDir} has no member folder, and no new data was built for it`,
    node,
    why: `someone has removed the data from ${besideData}`,
    next: advise`put the old data back: $ kubectl etcd operation rollback`,
  });
}

/**
 * Rehearses everything that will happen while etcd is stopped: each rename (to detect mounts and subvolumes), the
 * manifest edit, stopping and starting, and the use of disk space.
 */
export const dryRunDataSwapStep: StepDriver<'rehearse'> = {
  apply: async (step, context) => {
    const { places, workloads } = step;
    const [reason] = [
      ...(await findWorkloadStopBlockers(workloads, context)),
      ...(await findFullDisks(places, context)),
    ];
    if (reason !== undefined) throw reason;
    // Create these first. Otherwise the rehearsal would create them owned by root, and a non-root etcd couldn't write
    // there.
    for (const directory of [places.dataDir, places.walDir])
      if (directory !== undefined) await makeFolderWithParentOwner(directory, context.root);
    for (const [from, to] of plannedMoves(step)) await tryRename(from, to, context);
    if (step.etcdFlags === undefined) return;
    for (const each of step.workloads) await dryRunFlagEdit(each, step.etcdFlags, context.root);
    if (step.etcdFlags['force-new-cluster'] === null)
      for (const each of workloads) await assertForceFlagRemovable(each, context);
  },

  undo: async (step, context) => {
    for (const [from, to] of plannedMoves(step)) {
      const { here, there } = await tryMove(from, to, context);
      for (const path of [here, there]) await rm(path, { force: true });
      // Remove the directories if they are empty.
      for (const folder of [to, posix.dirname(to)]) await rmdir(await context.root.here(folder)).catch(() => undefined);
    }
  },
};

/**
 * Refuses if etcd gets --force-new-cluster from somewhere other than the file that we edit, such as its unit's command
 * line or a second environment file. The edit would succeed, and leave the flag in effect. A static pod has only one
 * source of options.
 */
async function assertForceFlagRemovable(workload: Workload, { findEtcd, root, node }: StepContext): Promise<void> {
  if (workload.component !== 'etcd' || workload.by === 'static-pod') return;
  // A node that is being added has no etcd yet.
  const etcd = await catchFailure(findEtcd());
  if (etcd instanceof Failure || etcd.initial?.forcesNewCluster !== true) return;
  const editor = createEtcdFlagEditor(workload);
  if (editor !== undefined) {
    const text = await root.readYaml(editor.file ?? etcd.source, yamlLimitBytes);
    if (editor.withFlags(text, { 'force-new-cluster': null }) !== editor.withFlags(text, {})) return;
  }
  throw refusalFailure({
    reason: 'setting-not-editable',
    node,
    what: 'etcd still has --force-new-cluster, which would expel the other members, and must be removed by hand',
    why: 'it is set in a place that kubectl etcd does not edit',
    next: advise`nothing was stopped; on ${node}, remove that flag or ETCD_FORCE_NEW_CLUSTER from ${etcd.source} and the files that it reads`,
  });
}

/** The source and destination directory of each move. */
function plannedMoves({ places, workloads }: StepOfKind<'rehearse'>): [from: string, to: string][] {
  const { dataDir, walDir, besideData, besideWal } = places;
  return [
    [dataDir, besideData],
    ...(walDir === undefined || besideWal === undefined ? [] : [[walDir, besideWal] satisfies [string, string]]),
    ...workloads.flatMap((each): [string, string][] => {
      const moved = [each.by === 'static-pod' ? each : [], each.by === 'process' ? [] : (each.configuration ?? [])];
      return moved.flat().map(({ file, aside }) => [posix.dirname(file), posix.dirname(aside)]);
    }),
  ];
}

/**
 * Tests a rename with a probe file. The file is harmless: the kubelet ignores dotfiles, and etcd ignores unknown files.
 */
async function tryMove(from: string, to: string, { root, operation }: StepContext) {
  const name = `.kubectl-etcd-${operation}.probe`;
  return { here: join(await root.here(from), name), there: join(await root.here(to), name) };
}

async function tryRename(from: string, to: string, context: StepContext): Promise<void> {
  const { root, node } = context;
  const { here, there } = await tryMove(from, to, context);
  try {
    await makeFolders(await root.here(from));
    await makeFolders(await root.here(to));
    await (await open(here, 'w', 0o600)).close();
    await rename(here, there);
  } catch (thrown) {
    const apart = systemErrorCode(thrown) === 'EXDEV';
    throw new Failure({
      reason: 'cannot-move',
      what: `cannot move the data in ${from} to ${to}`,
      node,
      why: apart ? 'they are on different file systems, mounts or subvolumes' : messageOf(thrown),
      next: advise`nothing was stopped; on the node, check that both paths are on the same mount: $ findmnt -T ${from}; $ findmnt -T ${to}`,
      cause: thrown,
    });
  } finally {
    await rm(here, { force: true });
    await rm(there, { force: true });
  }
}
