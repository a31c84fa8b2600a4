/** Opens whatever is at a path on this machine: a file, an archive, a data directory or a folder of backups. */
import { readdir, stat } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { advise, refusalFailure } from '../../../core/base/errors/failure.ts';
import { isFolderAt } from '../../../core/base/files/file-kind.ts';
import { quotedCommand, userCommand } from '../../../core/base/text/shell.ts';
import { manifestPath, readManifest, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { bundleSuffix, parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import { findMemberDatabase } from '../../../core/backups/survey/data-directory.ts';
import { backupName } from '../../../core/backups/survey/describe.ts';
import {
  describeDeltasAfter,
  isCompanionFile,
  isNamedLikeSnapshot,
  lastRevisionOfDelta,
} from '../../../core/backups/survey/names.ts';
import { checkFileSignature, createSignatureChecker, enforceMissingManifest } from '../../stores/catalog/trust.ts';
import type { RequestedMoment } from '../../stores/parse-moment.ts';
import { resolveSnapshotInput } from '../../snapshot-files/find-input.ts';
import { openSnapshotInput } from '../../snapshot-files/open-input.ts';
import type { LocalSnapshot, SnapshotOpenOptions } from '../open-options.ts';
import { chooseSnapshot, openOrChooseInArchive, surveyFiles } from './choose-snapshot.ts';
import { listFolder, localFile } from './folder-files.ts';

/** @throws {Failure} any error from `chooseSnapshot` or `openSnapshotInput`. */
export async function openPath(snapshotRef: string, openOptions: SnapshotOpenOptions): Promise<LocalSnapshot> {
  const input = await resolveSnapshotInput(snapshotRef, openOptions);
  if (input.kind === 'stream') return await openSnapshotInput(input, openOptions);
  const { file, entry } = input;
  const stats = await stat(file).catch(() => undefined);
  if (stats?.isDirectory() === true) return await openFolder(file, openOptions);
  if (stats?.isFile() !== true) return await openOneFile(file, undefined, openOptions);
  refuseDelta(file, userCommand`${dirname(file)}`);
  await refuseManifest(file);
  const deltaWarning = describeDeltasAfter(basename(file), await listNames(dirname(file)));
  if (deltaWarning !== undefined) openOptions.remark(`${file}: ${deltaWarning}`);
  const open = (chosenEntry?: string) => openOneFile(file, chosenEntry, openOptions);
  return await openOrChooseInArchive(localFile(file, stats), { entry, open }, openOptions);
}

export async function openFolder(
  folder: string,
  openOptions: SnapshotOpenOptions,
  moment?: RequestedMoment,
): Promise<LocalSnapshot> {
  const memberDatabase = moment === undefined ? await findMemberDatabase((path) => join(folder, path)) : undefined;
  if (memberDatabase !== undefined) {
    const otherDatabases = (await listNames(folder)).filter((name) => /\.db\b/.test(name) && !isCompanionFile(name));
    if (otherDatabases.length > 0) {
      openOptions.doubtChoice(
        `${folder} is read as a data directory; files such as ${otherDatabases.at(-1)} in it were not examined`,
      );
    }
    return await openOneFile(memberDatabase, undefined, openOptions);
  }
  const { files, warnings } = await listFolder(folder, openOptions.signal);
  warnings.forEach(openOptions.doubtChoice);
  const survey = await surveyFiles(files, openOptions);
  const [firstBackup, ...otherBackups] = survey.backups;
  // If there is at most one backup, skip the selection, and let the command report any problem with the file or folder.
  if (firstBackup === undefined) return await openOneFile(folder, undefined, openOptions);
  if (otherBackups.length === 0 && moment === undefined) {
    if (firstBackup.notApplied !== undefined) openOptions.doubtChoice(`${firstBackup.path}: ${firstBackup.notApplied}`);
    return await openPath(firstBackup.path, openOptions);
  }
  const snapshot = await chooseSnapshot(
    survey,
    { title: folder, moment, open: ({ metadata }, entry) => openOneFile(metadata.path, entry, openOptions) },
    openOptions,
  );
  const needsSignature = openOptions.rejectedVerdicts?.includes('unsigned') === true && snapshot.verdict === undefined;
  if (!needsSignature || (await newestOwnManifest(folder))?.signature === undefined) return snapshot;
  await snapshot[Symbol.asyncDispose]();
  throw refusalFailure({
    reason: 'import-ambiguous',
    what: `${folder} has signed backups, but the newest snapshot in it is unsigned`,
    why: `nothing shows who wrote ${snapshot.title}`,
    next: advise`if you trust that file, name it instead of the folder; for the newest signed backup, use: latest --store ${quotedCommand`${resolve(folder)}`}`,
  });
}

async function openOneFile(
  file: string,
  entry: string | undefined,
  openOptions: SnapshotOpenOptions,
): Promise<LocalSnapshot> {
  const { storeContext, rejectedVerdicts, progress } = openOptions;
  const manifest = rejectedVerdicts && (await readManifest(file));
  if (manifest?.signature !== undefined) progress.wait('checking the signature');
  if (storeContext && rejectedVerdicts && manifest === undefined && (await hasLostManifest(file))) {
    enforceMissingManifest(file, await createSignatureChecker(storeContext), rejectedVerdicts);
  }
  const verdict =
    storeContext &&
    rejectedVerdicts &&
    manifest &&
    (await checkFileSignature(file, manifest, { storeContext, rejectedVerdicts }));
  const snapshot = await openSnapshotInput({ kind: 'file', file, entry }, openOptions);
  return snapshot.hasStaleManifest === true ? snapshot : { ...snapshot, verdict };
}

/**
 * Whether a folder has only backups that we stored. If so, it is treated as a store, where manifests, signatures and
 * increments determine the latest backup.
 */
export async function isOwnStore(folder: string): Promise<boolean> {
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => []);
  const names = entries.map(({ name }) => name);
  const isForeign = (name: string) =>
    !name.startsWith('.') && !isOwnFileName(name) && !isCompanionFile(name) && isNamedLikeSnapshot(name);
  if (names.some(isForeign) || entries.some((entry) => entry.isDirectory() && entry.name !== 'lost+found')) {
    return false;
  }
  return (await newestOwnManifest(folder))?.verified !== undefined;
}

/** Whether a file that has no manifest is named like one of our backups or bundles, and lies among signed ones. */
export async function hasLostManifest(file: string): Promise<boolean> {
  const isOurs = isOwnFileName(basename(file)) || file.endsWith(bundleSuffix);
  return isOurs && (await newestOwnManifest(dirname(file)))?.signature !== undefined;
}

function isOwnFileName(name: string): boolean {
  return parseBackupFileName(name) !== undefined;
}

async function newestOwnManifest(folder: string): Promise<SnapshotManifest | undefined> {
  const names = await listNames(folder);
  const newestName = names.findLast((name) => isOwnFileName(name) && names.includes(manifestPath(name)));
  return newestName === undefined ? undefined : await readManifest(join(folder, newestName)).catch(() => undefined);
}

/**
 * For a folder, returns its only backup, even if that is damaged. Returns any other path unchanged.
 * @throws {Failure} `import-ambiguous`.
 */
export async function findOnlyBackup(
  path: string,
  options: Pick<SnapshotOpenOptions, 'progress' | 'signal'>,
): Promise<string> {
  if (!(await isFolderAt(path))) return path;
  const { backups } = await surveyFiles((await listFolder(path, options.signal)).files, { ...options, identities: [] });
  if (backups.length < 2) return backups[0]?.path ?? path;
  throw refusalFailure({
    reason: 'import-ambiguous',
    what: `${path} contains more than one database`,
    why: backups.slice(0, 20).map(backupName).join(', '),
    next: 'name the one that you mean',
  });
}

/**
 * Refuses a file that is one of Gardener's delta snapshots.
 * @param alternative the argument to suggest instead, which selects the folder or store that contains the file.
 * @throws {Failure} `not-a-database`.
 */
export function refuseDelta(file: string, alternative: string): void {
  const revision = lastRevisionOfDelta(file);
  if (revision !== undefined) {
    throw refusalFailure({
      reason: 'not-a-database',
      what: `${file} is one of Gardener's deltas, not a full snapshot`,
      why: `it has only recent writes, up to revision ${revision}; only Gardener's etcdbrctl can apply them`,
      next: `to use the newest full snapshot without them, give ${alternative} instead`,
    });
  }
}

/** `ls -t | head -n 1` picks the manifest, because that is written last. @throws {Failure} `not-a-database`. */
async function refuseManifest(file: string): Promise<void> {
  const snapshot = file.replace(/\.json$/, '');
  if (snapshot === file || (await readManifest(snapshot).catch(() => undefined)) === undefined) return;
  throw refusalFailure({
    reason: 'not-a-database',
    what: `${file} is a snapshot's manifest`,
    next: `give ${userCommand`${snapshot}`} instead`,
  });
}

async function listNames(folder: string): Promise<string[]> {
  return await readdir(folder).catch(() => []);
}
