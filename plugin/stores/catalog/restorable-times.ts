/** Works out which times a store can go back to, and when the cluster was restored or rebuilt. Pure. */
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/data/snapshot/confirmed.ts';
import { joinRanges, restorableRanges, type RestorableRange } from '../../../core/data/snapshot/increment/moments.ts';
import { areRelated, isOfEarlierTimeline, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import { isSameCluster } from '../../../core/data/snapshot/manifest.ts';
import type { Catalog, ClusterSelector, StoredBackupChainFile } from './catalog.ts';
import { mayUseEndpointSaves, whyNotCounted } from './counted.ts';
import { belongsToCluster, withAncestorsIn } from './latest.ts';
import { restoresBetween, splitAtRestores, type RestoreEvent } from './restores.ts';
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
      ranges: rangesOf(backups).map(({ fromMs, toMs }) => ({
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
function rangesOf(backups: readonly StoredBackupChainFile[]): RestorableRange[] {
  return splitAtRestores(backups)
    .flatMap((timeline) => {
      // A chain never spans the folders of several nodes.
      const folders = [...Map.groupBy(timeline, ({ store }) => store).values()];
      return joinRanges(folders.flatMap((folder) => restorableRanges(folder)));
    })
    .sort((a, b) => b.fromMs - a.fromMs);
}
