import { dirname } from 'node:path';
import type { Message } from '../../core/advice.ts';
import { advise, exitCode, Failure, messageOf, refusalFailure, systemErrorCode } from '../../core/failure.ts';
import { isNameTaken } from '../../core/files/name-once.ts';
import { AtomicFileWriter } from '../../core/files/part-file.ts';
import { requireFreeSpace, getFreeDiskSpace, type FreeSpace } from '../../core/files/room.ts';
import type { Reason } from '../../core/reasons.ts';
import { quotedCommand } from '../../core/shell.ts';
import { diskCauseOf, isOutOfSpace } from '../../core/system-errors.ts';

const overwrite = 'name another file, or overwrite it with --overwrite';

/**
 * Starts writing a local file as FILE.part.
 * @param options.expectedBytes the expected size, to fail early if the disk has no room.
 * @throws {Failure} `file-exists`, `part-exists`, `directory-missing`, `disk-full`, `file-unwritable`; exit code 5,
 * nothing was touched.
 */
export async function createPartFile(
  path: string,
  options: { readonly expectedBytes: number; readonly replace: boolean },
): Promise<AtomicFileWriter> {
  if (!options.replace && (await exists(path))) throw refused('file-exists', `${path} exists`, overwrite);
  const directory = dirname(path);
  requireFreeSpace(await roomIn(directory), { bytes: options.expectedBytes }, (why) => diskFull(directory, why));
  const partPath = `${path}.part`;
  return await AtomicFileWriter.create({
    path,
    partPath,
    taken: () => refused('file-exists', `${path} has appeared in the meantime`, overwrite),
    explain: (cause, during, writtenBytes) => {
      if (during !== 'create')
        return unwritable(during === 'write' ? partPath : path, cause, exitCode.failed, writtenBytes);
      if (systemErrorCode(cause) !== 'EEXIST') return unwritable(partPath, cause, exitCode.refused);
      return refused(
        'part-exists',
        `${path}.part exists: another save is writing it, or one was killed`,
        advise`if none is running: $ rm ${path}.part`,
      );
    },
  });
}

async function exists(path: string): Promise<boolean> {
  try {
    // A missing directory is not an error here; `roomIn` reports it.
    return await isNameTaken(path);
  } catch (cause) {
    throw unwritable(path, cause, exitCode.refused);
  }
}

async function roomIn(directory: string): Promise<FreeSpace> {
  return await getFreeDiskSpace(directory).catch((cause: unknown) => {
    if (systemErrorCode(cause) === 'ENOENT')
      throw refused(
        'directory-missing',
        `no such directory: ${directory}`,
        `${quotedCommand`mkdir -p ${directory}`}, or name another file`,
      );
    throw unwritable(directory, cause, exitCode.refused);
  });
}

function diskFull(directory: string, why: string): Failure {
  const what = `not enough space for the snapshot in ${directory}`;
  return refused('disk-full', what, 'free some space, or name a file on another disk', why);
}

function unwritable(path: string, cause: unknown, exit: 1 | 5, writtenBytes = 0): Failure {
  const full = isOutOfSpace(diskCauseOf(cause));
  return new Failure({
    reason: full ? 'disk-full' : 'file-unwritable',
    what: full ? `the disk is full after ${mebibytes(writtenBytes)} of ${path}` : `cannot write ${path}`,
    why: messageOf(cause),
    next: full
      ? advise`the partial file was removed; name a file on another disk`
      : 'name a file that you can write to',
    exit,
    cause,
  });
}

function refused(reason: Reason, what: string, next: Message, why?: string): Failure {
  return refusalFailure({ reason, what, why, next });
}

function mebibytes(bytes: number): string {
  return `${Math.ceil(bytes / 1024 / 1024)} MiB`;
}
