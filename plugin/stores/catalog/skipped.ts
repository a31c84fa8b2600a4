/** Finds and reports what `latest` passes over in a store. */
import { isCompanionFile, isNamedLikeSnapshot } from '../../../core/backups/survey/names.ts';
import { sanitizeClusterName, parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import type { Catalog, ClusterSelector, StoredBackupChainFile } from './catalog.ts';
import { doubtChoiceOf, type Caveat, type DoubtOptions } from './doubts.ts';

export interface SkippedBackup {
  readonly name: string;
  readonly why: string;
  /** See `Caveat`. Default: true. */
  readonly isDoubt?: boolean;
}

/**
 * Broken entries (unfinished, damaged, or without a manifest) whose names indicate a snapshot of this cluster taken
 * between the two times.
 */
export function brokenBackupsBetween(
  afterMs: number,
  beforeMs: number,
  entries: Catalog['entries'],
  cluster: ClusterSelector,
): SkippedBackup[] {
  return entries.flatMap(({ entry }) => {
    const parsedName = entry.kind === 'incomplete' ? parseBackupFileName(entry.name) : undefined;
    if (entry.kind !== 'incomplete' || parsedName === undefined) return [];
    if (parsedName.time.getTime() <= afterMs || parsedName.time.getTime() > beforeMs) return [];
    const isFromOtherCluster =
      cluster !== undefined && !parsedName.cluster.startsWith(sanitizeClusterName(cluster.name));
    // An increment without a manifest is no backup yet, and every few seconds one may be in that state.
    const isDoubt = parsedName.kind !== 'inc' || entry.lacksManifest !== true;
    return isFromOtherCluster ? [] : [{ name: entry.name, why: entry.why, isDoubt }];
  });
}

/** Other tools' backups that were stored between the two times. */
export function foreignBackupsBetween(afterMs: number, beforeMs: number, entries: Catalog['entries']) {
  return entries.flatMap(({ entry: { kind, name, modifiedAt = '' } }) => {
    const isBackup = kind === 'foreign' && isNamedLikeSnapshot(name) && !isCompanionFile(name);
    const storedMs = Date.parse(modifiedAt);
    return isBackup && storedMs > afterMs && storedMs <= beforeMs
      ? { name, why: 'another tool wrote it, so it needs --allow-unsigned' }
      : [];
  });
}

export function describeSkipped({ name, why, isDoubt = true }: SkippedBackup): Caveat {
  return { text: `skipping ${name}, which is newer: ${why}`, isDoubt };
}

/**
 * A node that doesn't answer may have a newer backup on its own disk. It hides nothing if the directory is a shared
 * volume, which shows when several nodes see one file, or another node sees a backup of the silent one.
 */
export function describeUnlistedNodes(
  { entries, failuresByNode }: Catalog,
  deadNodes: readonly string[] = [],
): Caveat[] {
  const isShared = (node: string) =>
    entries.some(
      ({ entry, nodes = [] }) => entry.kind === 'snapshot' && (nodes.length > 1 || entry.manifest.node === node),
    );
  return [...failuresByNode]
    .filter(([node]) => !isShared(node))
    .map(([node, { what }]) => ({
      text: `${node} may have a newer snapshot: ${what}`,
      isDoubt: !deadNodes.includes(node),
    }));
}

const maxRemarks = 5;

export function reportCaveats(
  { store, name }: StoredBackupChainFile,
  caveats: readonly Caveat[],
  options: DoubtOptions,
): void {
  const doubts = caveats.filter(({ isDoubt }) => isDoubt).map(({ text }) => text);
  doubtChoiceOf({ name, url: `${store.url}/${name}` }, doubts, options);
  const remarks = caveats.filter(({ isDoubt }) => !isDoubt);
  for (const { text } of remarks.slice(0, maxRemarks)) options.terminal.note(text);
  if (remarks.length > maxRemarks) options.terminal.note(`skipping ${remarks.length - maxRemarks} more`);
}
