import type { DrillReport } from '../../../core/backups/drill-messages.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { whyForeignSnapshot, type SnapshotOwner } from '../../../core/backups/retention/ownership.ts';
import { iterateSnapshots, type CatalogEntry } from '../../../core/backups/catalog.ts';
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/data/snapshot/confirmed.ts';
import { BackupChains } from '../../../core/data/snapshot/increment/chain.ts';
import { isNewestOfListing, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import { isSameCluster } from '../../../core/data/snapshot/manifest.ts';
import type { Store } from '../../../core/backups/store/store.ts';

type Snapshot = Extract<CatalogEntry, { kind: 'snapshot' }>;

interface DrillTarget {
  readonly entry: Snapshot;
  /** For an increment, its whole chain, full snapshot first. Otherwise just the snapshot. */
  readonly links: readonly Snapshot[];
  /** The first few newer snapshots of this cluster that were skipped, with reasons. */
  readonly skipped: NonNullable<DrillReport['skipped']>;
}

const maxSkipped = 5;
/** How many manifests to read before the first attempt to choose. Doubles after each attempt. */
const firstBatchSize = 64;

/**
 * The snapshot that a restore would choose: the newest that belongs to this cluster, is verified, and is signed by this
 * installation.
 * @throws {Failure} `no-snapshot`.
 */
export async function findBackupToDrill(
  store: Store,
  { owner, node }: { readonly owner: SnapshotOwner; readonly node: string },
  signal: AbortSignal,
): Promise<DrillTarget> {
  const entries: CatalogEntry[] = [];
  let batchSize = firstBatchSize;
  for await (const entry of iterateSnapshots(store, { signal })) {
    if (entries.push(entry) < batchSize || entry.kind !== 'snapshot') continue;
    batchSize *= 2;
    const { target, hasBrokenChain } = chooseTarget(entries, owner);
    // Keep reading unless the choice is certain. Unread backups could complete a broken chain, or have more data than
    // an unconfirmed backup.
    if (target === undefined || hasBrokenChain || !isQuorumConfirmed(target.entry.manifest)) continue;
    const listing = { store: store.url, node, listedUntil: entry.modifiedAt, restNamedUntil: entry.restNamedUntil };
    if (isNewestOfListing(target.entry, listing, owner.history)) return target;
  }
  const { target, skipped } = chooseTarget(entries, owner);
  if (target !== undefined) return target;
  const [newestSkipped] = skipped;
  throw new Failure({
    reason: 'no-snapshot',
    what: `${store.url} has no snapshot of ${owner.cluster.name} that is verified and signed by this installation`,
    node,
    why: newestSkipped === undefined ? undefined : `the newest, ${newestSkipped.name}: ${newestSkipped.why}`,
    next: advise`$ kubectl etcd snapshot list ${store.url}; to drill another one, give its name`,
  });
}

function chooseTarget(
  entries: readonly CatalogEntry[],
  owner: SnapshotOwner,
): { readonly target?: DrillTarget; readonly skipped: DrillTarget['skipped']; readonly hasBrokenChain: boolean } {
  const skipped: { name: string; why: string }[] = [];
  let hasBrokenChain = false;
  const allSnapshots = entries.filter((entry) => entry.kind === 'snapshot');
  // Sort this cluster's backups by sequence number. Other backups have no comparable number, so they are sorted by
  // time.
  const { ownSnapshots = [], otherSnapshots = [] } = Object.groupBy(allSnapshots, (snapshot) =>
    whyNotDrillable(snapshot, owner) ? 'otherSnapshots' : 'ownSnapshots',
  );
  const snapshots = [...sortByHistory(ownSnapshots), ...otherSnapshots.flatMap((snapshot) => sortByHistory([snapshot]))]
    .sort((a, b) => b.orderMs - a.orderMs)
    .map(({ entry }) => entry);
  const chains = new BackupChains(
    ownSnapshots,
    entries.filter((entry) => entry.kind !== 'snapshot'),
  );
  for (const entry of snapshots) {
    const chainOrReason = chains.chainOf(entry);
    const skipReason =
      whyNotDrillable(entry, owner) ??
      (typeof chainOrReason === 'string' ? chainOrReason : undefined) ??
      (snapshots.some(
        (other) => isSnapshotSuperseded(entry.manifest, other.manifest) && whyNotDrillable(other, owner) === undefined,
      )
        ? 'its member was cut off, and another snapshot has more data'
        : undefined);
    if (skipReason === undefined && typeof chainOrReason !== 'string') {
      return {
        target: { entry, links: chainOrReason, skipped: skipped.slice(0, maxSkipped) },
        skipped,
        hasBrokenChain,
      };
    }
    hasBrokenChain ||= skipReason === chainOrReason;
    if (isSameCluster(entry.manifest.cluster, owner.cluster)) skipped.push({ name: entry.name, why: skipReason ?? '' });
  }
  return { skipped, hasBrokenChain };
}

function whyNotDrillable(snapshot: Snapshot, owner: SnapshotOwner): string | undefined {
  if (snapshot.manifest.verified === undefined) return 'it was never verified';
  // Without a CA we can't check the signature. That is acceptable here, because a drill deletes nothing.
  if (owner.authority === undefined && isSameCluster(snapshot.manifest.cluster, owner.cluster)) return undefined;
  return whyForeignSnapshot(snapshot, owner)?.why;
}
