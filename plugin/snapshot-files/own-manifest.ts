/** Decides whether FILE.json belongs to FILE. Other tools replace a snapshot, and leave our manifest beside it. */
import { stat } from 'node:fs/promises';
import { hashSource } from '../../core/data/database/hash-source.ts';
import { readSummary } from '../../core/data/database/summary.ts';
import { openFile } from '../../core/base/files/source.ts';
import { manifestPath, readManifest, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { isPlainSave } from '../stores/catalog/trust.ts';
import type { PlainSnapshot } from './unpack.ts';

export type SnapshotFile = Pick<PlainSnapshot, 'file' | 'hasStaleManifest'>;

/** @returns undefined if the snapshot has no manifest, or a stale one. @throws {Failure} `manifest-unreadable`. */
export async function readOwnManifest({ file, hasStaleManifest }: SnapshotFile): Promise<SnapshotManifest | undefined> {
  return hasStaleManifest === true ? undefined : await readManifest(file);
}

/** Warns if the manifest is stale. Never throws: errors are reported later, when the file or its manifest is read. */
export async function checkManifestBeside(
  file: string,
  { signal, warn }: { readonly signal: AbortSignal; readonly warn: (text: string) => void },
): Promise<SnapshotFile> {
  const hasStaleManifest = await isReplaced(file, signal).catch(() => false);
  if (hasStaleManifest) warn(`ignoring the stale ${manifestPath(file)}, which describes another snapshot`);
  return { file, hasStaleManifest };
}

/**
 * Only etcd's checksum shows that the file was replaced, not damaged. A manifest that was made for a store is never
 * stale, because its purpose is to reveal a replacement.
 */
async function isReplaced(file: string, signal: AbortSignal): Promise<boolean> {
  const manifest = await readManifest(file);
  if (manifest === undefined || !isPlainSave(manifest)) return false;
  await using source = await openFile(file);
  const { revision, consistentIndex = manifest.raftIndex } = await readSummary(source);
  // Hashing takes seconds, so skip it for a file that looks untouched. Verification still compares the hashes.
  const looksUntouched =
    source.sizeBytes === manifest.sizeBytes &&
    revision === manifest.revision &&
    consistentIndex === manifest.raftIndex &&
    (await stat(file)).mtimeMs <= (await stat(manifestPath(file))).mtimeMs;
  if (looksUntouched) return false;
  const { sha256, trailer } = await hashSource({ source, signal });
  return trailer === 'matches' && sha256 !== manifest.sha256;
}
