import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { Failure, messageOf, refusalFailure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { requireFreeSpace, getFreeDiskSpace, type FreeSpace } from '../../core/base/files/free-space.ts';
import { tempFolderPrefix } from './leftover-folders.ts';

/**
 * The plugin's scratch folder, with mode 0700 because snapshots hold all of a cluster's Secrets. It is deleted on
 * disposal, even after a failure or Ctrl-C. The next command cleans up after a killed process.
 */
export class PrivateTempDirectory implements AsyncDisposable {
  readonly path: string;
  readonly #freeSpace: FreeSpace;

  private constructor(path: string, freeSpace: FreeSpace) {
    this.path = path;
    this.#freeSpace = freeSpace;
  }

  /**
   * @param neededBytes the space needed; 0 if unknown.
   * @throws {Failure} `disk-full`, exit code 5, before anything is written; `directory-missing`, `file-unwritable`.
   */
  static async create(neededBytes: number, directory = tmpdir()): Promise<PrivateTempDirectory> {
    try {
      const freeSpace = await getFreeDiskSpace(directory);
      requireFreeSpace(freeSpace, { bytes: neededBytes }, (why) => diskFullFailure(directory, why));
      return new PrivateTempDirectory(await mkdtemp(join(directory, await tempFolderPrefix())), freeSpace);
    } catch (error) {
      throw error instanceof Failure ? error : tempDirectoryFailure(directory, error);
    }
  }

  /** @param bytes the size of all files in the folder. @throws {Failure} `disk-full`, exit code 5. */
  requireRoom(bytes: number): void {
    requireFreeSpace(this.#freeSpace, { bytes }, (why) => diskFullFailure(dirname(this.path), why));
  }

  file(name: string): string {
    return join(this.path, name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.path, { recursive: true, force: true });
  }
}

function tempDirectoryFailure(directory: string, cause: unknown): Failure {
  const isMissing = systemErrorCode(cause) === 'ENOENT';
  return new Failure({
    reason: isMissing ? 'directory-missing' : 'file-unwritable',
    what: `cannot write temporary files to ${directory} on this machine`,
    why: isMissing ? 'the directory does not exist' : messageOf(cause),
    next: 'name a writable directory: TMPDIR=/DIRECTORY kubectl etcd ...',
    cause,
  });
}

function diskFullFailure(directory: string, why: string): Failure {
  return refusalFailure({
    reason: 'disk-full',
    what: `not enough space for the snapshot in ${directory}`,
    why,
    next: 'free some space, or name a directory on another disk: TMPDIR=/DIRECTORY kubectl etcd ...',
  });
}
