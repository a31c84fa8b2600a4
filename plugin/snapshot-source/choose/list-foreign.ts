/** Identifies the backups of other tools for `snapshot list`. Verifies nothing, and asks for no key. */
import { stat } from 'node:fs/promises';
import { dirname, relative } from 'node:path';
import type { SurveyedBackup } from '../../../core/base/protocol/found-backups.ts';
import type { Catalog } from '../../stores/catalog/catalog.ts';
import type { StoreConnections } from '../../stores/store-connections.ts';
import type { SnapshotOpenOptions } from '../open-options.ts';
import { surveyFiles } from './choose-snapshot.ts';
import { listFolder, localFile } from './folder-files.ts';
import { listForeignFiles } from './store-files.ts';

/**
 * @param path the local path, if the store is a folder or archive on this machine. Its subfolders are searched too.
 * @returns the backups. Each `path` is relative to the store, or is a URL for a file in a remote subfolder.
 */
export async function listForeignBackups(
  {
    catalog,
    all,
    path,
  }: Pick<StoreConnections, 'all'> & { readonly catalog: Catalog; readonly path: string | undefined },
  options: Pick<SnapshotOpenOptions, 'progress' | 'signal' | 'terminal'>,
): Promise<(SurveyedBackup & { readonly node?: string | undefined })[]> {
  const ownNames = new Set(catalog.entries.flatMap(({ entry }) => (entry.kind === 'foreign' ? [] : entry.name)));
  const surveyOptions = { ...options, identities: [] };
  if (path === undefined) {
    const { files, warnings } = await listForeignFiles({ ...catalog, all }, options.signal);
    for (const warning of warnings) options.terminal.doubt(warning);
    const survey = await surveyFiles(
      files.filter(({ name }) => !ownNames.has(name)),
      surveyOptions,
    );
    return survey.backups.map((backup) => {
      const { name, store } = survey.fileOf(backup);
      return { ...backup, path: store.node === undefined ? backup.path : name, node: store.node };
    });
  }
  const stats = await stat(path);
  const rootFolder = stats.isFile() ? dirname(path) : path;
  const listing = stats.isFile()
    ? { files: [localFile(path, stats)], warnings: [] }
    : await listFolder(path, options.signal);
  for (const warning of listing.warnings) options.terminal.doubt(warning);
  // Skip dot files, because a store uses such names for files that are still being written.
  const isForeign = (name: string) => !ownNames.has(name) && !name.startsWith('.');
  const { backups } = await surveyFiles(
    listing.files.filter(({ metadata }) => isForeign(relative(rootFolder, metadata.path))),
    surveyOptions,
  );
  return backups.map((backup) => ({ ...backup, path: relative(rootFolder, backup.path) }));
}
