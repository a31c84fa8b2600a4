import { lstat, mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { systemCode } from '../../../core/failure.ts';

/** A rename that has happened when this returns, whatever happens to the power. Both must be on one file system. */
export async function renameDurably(from: string, to: string): Promise<void> {
  const made = await mkdir(dirname(to), { recursive: true, mode: 0o700 });
  await rename(from, to);
  await syncPath(dirname(to));
  // A new folder is only as durable as its entry in the one above it.
  if (made !== undefined)
    for (let at = dirname(to); at !== dirname(made); at = dirname(at)) await syncPath(dirname(at));
  if (dirname(from) !== dirname(to)) await syncPath(dirname(from));
}

/** A file for root alone, or with the owner and the mode of another one. Whole when it is there at all, whatever happens to the power. */
export async function writeDurably(
  path: string,
  text: string | Buffer,
  { like, mode = 0o600 }: { readonly like?: string | undefined; readonly mode?: number } = {},
): Promise<void> {
  // A name that the kubelet and systemd pass over.
  const part = join(dirname(path), `.${basename(path)}.part`);
  await makeFolders(dirname(path));
  await rm(part, { force: true });
  {
    // What shall be readable for nobody else is so from its first byte on.
    await using file = await open(part, 'wx', 0o600);
    await file.writeFile(text);
    const other = like === undefined ? undefined : await stat(like);
    if (other !== undefined) await file.chown(other.uid, other.gid);
    await file.chmod(other === undefined ? mode : other.mode & 0o7777);
    await file.sync();
  }
  await renameDurably(part, path);
  // Its folders may be as new as it is.
  for (let at = dirname(path), steps = 0; steps < 3; at = dirname(at), steps += 1) await syncPath(dirname(at));
}

/** Folders that only root can look into; those that are there stay as they are. */
export async function makeFolders(path: string): Promise<void> {
  await mkdir(path, { recursive: true, mode: 0o700 });
}

export async function isThere(path: string): Promise<boolean> {
  try {
    await lstat(path);
    return true;
  } catch (thrown) {
    if (systemCode(thrown) === 'ENOENT' || systemCode(thrown) === 'ENOTDIR') return false;
    throw thrown;
  }
}

export async function isFolder(path: string): Promise<boolean> {
  return (await stat(path).catch(() => undefined))?.isDirectory() === true;
}

/** By whatever names: whether both lead to one file or folder. */
export async function isSameFile(one: string, other: string): Promise<boolean> {
  const [first, second] = await Promise.all(
    [one, other].map((path) => stat(path, { bigint: true }).catch(() => undefined)),
  );
  return first !== undefined && first.ino === second?.ino && first.dev === second.dev;
}

/** Whether a member's data is there: a file in its place is none, see agent/data-guard/block-start.ts. */
export async function hasMember(dataDir: string): Promise<boolean> {
  const status = await lstat(join(dataDir, 'member')).catch((thrown: unknown) => {
    if (systemCode(thrown) === 'ENOENT' || systemCode(thrown) === 'ENOTDIR') return undefined;
    throw thrown;
  });
  return status !== undefined && !status.isFile();
}

/** The sum of the files' sizes below a folder or of a file; 0 where there is none. */
export async function sizeOf(path: string): Promise<number> {
  const status = await lstat(path).catch(() => undefined);
  if (status === undefined) return 0;
  if (!status.isDirectory()) return status.size;
  const names = await readdir(path).catch(() => []);
  const sizes = await Promise.all(names.map((name) => sizeOf(join(path, name))));
  return sizes.reduce((sum, size) => sum + size, 0);
}

/** Makes a tree durable, from the leaves up: the content of every file, and of every folder its entries. Symbolic links are not followed. */
export async function syncTree(folder: string): Promise<void> {
  for (const entry of await readdir(folder, { withFileTypes: true })) {
    const path = join(folder, entry.name);
    if (entry.isDirectory()) await syncTree(path);
    else if (entry.isFile()) await syncPath(path);
  }
  await syncPath(folder);
}

/** Of one file, or of a folder's entries alone: what a rename in it needs. */
export async function syncPath(path: string): Promise<void> {
  const handle = await open(path, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}
