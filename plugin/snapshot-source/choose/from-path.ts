/** Opens whatever is at a path on this machine: a file, an archive, a data directory or a folder of backups. */
import { readdir, stat } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { quotedCommand, userCommand } from '../../../core/shell.ts';
import { manifestPath, readManifest, type SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { parseBackupFileName } from '../../../core/snapshot/store-names.ts';
import { findMemberDatabase } from '../../../core/survey/data-directory.ts';
import { backupName } from '../../../core/survey/describe.ts';
import {
  describeDeltasAfter,
  isCompanionFile,
  isNamedLikeSnapshot,
  lastRevisionOfDelta,
} from '../../../core/survey/names.ts';
import { checkFileSignature } from '../../stores/catalog/trust.ts';
import { resolveSnapshotInput } from '../../snapshot-files/find-input.ts';
import { openSnapshotInput } from '../../snapshot-files/open-input.ts';
import type { LocalSnapshot, Opening } from '../opening.ts';
import { chooseSnapshot, openOrChooseInArchive, surveyFiles } from './choose-snapshot.ts';
import { listFolder, localFile } from './folder-files.ts';

/** @throws {Failure} as `chooseSnapshot` and `openSnapshotInput`. */
export async function openPath(given: string, opening: Opening): Promise<LocalSnapshot> {
  const input = await resolveSnapshotInput(given, opening);
  if (input.kind === 'stream') return await openSnapshotInput(input, opening);
  const { file, entry } = input;
  const found = await stat(file).catch(() => undefined);
  if (found?.isDirectory() === true) return await openFolder(file, opening);
  if (found?.isFile() !== true) return await openOneFile(file, undefined, opening);
  refuseDelta(file, userCommand`${dirname(file)}`);
  const notApplied = describeDeltasAfter(basename(file), await namesIn(dirname(file)));
  if (notApplied !== undefined) opening.warn(`${file}: ${notApplied}`);
  const open = (chosen?: string) => openOneFile(file, chosen, opening);
  return await openOrChooseInArchive(localFile(file, found), { entry, open }, opening);
}

export async function openFolder(folder: string, opening: Opening, beforeMs?: number): Promise<LocalSnapshot> {
  const member = beforeMs === undefined ? await findMemberDatabase((path) => join(folder, path)) : undefined;
  if (member !== undefined) {
    const beside = (await namesIn(folder)).filter((name) => /\.db\b/.test(name) && !isCompanionFile(name));
    if (beside.length > 0)
      opening.warn(`${folder} is read as a data directory; files such as ${beside.at(-1)} in it were not examined`);
    return await openOneFile(member, undefined, opening);
  }
  const { files, warnings } = await listFolder(folder, opening.signal);
  warnings.forEach(opening.warn);
  const survey = await surveyFiles(files, opening);
  const [only, ...more] = survey.backups;
  // With nothing to choose, the command itself reports what is wrong with the file or the folder.
  if (only === undefined) return await openOneFile(folder, undefined, opening);
  if (more.length === 0 && beforeMs === undefined) return await openPath(only.path, opening);
  const chosen = await chooseSnapshot(
    survey,
    { title: folder, beforeMs, open: ({ listed }, entry) => openOneFile(listed.path, entry, opening) },
    opening,
  );
  const needsSignature = opening.refused?.includes('unsigned') === true && chosen.verdict === undefined;
  if (!needsSignature || (await newestOwnManifest(folder))?.signature === undefined) return chosen;
  await chosen[Symbol.asyncDispose]();
  throw refusalFailure({
    reason: 'import-ambiguous',
    what: `${folder} has signed backups, but the newest snapshot in it is unsigned`,
    why: `nothing shows who wrote ${chosen.title}`,
    next: advise`if you trust that file, name it instead of the folder; for the newest signed backup, use: latest --store ${quotedCommand`${resolve(folder)}`}`,
  });
}

async function openOneFile(file: string, entry: string | undefined, opening: Opening): Promise<LocalSnapshot> {
  const { parts, refused, progress } = opening;
  const manifest = refused && (await readManifest(file));
  if (manifest?.signature !== undefined) progress.wait('checking the signature');
  const verdict = parts && refused && manifest && (await checkFileSignature(file, manifest, { parts, refused }));
  return { ...(await openSnapshotInput({ kind: 'file', file, entry }, opening)), verdict };
}

/** Whether a folder has only backups that we stored. Their manifests, signatures and increments then decide. */
export async function isOwnStore(folder: string): Promise<boolean> {
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => []);
  const names = entries.map(({ name }) => name);
  const isForeign = (name: string) =>
    !name.startsWith('.') && !isOwn(name) && !isCompanionFile(name) && isNamedLikeSnapshot(name);
  if (names.some(isForeign) || entries.some((each) => each.isDirectory() && each.name !== 'lost+found')) return false;
  return (await newestOwnManifest(folder))?.verified !== undefined;
}

function isOwn(name: string): boolean {
  return parseBackupFileName(name) !== undefined;
}

async function newestOwnManifest(folder: string): Promise<SnapshotManifest | undefined> {
  const names = await namesIn(folder);
  const newest = names.findLast((name) => isOwn(name) && names.includes(manifestPath(name)));
  return newest === undefined ? undefined : await readManifest(join(folder, newest)).catch(() => undefined);
}

/** The only backup in a folder, even if it is damaged; any other path as it is. @throws {Failure} `import-ambiguous`. */
export async function findOnlyBackup(path: string, parts: Pick<Opening, 'progress' | 'signal'>): Promise<string> {
  if ((await stat(path).catch(() => undefined))?.isDirectory() !== true) return path;
  const { backups } = await surveyFiles((await listFolder(path, parts.signal)).files, { ...parts, identities: [] });
  if (backups.length < 2) return backups[0]?.path ?? path;
  throw refusalFailure({
    reason: 'import-ambiguous',
    what: `${path} contains more than one database`,
    why: backups.slice(0, 20).map(backupName).join(', '),
    next: 'name the one that you mean',
  });
}

/** @param instead the argument that means all backups beside the file. @throws {Failure} `not-a-database` for Gardener's deltas. */
export function refuseDelta(file: string, instead: string): void {
  const revision = lastRevisionOfDelta(file);
  if (revision !== undefined)
    throw refusalFailure({
      reason: 'not-a-database',
      what: `${file} is one of Gardener's deltas, not a full snapshot`,
      why: `it has only recent writes, up to revision ${revision}; only Gardener's etcdbrctl can apply them`,
      next: `to use the newest full snapshot without them, give ${instead} instead`,
    });
}

async function namesIn(folder: string): Promise<string[]> {
  return await readdir(folder).catch(() => []);
}
