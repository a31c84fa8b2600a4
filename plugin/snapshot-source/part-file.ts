import { constants } from 'node:fs';
import { open, rename, unlink, type FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { exitCode, Failure, messageOf, systemCode } from '../../core/failure.ts';
import { GrowingFile } from '../../core/files/growing-file.ts';
import { isTaken, nameOnce } from '../../core/files/name-once.ts';
import { requireRoom, roomAt, type Room } from '../../core/files/room.ts';
import { syncDirectory } from '../../core/files/sync-directory.ts';
import { shell } from '../../core/shell.ts';

const overwrite = 'name another file, or overwrite it with --overwrite';

/**
 * A file on its way: written as FILE.part (0600, nobody else's), and under its name only when it is complete and on the disk. Disposing of it
 * before `commit` takes the part away.
 */
export class PartFile implements AsyncDisposable {
  readonly path: string;
  readonly partPath: string;
  readonly #file: GrowingFile;
  #committed = false;
  #writtenBytes = 0;

  private constructor(path: string, handle: FileHandle) {
    this.path = path;
    this.partPath = `${path}.part`;
    this.#file = new GrowingFile(handle);
  }

  /**
   * @param expectedBytes what will be written: refused at once where the disk has no room for it.
   * @throws {Failure} `file-exists`, `part-exists`, `directory-missing`, `disk-full`, `file-unwritable`; exit code 5, nothing was touched.
   */
  static async create(
    path: string,
    options: { readonly expectedBytes: number; readonly replace: boolean },
  ): Promise<PartFile> {
    if (!options.replace && (await exists(path))) throw refused('file-exists', `${path} exists`, overwrite);
    const directory = dirname(path);
    requireRoom(await roomIn(directory), { bytes: options.expectedBytes }, (why) => diskFull(directory, why));
    const partPath = `${path}.part`;
    try {
      const handle = await open(partPath, constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL, 0o600);
      return new PartFile(path, handle);
    } catch (cause) {
      if (systemCode(cause) === 'EEXIST')
        throw refused(
          'part-exists',
          `${path}.part exists: another save is writing it, or one was killed`,
          `if none is running: ${shell`rm ${path}.part`}`,
        );
      throw unwritable(`${path}.part`, cause, exitCode.refused);
    }
  }

  /** Waits for the system to take the bytes: this is where back-pressure begins. */
  async write(bytes: Buffer): Promise<void> {
    try {
      await this.#file.write(bytes);
    } catch (cause) {
      throw unwritable(this.partPath, cause, exitCode.failed, this.#writtenBytes);
    }
    this.#writtenBytes += bytes.length;
  }

  /**
   * Makes the file appear: data on the disk, then the name, then the directory on the disk. Without `replace` a file that has come up
   * meanwhile is left alone (a hard link, unlike a rename, does not replace).
   */
  async commit(options: { readonly replace: boolean }): Promise<void> {
    try {
      await this.#file.sync();
      await this.#file.close();
      if (options.replace) await rename(this.partPath, this.path);
      else if ((await nameOnce(this.partPath, this.path)) === 'taken')
        throw refused('file-exists', `${this.path} has appeared in the meantime`, overwrite);
      this.#committed = true;
      await syncDirectory(dirname(this.path));
    } catch (cause) {
      if (cause instanceof Failure) throw cause;
      throw unwritable(this.path, cause, exitCode.failed, this.#writtenBytes);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#committed) return;
    await this.#file.close().catch(() => undefined);
    await unlink(this.partPath).catch(() => undefined);
  }
}

async function exists(path: string): Promise<boolean> {
  try {
    // roomIn reports a missing directory.
    return await isTaken(path);
  } catch (cause) {
    throw unwritable(path, cause, exitCode.refused);
  }
}

async function roomIn(directory: string): Promise<Room> {
  return await roomAt(directory).catch((cause: unknown) => {
    if (systemCode(cause) === 'ENOENT')
      throw refused(
        'directory-missing',
        `no such directory: ${directory}`,
        `${shell`mkdir -p ${directory}`}, or name another file`,
      );
    throw unwritable(directory, cause, exitCode.refused);
  });
}

function diskFull(directory: string, why: string): Failure {
  const what = `not enough space for the snapshot in ${directory}`;
  return refused('disk-full', what, 'free some space, or name a file on another disk', why);
}

function unwritable(path: string, cause: unknown, exit: 1 | 5, writtenBytes = 0): Failure {
  const full = systemCode(cause) === 'ENOSPC' || systemCode(cause) === 'EDQUOT';
  return new Failure({
    reason: full ? 'disk-full' : 'file-unwritable',
    what: full ? `the disk is full after ${mebibytes(writtenBytes)} of ${path}` : `cannot write ${path}`,
    why: messageOf(cause),
    next: full ? 'the partial file was removed; name a file on another disk' : 'name a file that you can write to',
    exit,
    cause,
  });
}

function refused(reason: string, what: string, next: string, why?: string): Failure {
  return new Failure({ reason, what, why, next, exit: exitCode.refused });
}

function mebibytes(bytes: number): string {
  return `${Math.ceil(bytes / 1024 / 1024)} MiB`;
}
