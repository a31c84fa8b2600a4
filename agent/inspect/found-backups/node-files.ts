/** Gives the search for existing backups access to this node's files. */
import { lstat } from 'node:fs/promises';
import { posix } from 'node:path';
import { streamFileChunks } from '../../../core/base/files/file-bytes.ts';
import { openFile, type RandomAccessSource } from '../../../core/base/files/source.ts';
import type { SurveyedBackup } from '../../../core/base/protocol/found-backups.ts';
import { unpackToScratch, type BackupFile, type OpenScratch } from '../../../core/backups/survey/examine-file.ts';
import {
  extractThirdPartySnapshot,
  formatProbeLengthBytes,
  looksLikeBbolt,
} from '../../../core/backups/unpack/read-foreign.ts';
import { readFilesystemStats } from '../../host/fs/disk.ts';
import { openScratchFile } from '../../../core/base/files/unlinked-file.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import type { BackupCandidate } from './search.ts';

/** The part of the free space that an unpacked file may take. */
const maxScratchFraction = 0.1;

export function candidateDatabasePath({ kind, path }: Pick<BackupCandidate, 'kind' | 'path'>): string {
  return kind === 'file' ? path : posix.join(path, 'snap/db');
}

/**
 * Converts search results to backup files, skipping any data directory that a running etcd is using.
 * @param trustedUids the users who may own a file without it being flagged as `isOpenToOthers`.
 */
export async function toBackupFiles(
  candidates: readonly BackupCandidate[],
  trustedUids: ReadonlySet<number>,
  root: HostFilesystem,
): Promise<BackupFile[]> {
  const isWritableByOthers = createWritableCheck(trustedUids, root);
  const files: BackupFile[] = [];
  for (const candidate of candidates) {
    const path = await root.canonical(candidateDatabasePath(candidate));
    const file = await root.localPath(path);
    if (candidate.kind === 'data-directory' && (await findLockHolderPid(file, root)) !== undefined) continue;
    files.push({
      metadata: { ...candidate, isOpenToOthers: await isWritableByOthers(path) },
      open: () => openFile(file),
      read: (signal) => streamFileChunks(file, signal),
    });
  }
  return files;
}

export function scratchIn(folder: string): OpenScratch {
  return async () => {
    const maxBytes = Math.floor((await readFilesystemStats(folder)).freeBytes * maxScratchFraction);
    const handle = await openScratchFile(folder, maxBytes);
    return handle && { handle, maxBytes };
  };
}

/** Opens a backup's database, unpacking it if necessary. */
export async function openPlainDatabase(
  backup: SurveyedBackup,
  dependencies: { readonly root: HostFilesystem; readonly openScratch: OpenScratch; readonly signal: AbortSignal },
): Promise<RandomAccessSource> {
  const { root, signal } = dependencies;
  const path = candidateDatabasePath(backup);
  const file = await root.localPath(path);
  if (looksLikeBbolt(await root.firstBytes(path, formatProbeLengthBytes))) return await openFile(file);
  const { bytes } = extractThirdPartySnapshot(streamFileChunks(file, signal), { identities: [], entry: backup.entry });
  return await unpackToScratch(bytes, dependencies);
}

/**
 * Creates a check for whether an untrusted user can write to a canonical path, or replace it through a parent folder.
 * This matters because anyone who can tamper with a snapshot controls the cluster once it is restored.
 */
export function createWritableCheck(
  trustedUids: ReadonlySet<number>,
  root: HostFilesystem,
): (path: string) => Promise<boolean> {
  const cache = new Map([['/', false]]);
  async function isWritableByOthers(path: string): Promise<boolean> {
    const stats = await lstat(await root.localPath(path));
    const isSticky = stats.isDirectory() && (stats.mode & 0o1000) !== 0;
    const isWritable = (stats.mode & (stats.gid === 0 ? 0o002 : 0o022)) !== 0;
    return !trustedUids.has(stats.uid) || (isWritable && !isSticky) || (await checkCached(posix.dirname(path)));
  }
  async function checkCached(path: string): Promise<boolean> {
    const result = cache.get(path) ?? (await isWritableByOthers(path).catch(() => true));
    cache.set(path, result);
    return result;
  }
  return checkCached;
}
