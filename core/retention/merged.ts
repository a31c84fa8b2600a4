/** Finds the increments that a later, merged increment has made redundant. Pure. */
import { BackupChains } from '../snapshot/increment/chain.ts';
import type { SnapshotManifest, NamedBackup } from '../snapshot/manifest.ts';

/**
 * How long replaced increments stay after a merge, so that a restore that has already chosen them can still fetch them.
 */
const graceMs = 15 * 60_000;

/**
 * @param stored one schedule's verified backups in one store, without those that are in doubt.
 * @param isInUse whether somebody is reading that file.
 * @returns the increments to delete, newest first, so that an interruption leaves no increment without its chain.
 */
export function findSupersededIncrementals<Entry extends NamedBackup>(
  stored: readonly Entry[],
  { nowMs, isInUse }: { readonly nowMs: number; readonly isInUse: (name: string) => boolean },
): readonly Entry[] {
  const chains = new BackupChains(stored);
  const merges = stored.filter(
    ({ manifest }) => manifest.increment?.merged === true && msOf(manifest) < nowMs - graceMs,
  );
  const isRedundant = ({ name, manifest }: Entry) =>
    !isInUse(name) &&
    merges.some((merge) => replaces(merge.manifest, manifest) && typeof chains.of(merge) !== 'string');
  const redundant = new Map(stored.filter(isRedundant).map((entry) => [entry.name, entry]));
  // Keep every increment that a remaining increment builds on. The loop also visits the entries that it adds.
  const remaining = stored.filter(({ name }) => !redundant.has(name));
  for (const { manifest } of remaining) {
    const needed = redundant.get(manifest.increment?.after?.name ?? '');
    if (needed === undefined) continue;
    redundant.delete(needed.name);
    remaining.push(needed);
  }
  return [...redundant.values()].sort((one, other) => msOf(other.manifest) - msOf(one.manifest));
}

function replaces(merge: SnapshotManifest, small: SnapshotManifest): boolean {
  if (merge.increment?.after === undefined || small.increment === undefined || small.increment.merged === true)
    return false;
  return (
    small.increment.from >= merge.increment.from &&
    small.revision <= merge.revision &&
    small.cluster.etcdClusterId === merge.cluster.etcdClusterId &&
    msOf(small) > Date.parse(merge.increment.after.time) &&
    msOf(small) < msOf(merge)
  );
}

function msOf({ time }: SnapshotManifest): number {
  return Date.parse(time);
}
