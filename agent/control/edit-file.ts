/** Edits a configuration file temporarily, keeping the original. */
import { readFile } from 'node:fs/promises';
import { decodeFile, encodeLikeOriginal } from '../../core/base/files/text-file.ts';
import { linkDurably, writeDurably, renameDurably } from '../../core/base/files/durable.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';

/** The host paths of a file and of its backup. */
export interface FileWithBackupPath {
  readonly file: string;
  /** Where the original is kept; must be on the same file system. */
  readonly aside: string;
}

/** Keeps the original as a hard link, then replaces the file atomically. Safe to repeat after a crash. */
export async function editFileWithBackup(
  paths: FileWithBackupPath,
  edit: (text: string) => string,
  root: HostFilesystem,
): Promise<void> {
  const { file, aside } = await resolvePaths(paths, root);
  if (!(await pathExists(aside))) await linkDurably(file, aside);
  const original = await readFile(aside);
  await writeDurably(file, encodeLikeOriginal(original, edit(decodeFile(original))), { permissionsFrom: aside });
}

/** Puts the original back, if one was kept. */
export async function restoreOriginal(paths: FileWithBackupPath, root: HostFilesystem): Promise<void> {
  const { file, aside } = await resolvePaths(paths, root);
  if (await pathExists(aside)) await renameDurably(aside, file);
}

async function resolvePaths({ file, aside }: FileWithBackupPath, root: HostFilesystem): Promise<FileWithBackupPath> {
  return { file: await root.localPath(file), aside: await root.localPath(aside) };
}
