/** Finds out why etcd can't use its disks, without writing to them. */
import { access, constants, open } from 'node:fs/promises';
import { posix } from 'node:path';
import { getFreeDiskSpace } from '../../core/files/room.ts';
import type { NodeDetails } from '../../core/protocol/inspection.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { type DiskCause, diskCauseOf } from '../../core/system-errors.ts';
import type { HostFilesystem } from '../host/fs/root.ts';

/** etcd creates a few files at every start, and removes them again if it fails. */
const fewestInodes = 4;

export async function findDiskFault(
  { dataDir, walDir }: Pick<EtcdSetup, 'dataDir' | 'walDir'>,
  root: HostFilesystem,
): Promise<NodeDetails['diskFault']> {
  const checks = [
    [dataDir, checkFolder],
    [walDir ?? posix.join(dataDir, 'member/wal'), checkFolder],
    [posix.join(dataDir, 'member/snap/db'), checkFile],
  ] as const;
  for (const [path, check] of checks) {
    const cause = await root.here(path).then(check).catch(diskCauseOf);
    // The agent's permissions say nothing about etcd's.
    if (cause === undefined || cause === 'denied') continue;
    // Only the immutable flag is a matter of one file.
    return { path: cause === 'not-permitted' || path === walDir ? path : dataDir, cause };
  }
  return undefined;
}

async function checkFolder(folder: string): Promise<DiskCause | undefined> {
  await access(folder, constants.W_OK);
  const { freeBytes, freeInodes = Infinity } = await getFreeDiskSpace(folder);
  // XFS makes inodes out of free space, so it runs out of both.
  return freeInodes < fewestInodes && freeBytes > 1024 ** 2 ? 'no-inodes' : undefined;
}

async function checkFile(path: string): Promise<DiskCause | undefined> {
  await access(path, constants.W_OK);
  await using file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
  await file.read();
  return undefined;
}
