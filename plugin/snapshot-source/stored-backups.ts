/** Finds the newest backup in each store, so that a repair can rank it along with the members. */
import { Deadline } from '../../core/base/time/deadline.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { findHeads } from '../../core/data/snapshot/stored-histories.ts';
import type { NamedBackup } from '../../core/data/snapshot/manifest.ts';
import type { StoreDefinition } from '../../core/backups/store/definition.ts';
import { fetchBackupStates } from '../cluster/backup-states.ts';
import type { KnownSnapshot } from '../cluster/survivors/newer-snapshot.ts';
import type { Catalog, ClusterSelector } from '../stores/catalog/catalog.ts';
import { possibleSuccessors } from '../stores/catalog/doubts.ts';
import { whyNotCounted } from '../stores/catalog/counted.ts';
import { createLatestFoundPredicate, isFromCopy, latestSnapshotOf } from '../stores/catalog/latest.ts';
import { readCatalog, withHistory } from '../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker, type SignatureChecker } from '../stores/catalog/trust.ts';
import { loadKnownStores } from '../stores/known-stores.ts';
import { toResolvedStore, connectToStore, type StoreContext } from '../stores/store-connections.ts';

/** Timeout for listing a store, so that a store that is down doesn't delay the recovery for long. */
const listTimeoutMs = 15_000;

/**
 * The newest backup in each store. If a store can't be listed, reports that as a doubt and uses the agents' records
 * of it. Never throws, because a recovery doesn't depend on any store.
 * @param storeContext `open` should return only the nodes that answer; otherwise each request waits for the silent
 * ones.
 */
export async function fetchNewestBackupPerStore(storeContext: StoreContext): Promise<KnownSnapshot[]> {
  const { terminal, signal } = storeContext.context;
  const warn = (storeLabel: string, error: unknown) => {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    // No warning is needed in these cases: agents that aren't enrolled have no stores, and if no agent answers, the
    // command fails with its own error.
    if (error.reason === 'not-enrolled' || error.reason === 'no-agents') return;
    terminal.doubt(`${storeLabel} may have a newer backup: ${error.message}`);
  };
  const connection = await storeContext.open();
  const [knownStores, trust, { states }] = await Promise.all([
    loadKnownStores(storeContext).catch((error: unknown) => warn('a store', error)),
    createSignatureChecker(storeContext),
    fetchBackupStates(connection, signal),
  ]);
  const backupsByStore = new Map<string, KnownSnapshot[]>();
  await Promise.all(
    (knownStores?.stores ?? []).map(async (store) => {
      await fetchNewestInStore(store, { cluster: withHistory(connection.cluster, states), trust }, storeContext).then(
        (newestBackups) => backupsByStore.set(store.name, newestBackups),
        (error: unknown) => warn(`store ${store.name}`, error),
      );
    }),
  );
  const recordedBackups = states
    .flatMap(({ newestVerified, schedules }) => [newestVerified, ...schedules.map(({ check }) => check?.newest)])
    .flatMap((restorePoint) => {
      if (restorePoint?.etcdClusterId === undefined || backupsByStore.has(restorePoint.store)) return [];
      const { name, store, etcdClusterId: clusterId, revision, time: takenAt } = restorePoint;
      const restoreCommand = quotedCommand`kubectl etcd restore ${name} --store ${store}`;
      return [
        { displayName: `${name} in ${store}`, stored: { name, store }, clusterId, revision, takenAt, restoreCommand },
      ];
    });
  return [...[...backupsByStore.values()].flat(), ...recordedBackups];
}

/** The backups that `restore latest` would pick or offer; empty if the store has none that can be restored. */
async function fetchNewestInStore(
  store: StoreDefinition,
  selector: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker },
  storeContext: StoreContext,
): Promise<KnownSnapshot[]> {
  using deadline = new Deadline(listTimeoutMs, storeContext.context.signal);
  const { signal } = deadline;
  try {
    await using stores = await connectToStore(toResolvedStore(store), {
      ...storeContext,
      context: { ...storeContext.context, signal },
    });
    const catalog = await readCatalog(stores, signal, () => {
      const hasFoundLatest = createLatestFoundPredicate(selector);
      return (entriesSoFar) => entriesSoFar.slice(-1).every(isFromClusterMember) && hasFoundLatest(entriesSoFar);
    });
    for (const [node, { message }] of catalog.failuresByNode) {
      storeContext.context.terminal.doubt(`store ${store.name} on ${node} may have a newer backup: ${message}`);
    }
    const entries = catalog.entries.filter(isFromClusterMember);
    return newestBackupsIn({ ...catalog, entries }, selector).map(({ name, manifest }) => {
      // Different nodes' directories can hold different backups under the same name.
      const isAmbiguous = entries.filter(({ entry }) => entry.name === name).length > 1;
      const stored = { name: isAmbiguous ? `latest@${manifest.time}` : name, store: store.name };
      const command = quotedCommand`kubectl etcd restore ${stored.name} --store ${store.name}`;
      const mayBeFromClone = isFromCopy(manifest, selector.cluster, selector.trust);
      const originNote = mayBeFromClone ? ' (no agent that answers wrote it, so it may be from a clone)' : '';
      return {
        displayName: `${name} in ${store.name}${originNote}`,
        ...(mayBeFromClone ? {} : { stored }),
        clusterId: manifest.cluster.etcdClusterId,
        clusterUid: manifest.cluster.uid,
        revision: manifest.revision,
        entry: { term: manifest.raftTerm, index: manifest.raftIndex },
        takenAt: manifest.time,
        restoreCommand: (manifest.stored?.encryptTo ?? []).length === 0 ? command : `${command} --identity FILE`,
      };
    });
  } catch (error) {
    if (!deadline.hasPassed) throw error;
    throw new Failure({
      reason: 'store-unreachable',
      what: `the store did not list its backups within ${listTimeoutMs / 1000} s`,
    });
  }
}

/**
 * The newest backup in the known history, plus any backups that may have followed it. A surviving agent may not know
 * about the last backups.
 */
export function newestBackupsIn(
  catalog: Catalog,
  selector: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker },
): NamedBackup[] {
  let latestBackup: NamedBackup | undefined;
  try {
    const { name, manifest } = latestSnapshotOf(catalog, {
      ...selector,
      isAutomatic: true,
      terminal: { note: () => undefined, doubt: () => undefined },
    });
    latestBackup = manifest && { name, manifest };
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'no-verified-snapshot') throw error;
  }
  const { cluster, trust } = selector;
  const backups = catalog.entries.flatMap(({ entry }) => (entry.kind === 'snapshot' ? entry : []));
  const ownBackups = backups.filter(({ manifest }) => whyNotCounted(manifest, cluster, trust) === undefined);
  const cloneBackups = backups.filter(({ manifest }) => isFromCopy(manifest, cluster, trust));
  const successors = possibleSuccessors(cloneBackups, { head: latestBackup?.manifest, ownBackups, cluster });
  return [...(latestBackup === undefined ? [] : [latestBackup]), ...findHeads(successors)];
}

/** False for a snapshot saved from a member that had split off from the cluster. */
function isFromClusterMember({ entry }: Catalog['entries'][number]): boolean {
  return entry.kind !== 'snapshot' || entry.manifest.outside === undefined;
}
