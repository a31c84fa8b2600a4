import { lstat, readdir, stat, unlink } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import type { Message } from '../../core/base/errors/advice.ts';
import {
  advise,
  exitCode,
  Failure,
  messageOf,
  refusalFailure,
  systemErrorCode,
} from '../../core/base/errors/failure.ts';
import { isNameTaken } from '../../core/base/files/rename-without-overwrite.ts';
import { requireFreeSpace, getFreeDiskSpace, type FreeSpace } from '../../core/base/files/free-space.ts';
import type { Reason } from '../../core/base/errors/reasons.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { diskCauseOf, isOutOfSpace } from '../../core/base/errors/system-errors.ts';
import { finalNameOfPartFile, uniquePartFileName } from '../../core/backups/store/names.ts';
import { AtomicFileWriter } from '../../core/base/files/durable.ts';

const overwriteAdvice = 'name another file, or overwrite it with --overwrite';
/** A running save writes far more often. Without a limit, one killed cron job would block all later ones. */
const abandonedAfterMinutes = 15;

/**
 * Starts writing a local file as FILE.part.
 * @param options.expectedBytes the expected size, to fail early if there isn't enough disk space.
 * @param options.supersedes if true, no other writer of this file can block us, whether it runs or was killed. We delete
 * its part file, so that it fails, and use a name of our own, so that it can't mistake our data for its own.
 * @throws {Failure} `file-exists`, `part-exists`, `directory-missing`, `disk-full`, `file-unwritable`; exit code 5,
 * nothing was touched.
 */
export async function createPartFile(
  path: string,
  options: { readonly expectedBytes: number; readonly replace: boolean; readonly supersedes?: boolean | undefined },
): Promise<AtomicFileWriter> {
  if (!options.replace && (await exists(path))) throw refusal('file-exists', `${path} exists`, overwriteAdvice);
  if (await isSpecialFile(path)) {
    const why = 'the output is written to a temporary file and then renamed, which would replace this path';
    throw refusal('file-unwritable', `${path} is not a regular file`, 'name a regular file', why);
  }
  const directory = dirname(path);
  const partPath = options.supersedes === true ? join(directory, uniquePartFileName(basename(path))) : `${path}.part`;
  await (options.supersedes === true ? removePartFiles(directory, basename(path)) : removeIfAbandoned(partPath));
  requireFreeSpace(await readFreeSpace(directory), { bytes: options.expectedBytes }, (why) =>
    diskFullFailure(directory, why),
  );
  return await AtomicFileWriter.create({
    path,
    partPath,
    exclusive: true,
    nameTakenFailure: () => refusal('file-exists', `${path} has appeared in the meantime`, overwriteAdvice),
    explain: (cause, phase, writtenBytes) => {
      if (phase !== 'create') {
        return unwritableFailure(phase === 'write' ? partPath : path, cause, exitCode.failed, writtenBytes);
      }
      if (systemErrorCode(cause) !== 'EEXIST') return unwritableFailure(partPath, cause, exitCode.refused);
      return refusal(
        'part-exists',
        `${path}.part exists: another save is writing it, or one was killed`,
        advise`if none is running: $ rm ${path}.part; a save does that itself once the file is ${abandonedAfterMinutes} minutes old`,
      );
    },
  });
}

/** Our rename would replace a device or a pipe. /dev/stdout counts even while it leads to a regular file. */
async function isSpecialFile(path: string): Promise<boolean> {
  const stats = await stat(path).catch(() => undefined);
  return stats !== undefined && (!stats.isFile() || dirname(resolve(path)) === '/dev');
}

/** Also removes the real etcdctl's FILE.part. A file that can't be removed doesn't block us. */
async function removePartFiles(directory: string, name: string): Promise<void> {
  for (const entry of await readdir(directory).catch(() => [])) {
    if (entry !== `${name}.part` && finalNameOfPartFile(entry) !== name) continue;
    await unlink(join(directory, entry)).catch(() => undefined);
  }
}

/** If this fails, creating the file reports why. */
async function removeIfAbandoned(partPath: string): Promise<void> {
  const stats = await lstat(partPath).catch(() => undefined);
  if (stats?.isFile() !== true || Date.now() - stats.mtimeMs < abandonedAfterMinutes * 60_000) return;
  await unlink(partPath).catch(() => undefined);
}

async function exists(path: string): Promise<boolean> {
  try {
    // A missing directory is not an error here; `readFreeSpace` reports it.
    return await isNameTaken(path);
  } catch (cause) {
    throw unwritableFailure(path, cause, exitCode.refused);
  }
}

async function readFreeSpace(directory: string): Promise<FreeSpace> {
  return await getFreeDiskSpace(directory).catch((cause: unknown) => {
    if (systemErrorCode(cause) === 'ENOENT') {
      throw refusal(
        'directory-missing',
        `no such directory: ${directory}`,
        `${quotedCommand`mkdir -p ${directory}`}, or name another file`,
      );
    }
    throw unwritableFailure(directory, cause, exitCode.refused);
  });
}

function diskFullFailure(directory: string, why: string): Failure {
  const what = `not enough space for the snapshot in ${directory}`;
  return refusal('disk-full', what, 'free some space, or name a file on another disk', why);
}

function unwritableFailure(path: string, cause: unknown, exit: 1 | 5, writtenBytes = 0): Failure {
  const isDiskFull = isOutOfSpace(diskCauseOf(cause));
  return new Failure({
    reason: isDiskFull ? 'disk-full' : 'file-unwritable',
    what: isDiskFull ? `the disk is full after ${formatMebibytes(writtenBytes)} of ${path}` : `cannot write ${path}`,
    why: messageOf(cause),
    next: isDiskFull
      ? advise`the partial file was removed; name a file on another disk`
      : 'name a file that you can write to',
    exit,
    cause,
  });
}

function refusal(reason: Reason, what: string, next: Message, why?: string): Failure {
  return refusalFailure({ reason, what, why, next });
}

function formatMebibytes(bytes: number): string {
  return `${Math.ceil(bytes / 1024 / 1024)} MiB`;
}
