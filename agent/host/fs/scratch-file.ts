import { randomUUID } from 'node:crypto';
import { open, rm, statfs, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { roomAt, whyNoRoom } from '../../../core/files/room.ts';
import { reservedBytes } from './disk.ts';

/**
 * Opens a temporary file without a name, so that nothing is left however the agent ends.
 * @returns undefined if the folder cannot take `sizeBytes` and still leave the disk's reserve free.
 */
export async function openScratchFile(folder: string, sizeBytes: number): Promise<FileHandle | undefined> {
  if (!(await hasRoom(folder, sizeBytes).catch(() => false))) return undefined;
  const path = join(folder, `scratch-${randomUUID()}`);
  const file = await open(path, 'wx', 0o600).catch(() => undefined);
  await rm(path, { force: true });
  return file;
}

async function hasRoom(folder: string, bytes: number): Promise<boolean> {
  const leaveFreeBytes = reservedBytes(await statfs(folder));
  return whyNoRoom(await roomAt(folder), { bytes, leaveFreeBytes }) === undefined;
}
