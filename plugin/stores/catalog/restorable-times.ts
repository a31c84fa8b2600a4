/** Works out which times a store can go back to, and when the cluster was restored or rebuilt. Pure. */
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/data/snapshot/confirmed.ts';
import { joinRanges, restorableRanges, type RestorableRange } from '../../../core/data/snapshot/increment/moments.ts';
import { areRelated, isOfEarlierTimeline, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import { isSameCluster, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { Catalog, ClusterSelector, StoredBackupChainFile } from './catalog.ts';
import { mayUseEndpointSaves, whyNotCounted } from './counted.ts';
import { belongsToCluster, withAncestorsIn } from './latest.ts';
import type { SignatureChecker } from './trust.ts';

/** What the backups of one cluster can restore. A contract with scripts: times are RFC 3339, and lists newest first. */
export interface RestorableTimes {
  readonly cluster: { readonly name: string; readonly uid: string | null };
  /** The newest backup, which tells a cluster from its copies. */
  readonly newest: string;
  /** Every second of a range can be restored, but for gaps of up to ten seconds. If `from` equals `to`, the range is a single state. */
  readonly ranges: readonly { readonly from: string; readonly to: string }[];
  readonly restores: readonly RestoreEvent[];
}

/** A restore or recovery, or a rebuild. It is known only to lie between two backups. */
export interface RestoreEvent {
  readonly kind: 'restore' | 'rebuild';
  readonly after: string;
  /** Null if the store has no backup since. */
  readonly before: string | null;
}

/**
 * Considers only the backups that `latest` may use.
 * @returns one item for the given cluster. If the cluster is unknown, one for each cluster and each of its copies.
 */
export function findRestorableTimes(
  catalog: Catalog,
  options: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker },
): RestorableTimes[] {
  const cluster = withAncestorsIn(catalog.entries, options);
  const trust = { ...options.trust, acceptsEndpointSaves: mayUseEndpointSaves(catalog, options) };
  const counted = catalog.entries
    .flatMap(({ store, entry }) => (entry.kind === 'snapshot' ? { ...entry, store } : []))
    .filter(({ manifest }) => cluster === undefined || belongsToCluster(manifest, cluster))
    .filter(({ manifest }) => whyNotCounted(manifest, cluster, trust) === undefined);
  const groups: [StoredBackupChainFile, ...StoredBackupChainFile[]][] = [];
  for (const { entry: backup } of sortByHistory(counted)) {
    const { manifest } = backup;
    if (!isQuorumConfirmed(manifest) && counted.some((other) => isSnapshotSuperseded(manifest, other.manifest))) {
      continue;
    }
    const group = groups.find(
      ([{ manifest: newest }]) =>
        cluster?.history !== undefined ||
        (isSameCluster(newest.cluster, manifest.cluster) && areRelated(newest, manifest)),
    );
    if (group === undefined) groups.push([backup]);
    else group.push(backup);
  }
  return groups.map((backups) => {
    const [{ name, manifest }] = backups;
    const restores = restoresBetween(backups.map((backup) => backup.manifest));
    const hasNoBackupSince = cluster?.history !== undefined && isOfEarlierTimeline(manifest, cluster.history);
    const isRebuilt = Date.parse(cluster?.history?.rebuilt?.at ?? '') > Date.parse(manifest.time);
    return {
      cluster: { name: manifest.cluster.name, uid: manifest.cluster.uid ?? null },
      newest: name,
      ranges: rangesOf(backups, restores).map(({ fromMs, toMs }) => ({
        from: new Date(fromMs).toISOString(),
        to: new Date(toMs).toISOString(),
      })),
      restores: [
        ...(hasNoBackupSince
          ? [{ kind: isRebuilt ? 'rebuild' : 'restore', after: manifest.time, before: null } as const]
          : []),
        ...restores,
      ],
    };
  });
}

/** Newest first. A range ends at each restore, however short that was. */
function rangesOf(backups: readonly StoredBackupChainFile[], restores: readonly RestoreEvent[]): RestorableRange[] {
  const eras = Map.groupBy(backups, ({ manifest }) => restores.filter(({ after }) => after < manifest.time).length);
  return [...eras.values()]
    .flatMap((era) => {
      // A chain never spans the folders of several nodes.
      const folders = [...Map.groupBy(era, ({ store }) => store).values()];
      return joinRanges(folders.flatMap((folder) => restorableRanges(folder)));
    })
    .sort((a, b) => b.fromMs - a.fromMs);
}

/** @param manifests newest first. */
function restoresBetween(manifests: readonly SnapshotManifest[]): RestoreEvent[] {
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
