import { readdir, rm, rmdir, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { type SnapshotSummary, readFileSummary } from '../../core/data/database/summary.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, refusalFailure, type Failure } from '../../core/base/errors/failure.ts';
import { isOperationIdOfKind } from '../../core/cluster/operation/kinds.ts';
import type { OperationOutcome } from '../../core/cluster/operation/journal.ts';
import type { RetainedDataReply, NodeState, LiveClusterSummary } from '../../core/cluster/operation/messages.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { pathExists, pathSizeBytes } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { outcomeOf, retainedDataPathsOf } from './retained-paths.ts';
import type { NodeOperationContext } from './node-operations.ts';

type RetainedItem = RetainedDataReply['kept'][number];

/** Lists the files that operations and fences moved aside or saved on this node, and that still exist. */
export async function listRetainedData(operations: NodeOperationContext): Promise<RetainedItem[]> {
  const operationItems = await retainedByOperations(operations);
  const fenceItems = await operations.fenceEnforcer.movedAside();
  // A manifest that an operation moved aside before the fence is listed under that operation.
  return [...operationItems, ...fenceItems.filter(({ path }) => !operationItems.some((item) => item.path === path))];
}

async function retainedByOperations(
  { store, root, node }: NodeOperationContext,
  ids?: readonly string[],
): Promise<RetainedItem[]> {
  const items: RetainedItem[] = [];
  const folderExists = createFolderCheck(root);
  for await (const operation of store.iterate(({ id }) => ids?.includes(id) !== false)) {
    const { id, createdAt } = operation.plan;
    const folder = store.folderOf(id);
    for (const { path, what, inPlaceOf } of await retainedDataPathsOf(operation, { node, root, folder })) {
      const isInOperationFolder = path.startsWith(folder);
      if (!isInOperationFolder && !(await folderExists(posix.dirname(path)))) continue;
      const localPath = isInOperationFolder ? path : await root.localPath(path);
      if (!(await pathExists(localPath))) continue;
      items.push({
        operation: id,
        path,
        what,
        sizeBytes: await pathSizeBytes(localPath),
        since: createdAt,
        ...omitUndefined({ inPlaceOf }),
      });
    }
  }
  return items;
}

/**
 * Returns a function that checks whether a directory exists. Results are cached, because we may check the paths of
 * thousands of operations that left no files.
 */
function createFolderCheck(root: HostFilesystem): (path: string) => Promise<boolean> {
  const cache = new Map<string, Promise<boolean>>();
  const checkUncached = async (path: string): Promise<boolean> =>
    path === '/' || ((await folderExists(posix.dirname(path))) && (await pathExists(await root.localPath(path))));
  const folderExists = (path: string): Promise<boolean> => {
    const result = cache.get(path) ?? checkUncached(path);
    cache.set(path, result);
    return result;
  };
  return folderExists;
}

/**
 * The snapshots that operations took before starting. Includes only those that still exist and whose cluster is known.
 */
export async function listSafetySnapshots({
  store,
}: Pick<NodeOperationContext, 'store'>): Promise<NonNullable<NodeState['snapshots']>> {
  return (await store.snapshots()).flatMap(({ path, takenAt, revision, clusterId }) =>
    clusterId === undefined ? [] : [{ path, takenAt, revision, clusterId }],
  );
}

/**
 * Deletes the files that these operations kept, except any that may be the only remaining copy.
 * @throws {Failure} `operation-open`.
 */
export async function deleteRetainedData(
  operations: NodeOperationContext,
  ids: readonly string[],
  liveCluster?: LiveClusterSummary,
): Promise<{ readonly deleted: RetainedItem[]; readonly needed: Failure[] }> {
  const { store, root, node } = operations;
  const storedOperations = (await store.all(({ id }) => ids.includes(id))).filter(({ plan }) => ids.includes(plan.id));
  for (const { closed, plan } of storedOperations) {
    if (!closed) {
      throw refusalFailure({
        reason: 'operation-open',
        what: `operation ${plan.id} is not finished, and may need its old data`,
        node,
        why: plan.title,
        next: advise`$ kubectl etcd operation show ${plan.id}`,
      });
    }
  }
  const outcomes = new Map(storedOperations.map((operation) => [operation.plan.id, outcomeOf(operation)]));
  const oldClusterIds = new Map(storedOperations.map(({ plan }) => [plan.id, clusterIdBeforeOperation(plan, node)]));
  const candidates = (await retainedByOperations(operations, ids)).filter(({ operation }) => ids.includes(operation));
  // If a fence has kept the most recently used manifest, an operation's copy of that manifest can be deleted. Compare
  // the paths too, because an operation on a fenced node may list the fence's own file.
  const fenceItems = await operations.fenceEnforcer.movedAside();
  const hasFenceCopy = ({ path, inPlaceOf }: RetainedItem) =>
    fenceItems.some((other) => other.inPlaceOf === inPlaceOf) && !fenceItems.some((other) => other.path === path);
  const deleted: RetainedItem[] = [];
  const stillNeededFailures: Failure[] = [];
  for (const candidate of candidates) {
    const onlyCopyReason = whyNeeded(candidate.operation, outcomes.get(candidate.operation));
    const operationFolder = store.folderOf(candidate.operation);
    const localPath = candidate.path.startsWith(operationFolder)
      ? candidate.path
      : await root.localPath(candidate.path);
    const newerReason =
      liveCluster === undefined
        ? undefined
        : await whyNewer(localPath, oldClusterIds.get(candidate.operation), liveCluster);
    if (newerReason !== undefined) stillNeededFailures.push(stillNeededFailure(candidate, { node, why: newerReason }));
    else if (onlyCopyReason !== undefined && !hasFenceCopy(candidate) && (await isLastCopy(candidate, root))) {
      stillNeededFailures.push(
        stillNeededFailure(candidate, { node, why: `operation ${candidate.operation} ${onlyCopyReason}` }),
      );
    } else deleted.push(candidate);
  }
  for (const { operation, path } of deleted) {
    const operationFolder = store.folderOf(operation);
    await rm(path.startsWith(operationFolder) ? path : await root.localPath(path), { recursive: true, force: true });
    if (!path.startsWith(operationFolder)) {
      await removeEmptyFolders(await root.localPath(posix.dirname(path)), operation);
    }
  }
  return { deleted, needed: stillNeededFailures };
}

/** Why the files that an operation has set aside may be the only copies. */
function whyNeeded(id: string, outcome: OperationOutcome | undefined): string | undefined {
  if (outcome === 'abandoned') return 'was abandoned halfway here';
  if (outcome === 'rolled-back') {
    return 'was rolled back, and a rollback leaves etcd stopped on a node that had no data or was fenced';
  }
  return isOperationIdOfKind('certs-renew', id)
    ? 'is a renewal, which leaves a node stopped if its etcd is not safe to start'
    : undefined;
}

/**
 * Checks whether a member's old data may be newer than the live cluster's. Other members may have lost their disks, so
 * old data is deleted only if the cluster is at least as up to date.
 * @returns why the old data must be kept, or undefined if it may be deleted.
 */
async function whyNewer(
  localPath: string,
  oldClusterId: string | undefined,
  { revision, members: liveMemberCount, clusters }: LiveClusterSummary,
): Promise<string | undefined> {
  for (const databasePath of [localPath, join(localPath, 'snap/db'), join(localPath, 'member/snap/db')]) {
    const summary = await tryReadDatabaseSummary(databasePath);
    if (summary === undefined) continue;
    if (revision === 0) return 'no cluster has quorum right now';
    if (summary.revision > revision) {
      return `it goes up to revision ${summary.revision}, the current cluster only to ${revision}`;
    }
    const isRelated = clusters.length === 0 || oldClusterId === undefined || clusters.includes(oldClusterId);
    if (!isRelated && summary.members.length > liveMemberCount) {
      return `it belongs to a cluster of ${summary.members.length} members, but the one that answers has ${liveMemberCount}: a node that lost its disk starts an empty one`;
    }
  }
  return undefined;
}

/** The cluster ID of the data that an operation found on this node. Older plans don't record it. */
function clusterIdBeforeOperation({ phases }: Plan, node: string): string | undefined {
  const assumptions = phases.flatMap(({ assumes = [] }) => assumes.filter((assume) => assume.node === node));
  return assumptions.flatMap(({ assumes }) => (assumes.that === 'data' ? [assumes.clusterId] : []))[0];
}

/** Undefined if there is no readable database. */
async function tryReadDatabaseSummary(path: string): Promise<SnapshotSummary | undefined> {
  try {
    if (!(await stat(path)).isFile()) return undefined;
    return await readFileSummary(path);
  } catch {
    return undefined;
  }
}

async function isLastCopy({ inPlaceOf }: RetainedItem, root: HostFilesystem): Promise<boolean> {
  return inPlaceOf !== undefined && !(await pathExists(await root.localPath(inPlaceOf)));
}

function stillNeededFailure(
  { operation, path, inPlaceOf }: RetainedItem,
  { node, why }: { readonly node: string; readonly why: string },
): Failure {
  return refusalFailure({
    reason: 'kept-still-needed',
    what: `${path} is kept, as it may be the only copy${inPlaceOf === undefined ? '' : ` of ${inPlaceOf}`}`,
    node,
    why,
    // Don't suggest moving the data back, because a member that has left the cluster must not be started.
    next: advise`see why it was kept: $ kubectl etcd operation show ${operation}; check that the cluster has all its members: $ kubectl etcd member list; if you need the space, move ${path} from ${node} to another disk or machine`,
  });
}

/** Removes an operation's directory and its parent, if they are empty. */
async function removeEmptyFolders(folder: string, operation: string): Promise<void> {
  // Leave other directories alone, such as the shared directory that held a copied CA key.
  if (posix.basename(folder) !== operation) return;
  // `new` is empty once the new certificates have been moved into place.
  await rmdir(join(folder, 'new')).catch(() => undefined);
  for (const path of [folder, join(folder, '..')]) {
    const names = await readdir(path).catch(() => ['?']);
    if (names.length > 0) return;
    await rm(path, { recursive: true, force: true });
  }
}
