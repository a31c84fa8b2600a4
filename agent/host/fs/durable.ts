import { lstat, mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { fallbackOn } from '../../../core/errors/failure.ts';

/** Files are synced in batches of this size, because concurrent syncs share one commit of the file system's journal. */
const maxConcurrentSyncs = 8;

/** A rename that survives a power loss once this returns. Both paths must be on one file system. */
export async function renameDurably(from: string, to: string): Promise<void> {
  const firstCreatedFolder = await mkdir(dirname(to), { recursive: true, mode: 0o700 });
  await rename(from, to);
  await fsyncPath(dirname(to));
  // A new directory is durable only once its parent is synced.
  if (firstCreatedFolder !== undefined) {
    for (let folder = dirname(to); folder !== dirname(firstCreatedFolder); folder = dirname(folder)) {
      await fsyncPath(dirname(folder));
    }
  }
  if (dirname(from) !== dirname(to)) await fsyncPath(dirname(from));
}

/**
 * Writes a file atomically and durably. By default only root can read it; `permissionsFrom` copies another file's owner
 * and mode.
 */
export async function writeDurably(
  path: string,
  text: string | Buffer,
  {
    permissionsFrom,
    mode = 0o600,
    owner,
  }: {
    readonly permissionsFrom?: string | undefined;
    readonly mode?: number;
    readonly owner?: Readonly<Record<'uid' | 'gid', number>>;
  } = {},
): Promise<void> {
  // Name the temporary file with a leading dot, so that the kubelet and systemd ignore it.
  const partialFile = join(dirname(path), `.${basename(path)}.part`);
  await makeFolders(dirname(path));
  await rm(partialFile, { force: true });
  {
    // Create the file with owner-only permissions, so that its contents are never exposed.
    await using file = await open(partialFile, 'wx', 0o600);
    await file.writeFile(text);
    const referenceStats = permissionsFrom === undefined ? undefined : await stat(permissionsFrom);
    const ownerIds = referenceStats ?? owner;
    if (ownerIds !== undefined) await file.chown(ownerIds.uid, ownerIds.gid);
    await file.chmod(referenceStats === undefined ? mode : referenceStats.mode & 0o7777);
    await file.sync();
  }
  await renameDurably(partialFile, path);
  // Sync the parent directories too, because they may have just been created.
  for (let folder = dirname(path), level = 0; level < 3; folder = dirname(folder), level += 1) {
    await fsyncPath(dirname(folder));
  }
}

/** Removes a file, if it exists, so that a power loss can't bring it back. */
export async function removeDurably(path: string): Promise<void> {
  await rm(path, { force: true });
  // Sync even if the file was already gone: an earlier attempt may have been killed before it synced.
  await fsyncIfExists(dirname(path));
}

/** Creates missing directories with mode 0700. Existing ones are unchanged. */
export async function makeFolders(path: string): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o700 });
}

export async function pathExists(path: string): Promise<boolean> {
  return await lstat(path).then(() => true, fallbackOn(['ENOENT', 'ENOTDIR'], false));
}

export async function isFolder(path: string): Promise<boolean> {
  return (await stat(path).catch(() => undefined))?.isDirectory() === true;
}

/** Whether both paths lead to the same file or directory. */
export async function isSameFile(firstPath: string, secondPath: string): Promise<boolean> {
  const [first, second] = await Promise.all(
    [firstPath, secondPath].map((path) => stat(path, { bigint: true }).catch(() => undefined)),
  );
  return first !== undefined && first.ino === second?.ino && first.dev === second.dev;
}

/**
 * Whether the directory has a member's data. A file named `member` doesn't count: see agent/data-guard/block-start.ts.
 */
export async function hasMemberFolder(dataDir: string): Promise<boolean> {
  const stats = await lstat(join(dataDir, 'member')).catch(fallbackOn(['ENOENT', 'ENOTDIR'], undefined));
  return stats !== undefined && !stats.isFile();
}

/** The total size of a file or directory tree; 0 if it doesn't exist. */
export async function pathSizeBytes(path: string): Promise<number> {
  const stats = await lstat(path).catch(() => undefined);
  if (stats === undefined) return 0;
  if (!stats.isDirectory()) return stats.size;
  const names = await readdir(path).catch(() => []);
  const sizes = await Promise.all(names.map((name) => pathSizeBytes(join(path, name))));
  return sizes.reduce((sum, size) => sum + size, 0);
}

/** Syncs every file and directory in a tree, bottom up. Doesn't follow symlinks. */
export async function fsyncTree(folder: string): Promise<void> {
  const entries = await readdir(folder, { withFileTypes: true });
  for (const entry of entries) if (entry.isDirectory()) await fsyncTree(join(folder, entry.name));
  const files = entries.filter((entry) => entry.isFile()).map(({ name }) => join(folder, name));
  while (files.length > 0) await Promise.all(files.splice(0, maxConcurrentSyncs).map(fsyncPath));
  await fsyncPath(folder);
}

export async function fsyncIfExists(path: string): Promise<void> {
  if (await pathExists(path)) await fsyncPath(path);
}

/** Syncs one file, or just a directory's entries, as needed after a rename. */
export async function fsyncPath(path: string): Promise<void> {
  const handle = await open(path, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}
