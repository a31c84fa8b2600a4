import { readdir, rm, rmdir, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { readSummary, type SnapshotSummary } from '../../core/database/summary.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import { isOperationIdOfKind } from '../../core/operation/kinds.ts';
import { openFile } from '../../core/files/source.ts';
import type { OperationOutcome } from '../../core/operation/journal.ts';
import type { RetainedDataReply, NodeState, LiveClusterSummary } from '../../core/operation/messages.ts';
import type { Plan } from '../../core/operation/plan.ts';
import { pathExists, pathSizeBytes } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { outcomeOf, retainedDataPathsOf } from './kept-places.ts';
import type { NodeOperationContext } from './node-operations.ts';

type Kept = RetainedDataReply['kept'][number];

/** Lists the files that operations and fences moved aside or saved on this node, and that still exist. */
export async function listRetainedData(operations: NodeOperationContext): Promise<Kept[]> {
  const byOperations = await keptByOperations(operations);
  const held = await operations.fenceKeeper.movedAside();
  // A manifest that an operation moved aside before the fence is listed under that operation.
  return [...byOperations, ...held.filter(({ path }) => !byOperations.some((each) => each.path === path))];
}

async function keptByOperations({ store, root, node }: NodeOperationContext, ids?: readonly string[]): Promise<Kept[]> {
  const kept: Kept[] = [];
  const isFolderThere = foldersOn(root);
  for await (const operation of store.each(({ id }) => ids?.includes(id) !== false)) {
    const { id, createdAt } = operation.plan;
    const folder = store.folderOf(id);
    for (const { path, what, inPlaceOf } of await retainedDataPathsOf(operation, { node, root, folder })) {
      const isOwn = path.startsWith(folder);
      if (!isOwn && !(await isFolderThere(posix.dirname(path)))) continue;
      const here = isOwn ? path : await root.here(path);
      if (!(await pathExists(here))) continue;
      kept.push({
        operation: id,
        path,
        what,
        sizeBytes: await pathSizeBytes(here),
        since: createdAt,
        ...omitUndefined({ inPlaceOf }),
      });
    }
  }
  return kept;
}

/** Returns a cached check for whether a directory exists, because thousands of operations may have left nothing. */
function foldersOn(root: HostFilesystem): (path: string) => Promise<boolean> {
  const asked = new Map<string, Promise<boolean>>();
  const inspect = async (path: string): Promise<boolean> =>
    path === '/' || ((await isFolderThere(posix.dirname(path))) && (await pathExists(await root.here(path))));
  const isFolderThere = (path: string): Promise<boolean> => {
    const answer = asked.get(path) ?? inspect(path);
    asked.set(path, answer);
    return answer;
  };
  return isFolderThere;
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
 * Deletes the old data of these operations, except what may be a last copy.
 * @param served what the cluster serves, if known.
 * @throws {Failure} `operation-open`.
 */
export async function deleteRetainedData(
  operations: NodeOperationContext,
  ids: readonly string[],
  served?: LiveClusterSummary,
): Promise<{ readonly deleted: Kept[]; readonly needed: Failure[] }> {
  const { store, root, node } = operations;
  const known = (await store.all(({ id }) => ids.includes(id))).filter(({ plan }) => ids.includes(plan.id));
  for (const { closed, plan } of known)
    if (!closed)
      throw refusalFailure({
        reason: 'operation-open',
        what: `operation ${plan.id} is not finished, and may need its old data`,
        node,
        why: plan.title,
        next: advise`$ kubectl etcd operation show ${plan.id}`,
      });
  const outcomes = new Map(known.map((each) => [each.plan.id, outcomeOf(each)]));
  const clusters = new Map(known.map(({ plan }) => [plan.id, clusterBefore(plan, node)]));
  const doomed = (await keptByOperations(operations, ids)).filter(({ operation }) => ids.includes(operation));
  // If a fence has kept the manifest that ran last, only that copy is needed. An operation on a fenced node may list
  // the same file.
  const held = await operations.fenceKeeper.movedAside();
  const isHeldElsewhere = ({ path, inPlaceOf }: Kept) =>
    held.some((other) => other.inPlaceOf === inPlaceOf) && !held.some((other) => other.path === path);
  const deleted: Kept[] = [];
  const needed: Failure[] = [];
  for (const each of doomed) {
    const why = whyNeeded(each.operation, outcomes.get(each.operation));
    const own = store.folderOf(each.operation);
    const here = each.path.startsWith(own) ? each.path : await root.here(each.path);
    const holds = served === undefined ? undefined : await whyNewer(here, clusters.get(each.operation), served);
    if (holds !== undefined) needed.push(stillNeeded(each, { node, why: holds }));
    else if (why !== undefined && !isHeldElsewhere(each) && (await isLast(each, root)))
      needed.push(stillNeeded(each, { node, why: `operation ${each.operation} ${why}` }));
    else deleted.push(each);
  }
  for (const { operation, path } of deleted) {
    const own = store.folderOf(operation);
    await rm(path.startsWith(own) ? path : await root.here(path), { recursive: true, force: true });
    if (!path.startsWith(own)) await removeEmptyFolders(await root.here(posix.dirname(path)), operation);
  }
  return { deleted, needed };
}

/** Why the files that an operation has set aside may be the only copies. */
function whyNeeded(id: string, outcome: OperationOutcome | undefined): string | undefined {
  if (outcome === 'abandoned') return 'was abandoned halfway here';
  if (outcome === 'rolled-back')
    return 'was rolled back, and a rollback leaves etcd stopped on a node that had no data or was fenced';
  return isOperationIdOfKind('certs-renew', id)
    ? 'is a renewal, which leaves a node stopped if its etcd is not safe to start'
    : undefined;
}

/**
 * Checks whether a member's old data may be newer than the cluster's. Other members may have lost their disks, so old
 * data is deleted only if the cluster has at least as much.
 * @returns why it is still needed.
 */
async function whyNewer(
  here: string,
  cluster: string | undefined,
  { revision, members, clusters }: LiveClusterSummary,
): Promise<string | undefined> {
  for (const database of [here, join(here, 'snap/db'), join(here, 'member/snap/db')]) {
    const held = await summaryOf(database);
    if (held === undefined) continue;
    if (revision === 0) return 'no cluster has quorum right now';
    if (held.revision > revision)
      return `it goes up to revision ${held.revision}, the current cluster only to ${revision}`;
    const isRelated = clusters.length === 0 || cluster === undefined || clusters.includes(cluster);
    if (!isRelated && held.members.length > members)
      return `it belongs to a cluster of ${held.members.length} members, but the one that answers has ${members}: a node that lost its disk starts an empty one`;
  }
  return undefined;
}

/** The cluster ID of the data that an operation found on this node. Older plans don't record it. */
function clusterBefore({ phases }: Plan, node: string): string | undefined {
  const assumed = phases.flatMap(({ assumes = [] }) => assumes.filter((each) => each.node === node));
  return assumed.flatMap(({ assumes }) => (assumes.that === 'data' ? [assumes.clusterId] : []))[0];
}

/** Undefined if there is no readable database. */
async function summaryOf(path: string): Promise<SnapshotSummary | undefined> {
  try {
    if (!(await stat(path)).isFile()) return undefined;
    await using source = await openFile(path);
    return await readSummary(source);
  } catch {
    return undefined;
  }
}

async function isLast({ inPlaceOf }: Kept, root: HostFilesystem): Promise<boolean> {
  return inPlaceOf !== undefined && !(await pathExists(await root.here(inPlaceOf)));
}

function stillNeeded(
  { operation, path, inPlaceOf }: Kept,
  { node, why }: { readonly node: string; readonly why: string },
): Failure {
  return refusalFailure({
    reason: 'kept-still-needed',
    what: `${path} is kept, as it may be the only copy${inPlaceOf === undefined ? '' : ` of ${inPlaceOf}`}`,
    node,
    why,
    // Don't suggest putting it back: a member that has left the cluster must not be started.
    next: advise`see why it was kept: $ kubectl etcd operation show ${operation}; check that the cluster has all its members: $ kubectl etcd member list; if you do not need it, on ${node} as root: $ rm -r ${path}`,
  });
}

/** Removes an operation's directory and its parent, if they are empty. */
async function removeEmptyFolders(folder: string, operation: string): Promise<void> {
  // A copied CA key is in a shared directory, which stays.
  if (posix.basename(folder) !== operation) return;
  // `new` is empty once the new certificates have been moved into place.
  await rmdir(join(folder, 'new')).catch(() => undefined);
  for (const each of [folder, join(folder, '..')]) {
    const names = await readdir(each).catch(() => ['?']);
    if (names.length > 0) return;
    await rm(each, { recursive: true, force: true });
  }
}
