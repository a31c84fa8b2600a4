/**
 * Compares the files that the running etcd has open with those that its next start would use. They differ if someone
 * has moved, deleted or replaced the data without stopping etcd. Files are compared by inode, so symlinks, bind mounts
 * and a container's own paths make no difference.
 */
import { readlinkSync } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { readFileSummary } from '../../core/data/database/summary.ts';
import { findAsync } from '../../core/base/async/find-async.ts';
import type { EtcdProcess, EtcdSetup } from '../../core/base/protocol/messages.ts';
import type { UnlinkedDatabase } from '../../core/cluster/etcd/member-client.ts';
import { isSameFile } from '../host/fs/paths.ts';
import { findLockHolderPid } from '../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { DetectedEtcdConfig } from './driver.ts';

/**
 * The delay before a mismatch is checked again. A brief mismatch is normal, because etcd replaces and reopens its
 * database after a defragmentation or a snapshot from the leader.
 */
const recheckAfterMs = 300;

export interface OpenFile {
  /** The link in /proc, through which even a deleted file can be read. */
  readonly descriptor: string;
  /** The file's path as the etcd process sees it. */
  readonly path: string;
}

export interface DetachedEtcd {
  readonly etcd: EtcdSetup;
  readonly pid: number;
  readonly startedAt: string;
  readonly database: OpenFile;
}

interface Accessor {
  find(): Promise<DetectedEtcdConfig>;
  process(): Promise<EtcdProcess>;
}

/** @returns undefined if etcd's open files are in its data directory, or if the check fails. */
export async function findDetachedEtcd(accessor: Accessor, root: HostFilesystem): Promise<DetachedEtcd | undefined> {
  try {
    const [{ etcd, obstacles = [] }, { pid, startedAt = '' }] = await Promise.all([
      accessor.find(),
      accessor.process(),
    ]);
    // Data inside a container has no path on the host to compare with.
    if (pid === undefined || obstacles.some(({ reason }) => reason === 'data-in-container')) return undefined;
    if ((await findDetachedDatabase(pid, etcd, root)) === undefined) return undefined;
    await sleep(recheckAfterMs);
    const database = await findDetachedDatabase(pid, etcd, root);
    return database && { etcd, pid, startedAt, database };
  } catch {
    return undefined;
  }
}

/**
 * Returns etcd's open database file if it was moved or deleted, so that etcd could no longer reopen it by its path.
 * @param configuredPath the local path at which the database should be.
 */
export async function findUnlinkedDatabase(
  configuredPath: string,
  accessor: Accessor,
  root: HostFilesystem,
): Promise<UnlinkedDatabase | undefined> {
  // Fast path that avoids the container runtime: if the file at the configured path is locked, etcd has it open.
  if ((await findLockHolderPid(configuredPath, root)) !== undefined) return undefined;
  const detachedEtcd = await findDetachedEtcd(accessor, root);
  if (detachedEtcd === undefined) return undefined;
  const { descriptor, path } = detachedEtcd.database;
  // A bind mount stays attached to a directory that is moved on the host, so etcd in a pod can still find its database.
  const hasMountFollowedMove = detachedEtcd.etcd.host === 'static-pod' && path.endsWith('/member/snap/db');
  return hasMountFollowedMove && (await stat(descriptor)).nlink > 0 ? undefined : { pid: detachedEtcd.pid, descriptor };
}

/** Returns etcd's open database file if the database or the WAL is no longer at its configured path. */
async function findDetachedDatabase(pid: number, etcd: EtcdSetup, root: HostFilesystem): Promise<OpenFile | undefined> {
  const walDir = await root.localPath(etcd.walDir ?? posix.join(etcd.dataDir, 'member/wal'));
  const configuredPath = await root.localPath(posix.join(etcd.dataDir, 'member/snap/db'));
  const files = await listOpenFiles(pid, root);
  const database = await findAsync(files, ({ descriptor }) => isSameFile(descriptor, configuredPath));
  if (database === undefined) return await findAsync(files, isDatabase);
  const walFiles = files.filter(({ path }) => path.endsWith('.wal'));
  const isInPlace = ({ descriptor, path }: OpenFile) => isSameFile(descriptor, join(walDir, posix.basename(path)));
  return walFiles.length === 0 || (await findAsync(walFiles, isInPlace)) !== undefined ? undefined : database;
}

async function listOpenFiles(pid: number, root: HostFilesystem): Promise<OpenFile[]> {
  const folder = await root.localPath(`/proc/${pid}/fd`);
  return (await readdir(folder)).flatMap((name) => {
    const descriptor = join(folder, name);
    try {
      // Read synchronously. These links never touch a disk, and etcd has one for each of its hundreds of connections.
      const path = readlinkSync(descriptor).replace(/ \(deleted\)$/, '');
      return path.startsWith('/') ? { descriptor, path } : [];
    } catch {
      // etcd has just closed this descriptor.
      return [];
    }
  });
}

/**
 * Recognizes an etcd database by its content. The path can't be used, because a file that was moved out of a
 * container's mount no longer has a path in the container.
 */
async function isDatabase({ descriptor }: OpenFile): Promise<boolean> {
  try {
    if (!(await stat(descriptor)).isFile()) return false;
    await readFileSummary(descriptor);
    return true;
  } catch {
    return false;
  }
}
