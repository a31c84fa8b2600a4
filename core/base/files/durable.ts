/**
 * The only place that writes files so that they survive a power cut: write under a temporary name, sync, rename, and
 * sync the directory (the law "Survive a crash").
 */
import { constants } from 'node:fs';
import { type FileHandle, link, lstat, mkdir, open, readdir, rename, rm, stat, unlink } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { type Failure, fallbackOn } from '../errors/failure.ts';
import { renameWithoutOverwrite } from './rename-without-overwrite.ts';
import { SequentialFileWriter } from './sequential-file-writer.ts';

/** Files are synced in batches of this size, because concurrent syncs share one commit of the file system's journal. */
const maxConcurrentSyncs = 8;
/** How many parents of a file's directory may be new: from this write, its caller, or an attempt that was killed. */
const maxNewParents = 3;

export interface AtomicFileWriterOptions {
  readonly path: string;
  /** The temporary name, in the same directory. */
  readonly partPath: string;
  /** Fail if the temporary name is taken. By default, a file there counts as a leftover, and is deleted. */
  readonly exclusive?: boolean;
  /** Builds the failure to throw if someone else creates `path` in the meantime. */
  readonly nameTakenFailure?: () => Failure;
  /** Converts a system error to a Failure. By default, errors are thrown unchanged. */
  readonly explain?: (error: unknown, stage: 'create' | 'write' | 'commit', writtenBytes: number) => Failure;
}

interface Permissions {
  readonly mode?: number | undefined;
  readonly owner?: Readonly<Record<'uid' | 'gid', number>> | undefined;
}

interface CommitOptions extends Permissions {
  readonly replace: boolean;
  /** Overrides the final name given at creation. Must be in the same directory. */
  readonly path?: string;
  /** Unless this is `all`, a power cut may bring back the old file. With `nothing`, it may also corrupt the file. */
  readonly syncs?: 'all' | 'content' | 'nothing';
  readonly signal?: AbortSignal;
}

/**
 * A file that is streamed to a temporary name (mode 0600, by this writer alone), and gets its real name only when it is
 * complete and on disk. Disposing of it before `commit` deletes it.
 */
export class AtomicFileWriter implements AsyncDisposable {
  writtenBytes = 0;
  readonly partPath: string;
  readonly #options: AtomicFileWriterOptions;
  readonly #handle: FileHandle;
  readonly #file: SequentialFileWriter;
  #inode: bigint | undefined;
  #committed = false;

  private constructor(options: AtomicFileWriterOptions, handle: FileHandle) {
    this.partPath = options.partPath;
    this.#options = options;
    this.#handle = handle;
    this.#file = new SequentialFileWriter(handle);
  }

  static async create(options: AtomicFileWriterOptions): Promise<AtomicFileWriter> {
    try {
      if (options.exclusive !== true) await rm(options.partPath, { force: true });
      return new AtomicFileWriter(options, await open(options.partPath, 'wx', 0o600));
    } catch (error) {
      throw options.explain?.(error, 'create', 0) ?? error;
    }
  }

  /** Resolves once the kernel has accepted the bytes, which provides back-pressure. */
  async write(bytes: Buffer): Promise<void> {
    try {
      await this.#file.write(bytes);
    } catch (error) {
      throw this.#options.explain?.(error, 'write', this.writtenBytes) ?? error;
    }
    this.writtenBytes += bytes.length;
  }

