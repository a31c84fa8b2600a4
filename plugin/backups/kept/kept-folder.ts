/** The private folder for files that the user didn't name, such as safety snapshots. It has a subfolder for each cluster. */
import { hash } from 'node:crypto';
import { readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { unescape } from 'node:querystring';
import { advise, asFailure, systemErrorCode } from '../../../core/base/errors/failure.ts';
import { manifestPath } from '../../../core/data/snapshot/manifest.ts';
import { accessDirectory } from '../../connect/agent/access-directory.ts';

export interface FileOwner {
  readonly name: string;
  readonly uid: string | undefined;
}

/** Part of the output of `kept list -o json`. */
export interface KeptFile {
  readonly id: string;
  /** The cluster's name. */
  readonly cluster: string;
  readonly what: 'snapshot' | 'old value' | 'partial file';
  readonly sizeBytes: number;
  readonly since: string;
  readonly path: string;
}

/** The agents search this folder for backups too: see agent/inspect/found-backups/locations.ts. */
export function keptFolder(): string {
  return join(accessDirectory(), 'kept');
}

/** Includes the UID, because many clusters have the same name. Escapes the name, which may be a URL. */
export function keptFolderOf({ name, uid }: FileOwner): string {
  const escapedName = encodeURIComponent(name).replace(/^\./, '%2E');
  return join(keptFolder(), uid ? `${escapedName}@${encodeURIComponent(uid.slice(0, 8))}` : escapedName);
}

export function isKeptFileId(id: string): boolean {
  return id.startsWith('file-');
}

/** Lists the files of all clusters, oldest first. @throws {Failure} `file-unwritable` if a folder can't be read. */
export async function listKeptFiles(): Promise<KeptFile[]> {
  const files: KeptFile[] = [];
  for (const folder of await namesIn(keptFolder())) {
    const names = await namesIn(join(keptFolder(), folder));
    for (const name of names) {
      const path = join(keptFolder(), folder, name);
      const what = kindOf(name);
      const stats = await stat(path).catch(() => undefined);
      if (what === undefined || stats?.isFile() !== true) continue;
      const id = `file-${hash('sha256', `${folder}/${name}`).slice(0, 8)}`;
      const cluster = unescape(folder.replace(/@.*/, ''));
      files.push({ id, cluster, what, sizeBytes: stats.size, since: stats.mtime.toISOString(), path });
    }
  }
  return files.sort((a, b) => a.since.localeCompare(b.since));
}

/** Deletes a file and its manifest. @throws {Failure} `file-unwritable`. */
export async function deleteKeptFile({ path }: KeptFile): Promise<void> {
  try {
    await rm(manifestPath(path), { force: true });
    await rm(path, { force: true });
  } catch (error) {
    throw folderFailure(error, `cannot delete ${path}`);
  }
}

/** Undefined for manifests, and for files that aren't ours. */
function kindOf(name: string): KeptFile['what'] | undefined {
  if (/\.value(\.age)?$/.test(name)) return 'old value';
  if (/\.db(\.zst\.age)?$/.test(name)) return 'snapshot';
  return name.endsWith('.part') ? 'partial file' : undefined;
}

async function namesIn(folder: string): Promise<string[]> {
  return await readdir(folder).catch((error: unknown) => {
    if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return [];
    throw folderFailure(error, `cannot read ${folder}`);
  });
}

function folderFailure(error: unknown, what: string) {
  const next = advise`check who owns the folder: $ ls -ld ${keptFolder()}`;
  return asFailure(error, { reason: 'file-unwritable', what, next });
}
