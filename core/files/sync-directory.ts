import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { systemErrorCode } from '../errors/failure.ts';

/**
 * Makes created and deleted names in a directory survive a power failure. Does nothing on file systems without support,
 * such as some FUSE ones.
 */
export async function syncDirectory(directory: string): Promise<void> {
  // Windows can't open a directory, and doesn't need to sync it.
  if (process.platform === 'win32') return;
  await using handle = await open(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  await handle.sync().catch((error: unknown) => {
    if (!['EINVAL', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS'].includes(systemErrorCode(error) ?? '')) throw error;
  });
}
