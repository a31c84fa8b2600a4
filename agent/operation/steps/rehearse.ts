import { open, rename, rm, rmdir } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { advise, Failure, catchFailure, messageOf, refusalFailure, systemErrorCode } from '../../../core/failure.ts';
import { yamlLimitBytes } from '../../../core/files/bounded-yaml.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import { createEtcdFlagEditor, dryRunFlagEdit } from '../../control/etcd-configuration.ts';
import { findWorkloadStopBlockers } from '../../control/stop-obstacles.ts';
import { makeFolderWithParentOwner } from '../../data-dir/copy-ownership.ts';
import { makeFolders } from '../../host/fs/durable.ts';
import { findFullDisks } from '../../host/fs/full-disks.ts';
import type { StepContext, StepDriver } from './step.ts';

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
