import { randomUUID } from 'node:crypto';
import { open, rm, statfs, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { roomAt, whyNoRoom } from '../../../core/files/room.ts';
import { reservedBytes } from './disk.ts';

/**
 * Opens an unlinked temporary file, so that nothing is left behind even if the agent crashes.
 * @returns undefined if `sizeBytes` wouldn't fit without using the disk's reserve.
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
