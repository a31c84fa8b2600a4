import { posix } from 'node:path';
import type { BundleFile } from '../../../core/bundle/bundle.ts';
import { accessStateFolder } from '../../../core/bundle/lacks.ts';
import { historyAfterRebuild, historyFile } from '../../../core/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';

/**
 * Tells a new machine's agent which backups the rebuilt cluster descends from. Only an agent that gets the old CA can
 * recognize them.
 * @param files the other files that the machine gets.
 */
export function inheritedHistoryFiles(
  files: readonly BundleFile[],
  manifest: SnapshotManifest | undefined,
): BundleFile[] {
  if (!files.some(({ path }) => path === `${accessStateFolder}/ca.key`)) return [];
  const bytes = Buffer.from(JSON.stringify(historyAfterRebuild(manifest?.lineage, new Date())));
  return [{ path: posix.join(accessStateFolder, '..', historyFile), mode: 0o600, bytes }];
}
