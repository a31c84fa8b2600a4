/** Asks the kernel whether a write would be allowed, without writing. access(2) knows about read-only mounts and the immutable flag. */
import { access, constants } from 'node:fs/promises';
import { posix } from 'node:path';
import { refusalFailure, systemErrorCode, type Failure } from '../../../core/failure.ts';
import { diskAdvice, diskCauseTexts } from '../../../core/system-advice.ts';
import { diskCauseOf } from '../../../core/system-errors.ts';
import type { NodePreflightContext } from './node.ts';

type On = Pick<NodePreflightContext, 'root' | 'node' | 'stateDirectory'>;

/** @param folder undefined for the agent's state directory. */
export async function checkWritable(folder: string | undefined, on: On): Promise<Failure[]> {
  const { root, node, stateDirectory } = on;
  const error = await denial(folder === undefined ? stateDirectory : await root.here(folder));
  if (systemErrorCode(error) === 'ENOENT' && folder !== undefined && folder !== '/')
    return checkWritable(posix.dirname(folder), on);
  return notWritable(folder ?? stateDirectory, error, node);
}

/**
 * Checks that the file can be replaced. Steps follow symbolic links, so this checks the folder of the link's target.
 */
export async function checkFileReplaceable(file: string, on: On): Promise<Failure[]> {
  const real = await on.root.canonical(file);
  const ofFolder = await checkWritable(posix.dirname(real), on);
  if (ofFolder.length > 0) return ofFolder;
  const error = await denial(await on.root.here(real));
  // A file's own mode does not prevent a rename.
  return diskCauseOf(error) === 'denied' ? [] : notWritable(real, error, on.node);
}

async function denial(path: string): Promise<unknown> {
  return await access(path, constants.W_OK).catch((thrown: unknown) => thrown);
}

function notWritable(path: string, error: unknown, node: string): Failure[] {
  const cause = diskCauseOf(error);
  if (cause === undefined) return [];
  const [why, next] = [diskCauseTexts[cause], diskAdvice(cause, path, node)];
  return [refusalFailure({ reason: 'not-writable', what: `cannot write to ${path}`, node, why, next })];
}
