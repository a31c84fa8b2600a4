/** Finds the restores and rebuilds between a cluster's backups, and the revisions that etcd has used twice. Pure. */
import { isQuorumConfirmed } from '../../../core/data/snapshot/confirmed.ts';
import { compareFingerprints } from '../../../core/data/snapshot/increment/fingerprint.ts';
import { cutAt, namedAtCut } from '../../../core/data/snapshot/increment/moments.ts';
import { areRelated, sortByHistory, type ListedBackup } from '../../../core/data/snapshot/lineage.ts';
import type { NamedBackup, SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';

/** A restore or recovery, or a rebuild. It is known only to lie between two backups. */
export interface RestoreEvent {
  readonly kind: 'restore' | 'rebuild';
  readonly after: string;
  /** Null if the store has no backup since. */
  readonly before: string | null;
}

/** @param manifests newest first. */
export function restoresBetween(manifests: readonly SnapshotManifest[]): RestoreEvent[] {
  // Skip backups that could hide a restore or fake one: those that the plugin wrote in between, which have no
  // timeline, and those of a member that was cut off.
  const firstWithLineage = manifests.findLastIndex(({ lineage }) => lineage !== undefined);
  const witnesses = manifests.filter(
    (manifest, index) => isQuorumConfirmed(manifest) && (manifest.lineage !== undefined || index > firstWithLineage),
  );
  return witnesses.flatMap((later, index) => {
    const earlier = witnesses[index + 1];
    const kind = earlier && eventBetween(earlier, later);
    return earlier && kind ? { kind, after: earlier.time, before: later.time } : [];
  });
}

function eventBetween(earlier: SnapshotManifest, later: SnapshotManifest): RestoreEvent['kind'] | undefined {
  const rebuiltAt = later.lineage?.rebuiltAt;
  if (rebuiltAt !== undefined && rebuiltAt !== earlier.lineage?.rebuiltAt) return 'rebuild';
  const hasNewTimeline = (later.lineage?.timeline ?? 0) > (earlier.lineage?.timeline ?? Infinity);
  // Another tool's restore leaves only these signs. Backups that overlap may have their revisions in either order.
  const wentBack = later.revision < earlier.revision && later.time > (earlier.verified?.at ?? earlier.time);
  const hasNewId = later.cluster.etcdClusterId !== earlier.cluster.etcdClusterId;
  return hasNewTimeline || wentBack || hasNewId ? 'restore' : undefined;
}

/** Groups the backups that have no restore between them. @param backups newest first, as is the result. */
export function splitAtRestores<Entry extends NamedBackup>(backups: readonly Entry[]): Entry[][] {
  const restores = restoresBetween(backups.map(({ manifest }) => manifest));
  const restoreCountAt = ({ manifest }: Entry) => restores.filter(({ after }) => after < manifest.time).length;
  return [...Map.groupBy(backups, restoreCountAt).values()];
}

/**
 * A recovery, or a restore without a revision bump, makes etcd give the same revisions to other writes.
 * @param chosen the backup that was picked for the revision.
 * @returns the state that the revision stands for on the other side of such a restore, if there is one.
 */
export function findOtherUseOfRevision(
  revision: number,
  chosen: SnapshotManifest,
  ownBackups: readonly ListedBackup[],
): NamedBackup | undefined {
  // A member that was cut off has low revisions, although nothing was restored.
  const witnesses = ownBackups.filter(
    ({ manifest }) => manifest === chosen || (isQuorumConfirmed(manifest) && areRelated(manifest, chosen)),
  );
  const timelines = splitAtRestores(sortByHistory(witnesses).map(({ entry }) => entry));
  const chosenIndex = timelines.findIndex((timeline) => timeline.some(({ manifest }) => manifest === chosen));
  const lastWriteIn = (timeline: readonly NamedBackup[] = []) =>
    timeline.find(({ manifest }) => manifest.revision === revision)?.manifest ?? {};
  for (const [index, timeline] of timelines.entries()) {
    const closest = timeline.find(({ manifest }) => manifest.revision <= revision);
    if (index === chosenIndex || closest === undefined) continue;
    // A later timeline may have reached the revision since its last backup.
    if (index > chosenIndex && timeline.every(({ manifest }) => manifest.revision < revision)) continue;
    if (compareFingerprints(lastWriteIn(timeline), lastWriteIn(timelines[chosenIndex])) === 'same') continue;
    const holder = timeline.find(({ manifest }) => cutAt(manifest, { revision }) !== undefined);
    return holder === undefined ? closest : namedAtCut(holder, cutAt(holder.manifest, { revision }));
  }
  return undefined;
}
