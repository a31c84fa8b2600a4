import { chmod, link, rename, rm, stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { advise, Failure } from '../../../core/failure.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { isSameFile, pathExists, makeFolders, renameDurably, fsyncPath } from '../../host/fs/durable.ts';
import type { StepContext, StepDriver } from './step.ts';

/**
 * Swaps staged files in with renames, so that no file is ever missing, and keeps the old ones. As long as the new file is
 * still staged, the live file is the old one. Both apply and undo can therefore be retried at any point.
 */
export const swapInStagedFilesStep: StepDriver<'exchange-files'> = {
  apply: async (step, context) => {
    const places = await placesOf(step, context);
    for (const each of places) await keepOld(each, context);
    // Do all the renames back to back.
    for (const { file, fresh } of places) if (await pathExists(fresh)) await rename(fresh, file);
    for (const { file, fresh, old, had } of places) {
      await fsyncPath(posix.dirname(file));
      await fsyncPath(posix.dirname(fresh));
      // The old key was already private; make the old certificate private too, so that nobody uses it by mistake.
      if (had) await chmod(old, 0o600);
      if (had) await fsyncPath(old);
    }
  },

  undo: async (step, context) => {
    for (const each of (await placesOf(step, context)).reverse()) await bringBack(each);
  },
};

export const swapInStagedCertificatesStep: StepDriver<'exchange-certificates'> = {
  apply: (step, context) => swapInStagedFilesStep.apply(asFiles(step), context),
  undo: (step, context) => swapInStagedFilesStep.undo(asFiles(step), context),
};

function asFiles({ pairs }: StepOfKind<'exchange-certificates'>): StepOfKind<'exchange-files'> {
  const files = pairs.flatMap(({ certFile, keyFile, hadCert, hadKey }) => [
    ...(keyFile === certFile ? [] : [{ file: keyFile, had: hadKey }]),
    { file: certFile, had: hadCert },
  ]);
  return { kind: 'exchange-files', files };
}

interface Place {
  /** Paths as the agent sees them. */
  readonly file: string;
  readonly fresh: string;
  readonly old: string;
  readonly had: boolean;
  /** The path on the host. */
  readonly called: string;
}

async function placesOf({ files }: StepOfKind<'exchange-files'>, { root, operation }: StepContext): Promise<Place[]> {
  return Promise.all(
    files.map(async ({ file: path, had }) => {
      const real = await root.canonical(path);
      const name = posix.basename(real);
      return {
        file: await root.here(real),
        fresh: await root.here(posix.join(stagedCertificatesFolder(real, operation), name)),
        old: await root.here(posix.join(oldCertificatesFolder(real, operation), name)),
        had,
        called: path,
      };
    }),
  );
}

async function keepOld({ file, fresh, old, had, called }: Place, { node }: StepContext): Promise<void> {
  const [hasFresh, hasOld, hasFile] = await Promise.all([pathExists(fresh), pathExists(old), pathExists(file)]);
  if (!hasFresh) {
    if (hasFile && (hasOld || !had)) return;
    throw new Failure({
      reason: 'certificate-not-issued',
      what: `the newly issued replacement for ${called} is missing`,
      node,
      next: advise`nothing is lost if you roll back: $ kubectl etcd operation rollback`,
    });
  }
  if (hasFile && (hasOld || !had) && !(await isSameFile(file, old))) throw reappeared(called, node);
  if (hasFile && !hasOld) await linkDurably(file, old);
}

/**
 * Restores the old file. The new file is hard-linked back into staging, where undoing the step that staged it deletes it.
 */
async function bringBack({ file, fresh, old, had }: Place): Promise<void> {
  const [hasFresh, hasOld, hasFile] = await Promise.all([pathExists(fresh), pathExists(old), pathExists(file)]);
  if (!had) {
    if (!hasFresh && hasFile) await renameDurably(file, fresh);
    return;
  }
  if (!hasOld) return;
  if (!hasFresh && hasFile) await linkDurably(file, fresh);
  // Restore the old file's original mode from the new file, which was staged with that mode.
  const like = await stat(fresh).catch(() => undefined);
  if (like !== undefined) await chmod(old, like.mode & 0o7777);
  // rename() does nothing if both names are links to the same file.
  if (await isSameFile(file, old)) await rm(old);
  else await renameDurably(old, file);
}

async function linkDurably(from: string, to: string): Promise<void> {
  await makeFolders(posix.dirname(to));
  await link(from, to);
  await fsyncPath(posix.dirname(to));
}

function reappeared(called: string, node: string): Failure {
  return new Failure({
    reason: 'certificate-came-back',
    what: `the file ${called} has reappeared`,
    node,
    why: 'this operation had moved the file away, and someone has put another in its place',
    next: advise`on the node: keep the right one, and move the other away; then resume the operation, or roll it back`,
  });
}

/**
 * A host path inside the file's own directory, so that a rename can reach it. Its mode is 0700 because it holds keys.
 */
function folderBeside(file: string, operation: string): string {
  return posix.join(posix.dirname(file), '.kubectl-etcd', operation);
}

/** Where new certificates and keys are staged. */
export function stagedCertificatesFolder(file: string, operation: string): string {
  return posix.join(folderBeside(file, operation), 'new');
}

/** Where replaced certificates and keys are kept. */
export function oldCertificatesFolder(file: string, operation: string): string {
  return posix.join(folderBeside(file, operation), 'old');
}
