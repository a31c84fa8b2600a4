import { posix } from 'node:path';
import { advise, Failure } from '../../../core/failure.ts';
import type { DataDirectories } from '../../../core/operation/plan.ts';
import { resetDataGuard } from '../../data-guard/block-start.ts';
import { pathExists, renameDurably } from '../../host/fs/durable.ts';
import {
  anyExists,
  removeFolderIfEmpty,
  makeFolder,
  moveDirectoryEntries,
  listDirectory,
  assertDatabaseNotLocked,
  dataAlreadyRolledBackRefusal,
  walFiles,
} from './move-data.ts';
import { operationDataPaths, type StepContext, type StepDriver } from './step.ts';

/**
 * Moves the old member data aside, WAL first, without replacing it. Files are collected in `….moving`, which is renamed
 * once complete, even if there was nothing to move. Before that rename, any files in the original location are old;
 * after it, they are new.
 */
export const moveOldMemberDataStep: StepDriver<'set-aside'> = {
  apply: async ({ places, hadMember }, context) => {
    const [data, ...wal] = await piecesOf(places, context);
    await assertDatabaseNotLocked(places, data.here('member'), context);
    await resetDataGuard(places.dataDir, context);
    if (await anyExists([data, ...wal].map(({ undone }) => undone)))
      throw dataAlreadyRolledBackRefusal(places, context.node);
    if (hadMember && !(await anyExists([data.here('member'), data.moving, data.kept])))
      throw gone(places, context.node);
    for (const piece of [...wal, data]) await moveAside(piece);
  },

  undo: async ({ places }, context) => {
    const pieces = await piecesOf(places, context);
    // If nothing was moved yet, the old data may legitimately be in use: someone may have put etcd's manifest back.
    if (await anyExists(pieces.flatMap(({ moving, kept }) => [moving, kept])))
      await assertDatabaseNotLocked(places, pieces[0].here('member'), context);
    await resetDataGuard(places.dataDir, context);
    for (const piece of pieces) await moveBack(piece);
  },
};

/**
 * A directory, the member's files in it, and their destinations on the same file system. Paths are as the agent sees
 * them.
 */
interface Piece {
  readonly folder: string;
  readonly here: (name: string) => string;
  readonly names: () => Promise<string[]>;
  readonly moving: string;
  readonly kept: string;
  readonly undone: string;
}

async function piecesOf(places: DataDirectories, { root }: StepContext): Promise<[data: Piece, ...wal: Piece[]]> {
  const { kept, keptWal, undone, undoneWal } = operationDataPaths(places);
  const piece = async (
    folder: string,
    namesOf: (directory: string) => Promise<string[]>,
    to: { readonly kept: string; readonly undone: string },
  ): Promise<Piece> => {
    const directory = await root.here(folder);
    return {
      folder: directory,
      here: (name) => posix.join(directory, name),
      names: () => namesOf(directory),
      moving: await root.here(`${to.kept}.moving`),
      kept: await root.here(to.kept),
      undone: await root.here(to.undone),
    };
  };
  const member = async (directory: string) => (await listDirectory(directory)).filter((name) => name === 'member');
  const data = await piece(places.dataDir, member, { kept, undone });
  if (places.walDir === undefined || keptWal === undefined || undoneWal === undefined) return [data];
  return [data, await piece(places.walDir, walFiles, { kept: keptWal, undone: undoneWal })];
}

async function moveAside({ folder, names, moving, kept }: Piece): Promise<void> {
  if (await pathExists(kept)) return;
  await makeFolder(moving);
  await moveDirectoryEntries(await names(), folder, moving);
  await renameDurably(moving, kept);
}

/** Moves any new files to `undone`, again by way of a `.moving` directory, then restores the old files. */
async function moveBack({ folder, names, moving, kept, undone }: Piece): Promise<void> {
  if (await pathExists(kept)) {
    const leaving = `${undone}.moving`;
    if (!(await pathExists(undone))) {
      await makeFolder(leaving);
      await moveDirectoryEntries(await names(), folder, leaving);
      await renameDurably(leaving, undone);
    }
    await renameDurably(kept, moving);
  }
  await moveDirectoryEntries(await listDirectory(moving), moving, folder);
  await removeFolderIfEmpty(moving);
  // Remove `undone` if there were no new files.
  await removeFolderIfEmpty(undone);
}

function gone({ dataDir }: DataDirectories, node: string): Failure {
  return new Failure({
    reason: 'data-lost',
    what: `${dataDir} no longer contains a member's data`,
    node,
    why: 'the data existed when the operation was planned, and no step has moved it',
    next: advise`find out what happened to the data; then: $ kubectl etcd operation rollback; then run the original command again`,
  });
}
