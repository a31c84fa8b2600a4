/** The renames that move a member's data aside and back. Each is atomic and safe to retry. */
import { mkdir, rename, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { advise, Failure, refusalFailure, systemErrorCode } from '../../../core/base/errors/failure.ts';
import type { DataDirectories } from '../../../core/cluster/operation/plan.ts';
import { renameDurably, syncDirectory, syncParents } from '../../../core/base/files/durable.ts';
import { pathExists, hasMemberFolder, listDirectory } from '../../host/fs/paths.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import type { StepContext } from './step.ts';

/** Lists only etcd's own files in a WAL directory, not `lost+found` or our directories. */
export async function walFiles(directory: string): Promise<string[]> {
  return (await listDirectory(directory)).filter((name) => /\.(?:wal|tmp|broken)$/.test(name));
}

export async function moveDirectoryEntries(names: readonly string[], from: string, to: string): Promise<void> {
  if (names.length === 0) return;
  await mkdir(to, { recursive: true, mode: 0o700 });
  for (const name of names) {
    await assertPathUnused(join(to, name));
    await rename(join(from, name), join(to, name));
  }
  await syncDirectory(to);
  await syncDirectory(from);
}

export async function moveDurably(from: string, to: string): Promise<void> {
  await assertPathUnused(to);
  await renameDurably(from, to);
}

/** Throws if the path exists, because a rename would silently overwrite it. */
async function assertPathUnused(path: string): Promise<void> {
  if (!(await pathExists(path))) return;
  throw new Failure({
    reason: 'data-came-back',
    what: `something is already at the destination: ${path}`,
    why: 'someone has put it there in the meantime, for example an etcd started by hand',
    next: advise`on the node: check what is at that path, and move it elsewhere; then resume the operation, or roll it back`,
  });
}

export async function makeFolder(path: string): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o700 });
  await syncParents(path);
}

/** Removes a directory if it is empty, and leaves it if someone else put files there. */
export async function removeFolderIfEmpty(path: string): Promise<void> {
  await rmdir(path).catch((error: unknown) => {
    if (!['ENOENT', 'ENOTEMPTY', 'EEXIST'].includes(systemErrorCode(error) ?? '')) throw error;
  });
}

export async function anyExists(paths: readonly string[]): Promise<boolean> {
  for (const path of paths) if (await pathExists(path)) return true;
  return false;
}

/**
 * Throws if a process has the database open. Asks the kernel who holds bbolt's file lock, since the container runtime
 * may not know the process.
 */
export async function assertDatabaseNotLocked(
  { dataDir }: Pick<DataDirectories, 'dataDir'>,
  memberDirectory: string,
  { root, node }: Pick<StepContext, 'root' | 'node'>,
): Promise<void> {
  const pid = await findLockHolderPid(join(memberDirectory, 'snap/db'), root);
  if (pid === undefined) return;
  throw new Failure({
    reason: 'data-in-use',
    what: `a process is still using the data in ${dataDir}`,
    node,
    why: `process ${pid} has locked its database`,
    next: advise`on the node: $ ps -fp ${pid}; stop that process; if someone has put etcd's manifest back, move it out of the manifest folder, or the kubelet will restart etcd`,
  });
}

export function dataAlreadyRolledBackRefusal({ dataDir }: DataDirectories, node: string): Failure {
  return refusalFailure({
    reason: 'being-rolled-back',
    what: `the old data of ${dataDir} has already been moved back, or is being moved`,
    node,
    next: advise`continue the rollback: $ kubectl etcd operation rollback`,
  });
}

/**
 * Checks that the member's data still exists, because the data disk may have disappeared since the plan was made. Used
 * by steps that start etcd indirectly.
 * @throws {Failure}
 */
export async function assertMemberDataPresent(dataDir: string | undefined, root: HostFilesystem): Promise<void> {
  if (dataDir === undefined || (await hasMemberFolder(await root.localPath(dataDir)))) return;
  throw new Failure({
    reason: 'cluster-changed',
    what: `there is no data in ${dataDir} any more, so etcd must not start`,
    next: advise`roll this operation back; then diagnose again: $ kubectl etcd doctor`,
  });
}
