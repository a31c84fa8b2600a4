/** Decides whether this machine may hold the data that a fence is about. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { catchFailure, Failure, fallbackOn } from '../../core/base/errors/failure.ts';
import { foundEmptyFileName } from '../../core/base/protocol/new-machine.ts';
import type { FenceRecord } from '../../core/cluster/access/register.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import { hasMemberFolder } from '../host/fs/paths.ts';
import { findEtcdIncludingStopped } from '../inspect/inspect-for-operation.ts';
import { readManifests, withStoppedManifests } from '../runtime/manifest-directory.ts';
import { isEmptyMachine } from '../setups/bare-machine.ts';
import type { NodeOperationContext } from './node-operations.ts';
import { listHeldPods } from './workloads-set-aside.ts';

/** @param stopped the workloads that the fence has stopped. */
export async function isFreeOfOldData(
  operations: NodeOperationContext,
  stopped: readonly Workload[],
): Promise<boolean> {
  const { root, node, store } = operations;
  const { etcd, fences, configuration } = operations.dependencies;
  // An open operation may have moved everything aside for a moment.
  if ((await store.open()) !== undefined) return false;
  const wasEmpty = await wasEmptyAfter(fences.ownFences(), configuration.stateDirectory);
  if (!wasEmpty && !(await isEmptyMachine({ root, etcd }))) return false;
  // A manifest that was moved aside may name a data directory that we wouldn't think of.
  const workloads = [...stopped, ...(await listHeldPods(operations))];
  const manifests = await withStoppedManifests(await readManifests(root), workloads, root);
  const stoppedEtcd = await catchFailure(findEtcdIncludingStopped(manifests, { root, node, find: () => etcd.find() }));
  if (stoppedEtcd instanceof Failure) return stoppedEtcd.reason === 'etcd-not-found';
  return !(await hasMemberFolder(await root.localPath(stoppedEtcd.etcd.dataDir)));
}

/** Whether a restore has found this machine empty since these fences were set. */
async function wasEmptyAfter(fences: readonly FenceRecord[], stateDirectory: string): Promise<boolean> {
  const foundAt = await readFile(join(stateDirectory, foundEmptyFileName), 'utf8').catch(fallbackOn(['ENOENT'], ''));
  return fences.every(({ at }) => Date.parse(at) < Date.parse(foundAt));
}
