import type { RunRecord } from '../../core/backup/node-state.ts';
import { whyForeignSnapshot, type SnapshotOwner } from '../../core/retention/own.ts';
import { readCatalogEntry } from '../../core/snapshot/catalog.ts';
import { describeSizeDrop, type SnapshotContentStats } from '../../core/snapshot/holds-less.ts';
import { isOfEarlierTimeline } from '../../core/snapshot/lineage.ts';
import { listPeriod, listSnapshotFiles, type ListedFiles } from '../../core/snapshot/list-files.ts';
import { manifestPath, type SnapshotManifest } from '../../core/snapshot/manifest.ts';
import {
  sanitizeClusterName,
  parseBackupFileName,
  parseTimeFromName,
  snapshotNamePrefix,
} from '../../core/snapshot/store-names.ts';
import type { Store, StoredFile } from '../../core/store/store.ts';
import { snapshotNameOf, type StoredSnapshot } from './retain.ts';

/**
 * Limit on manifests to read. If this many belong to similarly named clusters or other signers, assume that the store
 * isn't ours.
 */
const mostRead = 20;

/** What this node knows about a store. The search begins at the last recorded backup, and lists everything if need be. */
export interface KnownBackups {
  readonly runs: readonly RunRecord[];
  /** The names of the schedules that write to the store. */
  readonly schedules: readonly string[];
}

/**
 * Finds the snapshots to compare a new snapshot with. Returns this cluster's newest snapshot that was complete at
 * `begun`. If that snapshot was itself flagged for holding far less data, the larger snapshot it was compared with is
 * returned too, as the first item. The warning therefore persists until a snapshot is as large again, or someone
 * deletes the larger snapshot. Returns nothing after a restore: the user has chosen that data.
 */
export async function findEarlierSnapshots(options: {
  readonly store: Store;
  readonly own: SnapshotOwner;
  readonly begun: Date;
  readonly known: KnownBackups;
  readonly onRead?: (manifest: SnapshotManifest) => void;
  readonly signal: AbortSignal;
}): Promise<readonly StoredSnapshot[]> {
  const { store, own, begun, signal } = options;
  const prefix = sanitizeClusterName(own.cluster.name);
  // Increments have no key counts.
  const isFull = (name: string) => {
    const named = parseBackupFileName(snapshotNameOf(name));
    return named?.kind === 'db' && named.cluster.startsWith(prefix);
  };
  const read = async (name: string, files: ListedFiles): Promise<StoredSnapshot[]> => {
    const entry = await readCatalogEntry({ store, name, files, signal });
    if (entry?.kind === 'snapshot') options.onRead?.(entry.manifest);
    return entry?.kind === 'snapshot' && whyForeignSnapshot(entry, own) === undefined ? [entry] : [];
  };
  const findIn = async (files: ListedFiles): Promise<readonly StoredSnapshot[] | undefined> => {
    const names = [...files.keys()].filter((name) => files.has(manifestPath(name)) && isFull(name));
    // The agents know their last backups, whatever times are in the names.
    const numberOf = (name: string) => own.history.heads.find((head) => head.name === name)?.number ?? 0;
    names.sort((one, other) => numberOf(other) - numberOf(one) || parseTimeFromName(other) - parseTimeFromName(one));
    for (const name of names.slice(0, mostRead)) {
      const [newest] = await read(name, files);
      const { verified, holdsLess, lineage } = newest?.manifest ?? {};
      if (newest === undefined || verified === undefined) continue;
      // A numbered backup is in `own.history` only if it was complete when the new one began.
      if (lineage === undefined && Date.parse(verified.at) > begun.getTime()) continue;
      if (isOfEarlierTimeline(newest.manifest, own.history)) return [];
      if (holdsLess === undefined) return [newest];
      return [...(await read(holdsLess.than, await listSnapshotFiles(store, holdsLess.than, signal))), newest];
    }
    return undefined;
  };
  const { runs, schedules } = options.known;
  const last = runs.findLast(({ kind, name }) => kind === 'backup' && name !== undefined);
  if (last !== undefined) {
    const fromMs = Math.min(parseTimeFromName(last.name ?? ''), begun.getTime());
    const prefixes = [prefix, ...schedules.map((name) => snapshotNamePrefix(own.cluster.name, name))];
    const found = await findIn(await listPeriod(store, { prefixes, fromMs }, signal));
    if (found !== undefined) return found;
  }
  const all = new Map<string, StoredFile>();
  for await (const file of store.list(signal)) if (isFull(file.name)) all.set(file.name, file);
  return (await findIn(all)) ?? [];
}

/** Finds the first snapshot in `before` that holds far more data than `one`, and describes the difference. */
export function detectSnapshotShrinkage(
  one: SnapshotContentStats,
  before: readonly StoredSnapshot[],
): SnapshotManifest['holdsLess'] {
  for (const { name, manifest } of before) {
    const why = describeSizeDrop(one, manifest);
    if (why !== undefined) return { than: name, why };
  }
  return undefined;
}
