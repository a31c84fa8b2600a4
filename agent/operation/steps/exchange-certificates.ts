import { chmod, rename, rm, stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { linkDurably, renameDurably, syncFile, syncDirectory } from '../../../core/base/files/durable.ts';
import { isSameFile, pathExists } from '../../host/fs/paths.ts';
import type { StepContext, StepDriver } from './step.ts';

/**
 * Replaces files with their staged versions, and keeps the old files. Uses renames, so no file is ever missing. Both
 * apply and undo can be retried at any point, because a staged file that still exists shows that its swap hasn't
 * happened.
 */
export const swapInStagedFilesStep: StepDriver<'exchange-files'> = {
  apply: async (step, context) => {
    const swaps = await fileSwapsOf(step, context);
    for (const swap of swaps) await backUpOldFile(swap, context);
    // Do all the renames back to back.
    for (const { file, stagedFile } of swaps) if (await pathExists(stagedFile)) await rename(stagedFile, file);
    for (const { file, stagedFile, oldFile, had } of swaps) {
      await syncDirectory(posix.dirname(file));
      await syncDirectory(posix.dirname(stagedFile));
      // The old key was already private; make the old certificate private too, so that nobody uses it by mistake.
      if (had) await chmod(oldFile, 0o600);
      if (had) await syncFile(oldFile);
    }
  },

  undo: async (step, context) => {
    for (const swap of (await fileSwapsOf(step, context)).reverse()) await restoreOldFile(swap);
  },
};

export const swapInStagedCertificatesStep: StepDriver<'exchange-certificates'> = {
  apply: (step, context) => swapInStagedFilesStep.apply(toExchangeFilesStep(step), context),
  undo: (step, context) => swapInStagedFilesStep.undo(toExchangeFilesStep(step), context),
};

function toExchangeFilesStep({ pairs }: StepOfKind<'exchange-certificates'>): StepOfKind<'exchange-files'> {
  const files = pairs.flatMap(({ certFile, keyFile, hadCert, hadKey }) => [
    ...(keyFile === certFile ? [] : [{ file: keyFile, had: hadKey }]),
    { file: certFile, had: hadCert },
  ]);
  return { kind: 'exchange-files', files };
}

interface FileSwap {
  /** Paths as the agent sees them. */
  readonly file: string;
  readonly stagedFile: string;
  readonly oldFile: string;
  readonly had: boolean;
  /** The path on the host. */
  readonly hostPath: string;
}

async function fileSwapsOf(
  { files }: StepOfKind<'exchange-files'>,
  { root, operation }: StepContext,
): Promise<FileSwap[]> {
  return Promise.all(
    files.map(async ({ file: path, had }) => {
      const realPath = await root.canonical(path);
      const name = posix.basename(realPath);
      return {
        file: await root.localPath(realPath),
        stagedFile: await root.localPath(posix.join(stagedCertificatesFolder(realPath, operation), name)),
        oldFile: await root.localPath(posix.join(oldCertificatesFolder(realPath, operation), name)),
        had,
        hostPath: path,
      };
    }),
  );
}

async function backUpOldFile(
  { file, stagedFile, oldFile, had, hostPath }: FileSwap,
  { node }: StepContext,
): Promise<void> {
  const [hasStaged, hasOld, hasFile] = await Promise.all([
    pathExists(stagedFile),
    pathExists(oldFile),
    pathExists(file),
  ]);
  if (!hasStaged) {
    if (hasFile && (hasOld || !had)) return;
    throw new Failure({
      reason: 'certificate-not-issued',
      what: `the newly issued replacement for ${hostPath} is missing`,
      node,
      next: advise`nothing is lost if you roll back: $ kubectl etcd operation rollback`,
    });
  }
  if (hasFile && (hasOld || !had) && !(await isSameFile(file, oldFile))) throw fileReappearedFailure(hostPath, node);
  if (hasFile && !hasOld) await linkDurably(file, oldFile);
}

/**
 * Restores the old file. The new file is hard-linked back into the staging folder, and is deleted later when the
 * staging step is undone.
 */
async function restoreOldFile({ file, stagedFile, oldFile, had }: FileSwap): Promise<void> {
  const [hasStaged, hasOld, hasFile] = await Promise.all([
    pathExists(stagedFile),
    pathExists(oldFile),
    pathExists(file),
  ]);
  if (!had) {
    if (!hasStaged && hasFile) await renameDurably(file, stagedFile);
    return;
  }
  if (!hasOld) return;
  if (!hasStaged && hasFile) await linkDurably(file, stagedFile);
  // Restore the old file's original mode from the new file, which was staged with that mode.
  const stagedStats = await stat(stagedFile).catch(() => undefined);
  if (stagedStats !== undefined) await chmod(oldFile, stagedStats.mode & 0o7777);
  // rename() does nothing if both names are links to the same file.
  if (await isSameFile(file, oldFile)) await rm(oldFile);
  else await renameDurably(oldFile, file);
}

function fileReappearedFailure(hostPath: string, node: string): Failure {
  return new Failure({
    reason: 'certificate-came-back',
    what: `the file ${hostPath} has reappeared`,
    node,
    why: 'this operation had moved the file away, and someone has put another in its place',
    next: advise`on the node: keep the right one, and move the other away; then resume the operation, or roll it back`,
  });
}

/**
 * The host path of the operation's folder for this file. It is inside the file's own directory, so that files can be
 * moved there with a rename. Its mode is 0700 because it holds keys.
 */
function operationFolderFor(file: string, operation: string): string {
  return posix.join(posix.dirname(file), '.kubectl-etcd', operation);
}

/** Where new certificates and keys are staged. */
export function stagedCertificatesFolder(file: string, operation: string): string {
  return posix.join(operationFolderFor(file, operation), 'new');
}

/** Where replaced certificates and keys are kept. */
export function oldCertificatesFolder(file: string, operation: string): string {
  return posix.join(operationFolderFor(file, operation), 'old');
}
