import { rm } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { advise, Failure } from '../../../core/failure.ts';
import type { DataDirectories } from '../../../core/operation/plan.ts';
import { resetDataGuard } from '../../data-guard/block-start.ts';
import { pathExists, renameDurably } from '../../host/fs/durable.ts';
import {
  anyExists,
  removeFolderIfEmpty,
  makeFolder,
  moveDirectoryEntries,
  moveDurably,
  listDirectory,
  assertDatabaseNotLocked,
  dataAlreadyRolledBackRefusal,
  walFiles,
} from './move-data.ts';
import { operationDataPaths, type StepContext, type StepDriver } from './step.ts';

/**
 * The commit point: moves the old member data aside and the new data into place. `member` takes one rename. A separate
 * WAL directory may be a mount point, so it is moved first, file by file. Progress is read from the disk: the exchange
 * has begun once the `kept` directory exists, even if there was nothing to keep. An exchange that was rolled back never
 * starts again.
 */
export const swapDataDirStep: StepDriver<'exchange'> = {
  apply: async ({ places }, context) => {
    const at = await resolved(places, context);
    await assertDatabaseNotLocked(places, at.member, context);
    await resetDataGuard(places.dataDir, context);
    if (await anyExists([at.undone, ...(at.wal === undefined ? [] : [at.wal.leaving, at.wal.undone])]))
      throw dataAlreadyRolledBackRefusal(places, context.node);
    const built = join(at.built, 'member');
    // Check for both the new database and the new WAL before moving anything: a new database with an old WAL is worse
    // than all old or all new data.
    if (at.wal !== undefined && !(await anyExists([at.wal.built, at.wal.kept]))) throw lost(places, context.node);
    if (!(await anyExists([built, at.kept]))) throw lost(places, context.node);
    if (at.wal !== undefined) await exchangeFiles(at.wal);
    if (await pathExists(built)) {
      await makeFolder(at.kept);
      if (await pathExists(at.member)) await moveDurably(at.member, join(at.kept, 'member'));
      await moveDurably(built, at.member);
    } else if (!(await pathExists(at.member))) throw lost(places, context.node);
    await rm(at.built, { recursive: true, force: true });
  },

  undo: async ({ places }, context) => {
    const at = await resolved(places, context);
    // If nothing was moved yet, the old data may legitimately be in use: someone may have put etcd's manifest back.
    if (await anyExists([at.kept, ...(at.wal === undefined ? [] : [at.wal.kept])]))
      await assertDatabaseNotLocked(places, at.member, context);
    await resetDataGuard(places.dataDir, context);
    const undone = join(at.undone, 'member');
    const exchanged = (await pathExists(at.kept)) && !(await pathExists(join(at.built, 'member')));
    if (exchanged && (await pathExists(at.member)) && !(await pathExists(undone))) await moveDurably(at.member, undone);
    const kept = join(at.kept, 'member');
    if (await pathExists(kept)) await moveDurably(kept, at.member);
    await removeFolderIfEmpty(at.kept);
    if (at.wal !== undefined) await bringBackFiles(at.wal);
  },
};

interface WalPlaces {
  readonly wal: string;
  readonly built: string;
  readonly entering: string;
  readonly kept: string;
  readonly leaving: string;
  readonly undone: string;
}

/** The paths as the agent sees them. */
async function resolved(places: DataDirectories, { root }: StepContext) {
  const beside = operationDataPaths(places);
  const here = (path: string) => root.here(path);
  const { walDir } = places;
  const { builtWal, keptWal, undoneWal } = beside;
  const wal: WalPlaces | undefined =
    walDir === undefined || builtWal === undefined || keptWal === undefined || undoneWal === undefined
      ? undefined
      : {
          wal: await here(walDir),
          built: await here(builtWal),
          entering: await here(`${builtWal}.entering`),
          kept: await here(keptWal),
          leaving: await here(`${undoneWal}.leaving`),
          undone: await here(undoneWal),
        };
  return {
    member: await here(posix.join(places.dataDir, 'member')),
    built: await here(beside.built),
    kept: await here(beside.kept),
    undone: await here(beside.undone),
    wal,
  };
}

/**
 * Swaps the WAL files. Safe to repeat: the directory holds old files until `built` is renamed to `entering`, and new
 * ones afterwards.
 */
async function exchangeFiles({ wal, built, entering, kept }: WalPlaces): Promise<void> {
  if (await pathExists(built)) {
    await makeFolder(kept);
    await moveDirectoryEntries(await walFiles(wal), wal, kept);
    await renameDurably(built, entering);
  }
  await moveDirectoryEntries(await listDirectory(entering), entering, wal);
  await removeFolderIfEmpty(entering);
}

/**
 * The reverse of `exchangeFiles`: until `leaving` is renamed to `undone`, the files in the directory are new;
 * afterwards they are old.
 */
async function bringBackFiles({ wal, built, entering, kept, leaving, undone }: WalPlaces): Promise<void> {
  const begun = (await pathExists(kept)) && !(await pathExists(built));
  if (begun && !(await pathExists(undone))) {
    if (await pathExists(entering)) await renameDurably(entering, leaving);
    await makeFolder(leaving);
    await moveDirectoryEntries(await walFiles(wal), wal, leaving);
    await renameDurably(leaving, undone);
  }
  await moveDirectoryEntries(await listDirectory(kept), kept, wal);
  await removeFolderIfEmpty(kept);
}

function lost({ dataDir, besideData }: DataDirectories, node: string): Failure {
  return new Failure({
    reason: 'data-lost',
    what: `${dataDir} has no member folder, and no new data was built for it`,
    node,
    why: `someone has removed the data from ${besideData}`,
    next: advise`put the old data back: $ kubectl etcd operation rollback`,
  });
}