  /**
   * Syncs the data, gives the file its final name, and syncs the directory. Without `replace`, an existing file is left
   * alone.
   * @returns `by-looking` if the file system has no hard links, in which case a concurrent writer could not be ruled
   * out.
   */
  async commit(options: CommitOptions): Promise<'by-link' | 'by-looking'> {
    const { replace, path = this.#options.path, syncs = 'all', signal } = options;
    const { partPath, nameTakenFailure, explain } = this.#options;
    try {
      await this.#setPermissions(options);
      if (syncs !== 'nothing') await this.#file.sync();
      const isOvertaken = await this.#isOvertaken();
      await this.#close();
      // If this process was suspended for long, another writer may have taken the temporary name.
      if (isOvertaken || (await stat(partPath)).size !== this.writtenBytes) {
        throw new Error(`another program has replaced ${partPath}`);
      }
      // The caller may have aborted during a long sync. In that case, the file must not get its final name.
      signal?.throwIfAborted();
      if (replace) await rename(partPath, path);
      const outcome = replace ? 'by-link' : await renameWithoutOverwrite(partPath, path);
      if (outcome !== 'taken') {
        this.#committed = true;
        if (syncs === 'all') await syncDirectory(dirname(path));
        return outcome;
      }
    } catch (error) {
      signal?.throwIfAborted();
      throw explain?.(error, 'commit', this.writtenBytes) ?? error;
    }
    signal?.throwIfAborted();
    throw nameTakenFailure?.() ?? new Error(`${path} exists`);
  }

  /** Whether a retry has taken over the temporary name. Call it while the file is open, so its inode can't be reused. */
  async #isOvertaken(): Promise<boolean> {
    if (this.#options.exclusive === true) return false;
    const own = await this.#handle.stat({ bigint: true });
    return (await stat(this.partPath, { bigint: true })).ino !== own.ino;
  }

  async #setPermissions({ mode, owner }: Permissions): Promise<void> {
    if (owner !== undefined) await this.#handle.chown(owner.uid, owner.gid);
    // File systems with fixed modes, such as FAT, may refuse even a chmod that changes nothing.
    if (mode !== undefined && mode !== ((await this.#handle.stat()).mode & 0o7777)) await this.#handle.chmod(mode);
  }

  async #close(): Promise<void> {
    // Read the inode this late, because on FAT it changes with the first write.
    this.#inode ??= (await this.#handle.stat({ bigint: true }).catch(() => undefined))?.ino;
    await this.#file.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#committed) return;
    await this.#close().catch(() => undefined);
    // A retry may have taken over the temporary name while this attempt was hanging.
    const current = await stat(this.partPath, { bigint: true }).catch(() => undefined);
    if (this.#inode === undefined || current?.ino === this.#inode) await unlink(this.partPath).catch(() => undefined);
  }
}

interface WriteOptions extends Permissions {
  /** Copies this file's owner and mode. */
  readonly permissionsFrom?: string | undefined;
  /** The default is `.NAME.part`: the kubelet and systemd ignore names with a leading dot. */
  readonly partPath?: string;
}

/** Replaces a file atomically and durably, and creates missing directories. The default mode is 0600. */
export async function writeDurably(path: string, content: string | Buffer, options: WriteOptions = {}): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  await replaceFile(path, content, options);
  await syncParents(dirname(path));
}

/** Gives a file a second name, and creates missing directories. Both paths must be on one file system. */
export async function linkDurably(from: string, to: string): Promise<void> {
  await mkdir(dirname(to), { recursive: true, mode: 0o700 });
  await link(from, to);
  await syncDirectory(dirname(to));
  await syncParents(dirname(to));
}

/** Syncs the parents of a directory that may be new. Until then, a power cut can remove it with all its content. */
export async function syncParents(directory: string): Promise<void> {
  for (let folder = directory, level = 0; level < maxNewParents; folder = dirname(folder), level += 1) {
    // We can't have created anything in a directory that we can't access.
    await syncDirectory(dirname(folder)).catch(fallbackOn(['EACCES', 'EPERM', 'EROFS'], undefined));
  }
}

/** Like `writeDurably`, but the directory must exist, and the caller may do without some syncs. */
export async function replaceFile(
  path: string,
  content: string | Buffer,
  options: WriteOptions & Pick<CommitOptions, 'syncs'> = {},
): Promise<void> {
  const { permissionsFrom, partPath = join(dirname(path), `.${basename(path)}.part`), ...commitOptions } = options;
  const model = permissionsFrom === undefined ? undefined : await stat(permissionsFrom);
  await using file = await AtomicFileWriter.create({ path, partPath });
  await file.write(typeof content === 'string' ? Buffer.from(content) : content);
  await file.commit({ ...commitOptions, ...(model && { owner: model, mode: model.mode & 0o7777 }), replace: true });
}

/** Creates a file under its final name, so a crash may leave it incomplete. @throws EEXIST if the name is taken. */
export async function createDurably(path: string, content: string | Uint8Array, mode = 0o600): Promise<void> {
  {
    await using file = await open(path, 'wx', mode);
    await file.writeFile(content);
    await file.sync();
  }
  await syncDirectory(dirname(path));
}

/**
 * Writes over the start of an existing file. On most file systems, that needs no free space. A crash may leave a mix of
 * the old and the new content.
 */
export async function overwriteDurably(path: string, text: string): Promise<void> {
  await using file = await open(path, 'r+');
  await file.writeFile(text);
  await file.datasync();
}

/** Appends to a file. If that creates the file, the caller must sync its directory. */
export async function appendDurably(path: string, text: string): Promise<void> {
  await using file = await open(path, 'a', 0o600);
  await file.writeFile(text);
  await file.datasync();
}

/** Gives a finished file or directory tree its final name, in the same directory. */
export async function syncAndRename(partPath: string, path: string): Promise<void> {
  await ((await lstat(partPath)).isDirectory() ? syncTree(partPath) : syncFile(partPath));
  await rename(partPath, path);
  await syncDirectory(dirname(path));
}

/** Moves something that is already on disk, and creates missing directories. Both paths must be on one file system. */
export async function renameDurably(from: string, to: string): Promise<void> {
  const firstCreatedFolder = await mkdir(dirname(to), { recursive: true, mode: 0o700 });
  await rename(from, to);
  await syncDirectory(dirname(to));
  // A new directory is durable only once its parent is synced.
  if (firstCreatedFolder !== undefined) {
    for (let folder = dirname(to); folder !== dirname(firstCreatedFolder); folder = dirname(folder)) {
      await syncDirectory(dirname(folder));
    }
  }
  if (dirname(from) !== dirname(to)) await syncDirectory(dirname(from));
}

/** Removes a file, if it exists, so that a power loss can't bring it back. */
export async function removeDurably(path: string): Promise<void> {
  await rm(path, { force: true });
  // Sync even if the file was already gone: an earlier attempt may have been killed before it synced.
  await syncDirectoryIfExists(dirname(path));
}

/** Syncs every file and directory in a tree, bottom up. Doesn't follow symlinks. */
export async function syncTree(folder: string): Promise<void> {
  const entries = await readdir(folder, { withFileTypes: true });
  for (const entry of entries) if (entry.isDirectory()) await syncTree(join(folder, entry.name));
  const files = entries.filter((entry) => entry.isFile()).map(({ name }) => join(folder, name));
  while (files.length > 0) await Promise.all(files.splice(0, maxConcurrentSyncs).map(syncFile));
  await syncDirectory(folder);
}

export async function syncFile(path: string): Promise<void> {
  // Windows syncs only files that are open for writing. Linux can't open a running program that way.
  await using file = await open(path, process.platform === 'win32' ? 'r+' : 'r');
  await file.sync();
}

/**
 * Makes created and deleted names in a directory survive a power failure. Does nothing on file systems without support,
 * such as some FUSE ones.
 */
export async function syncDirectory(directory: string): Promise<void> {
  // Windows can't open a directory, and doesn't need to sync it.
  if (process.platform === 'win32') return;
  await using handle = await open(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  await handle.sync().catch(fallbackOn(['EINVAL', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS'], undefined));
}

export async function syncDirectoryIfExists(directory: string): Promise<void> {
  await syncDirectory(directory).catch(fallbackOn(['ENOENT', 'ENOTDIR'], undefined));
}
