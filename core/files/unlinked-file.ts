import { randomUUID } from 'node:crypto';
import { open, rm, type FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Opens a temporary file (0600) and unlinks it at once, so that nothing is left however the process ends. */
export async function openUnlinkedFile(): Promise<FileHandle> {
  const file = join(tmpdir(), `kubectl-etcd-keys-${randomUUID()}`);
  const handle = await open(file, 'wx+', 0o600);
  await rm(file);
  return handle;
}
