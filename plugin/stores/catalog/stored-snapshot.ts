import type { BackupState } from '../../../core/backups/node-state.ts';
import { backupApi } from '../../../core/api/routes/backups.ts';
import { advise, catchFailure, Failure, refusalFailure, wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import { historyOf } from '../../../core/data/snapshot/lineage.ts';
import { manifestPath, parseManifest, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { Terminal } from '../../report/terminal.ts';
import { splitMoment, type RequestedMoment } from '../parse-moment.ts';
import type { StoreConnections, StoreContext } from '../store-connections.ts';
import type { StoreConnection } from '../store-connection.ts';
import type { Catalog, StoredSnapshot, ClusterSelector } from './catalog.ts';
import { withHiddenVersionsAdvice } from './hidden-versions.ts';
import { createLatestFoundPredicate, latestSnapshotOf, type LatestOptions } from './latest.ts';
import { findBackupWithChain } from './links.ts';
import { createMomentFoundPredicate, cutNamedBackup, describeMoment, snapshotAtMoment } from './moment.ts';
import type { SignatureChecker } from './trust.ts';

/**
 * The cluster's identity, or undefined if it is unreachable. Reading a store must work even when the cluster is gone.
 */
export async function tryGetClusterIdentity({ open, context }: StoreContext): Promise<ClusterSelector> {
  try {
    return (await open()).cluster;
  } catch {
    context.signal.throwIfAborted();
    return undefined;
  }
}

/** Like `tryGetClusterIdentity`, with the history of the cluster's backups. */
export async function tryGetClusterHistory(storeContext: StoreContext): Promise<ClusterSelector> {
  const cluster = await tryGetClusterIdentity(storeContext);
  if (cluster === undefined) return undefined;
  const { signal } = storeContext.context;
  const replies = await catchFailure(askEachAgent(await storeContext.open(), backupApi.history.request(), signal));
  signal.throwIfAborted();
  if (replies instanceof Failure) return cluster;
  return withHistory(
    cluster,
    [...replies].flatMap(([node, reply]) => (reply instanceof Failure ? [] : { node, ...reply })),
  );
}

/** Adds the backup history from the agents' replies to the cluster's identity, and notes which nodes didn't reply. */
export function withHistory(
  cluster: NonNullable<ClusterSelector>,
  replies: readonly Pick<BackupState, 'node' | 'history'>[],
): ClusterSelector {
  const history = historyOf(replies);
  const silentNodes = Object.keys(history?.adopted ?? {}).filter(
    (node) => !replies.some((reply) => reply.node === node),
  );
  return { ...cluster, history, silentNodes };
}

/**
 * Lists a store, on every node if it is a directory on the nodes.
 * @param createStopPredicate creates, for each store, a predicate that ends the listing early.
 * @throws {Failure} the first error, if nothing could be listed; `store-directory-missing`, exit code 2, since a
 * missing directory is probably a typo.
 */
export async function readCatalog(
  stores: StoreConnections,
  signal: AbortSignal,
  createStopPredicate?: () => (entries: Catalog['entries']) => boolean,
): Promise<Catalog> {
  const failuresByNode = new Map<string, Failure>();
  // If a node doesn't answer, its backups in the other nodes' listings show that they share a volume.
  const minEntries = stores.all.length > 1 ? 32 : 0;
  const existingStores = new Set<StoreConnection>();
  const entriesPerStore = await Promise.all(
    stores.all.map(async (store) => {
      try {
        const entries: Catalog['entries'][number][] = [];
        const shouldStop = createStopPredicate?.();
        for await (const entry of store.list(signal)) {
          entries.push({ store, entry });
          if (shouldStop?.(entries) === true && entries.length >= minEntries) break;
        }
        if (entries.length > 0 || (await store.exists(signal))) existingStores.add(store);
        return entries;
      } catch (error) {
        signal.throwIfAborted();
        if (!(error instanceof Failure)) throw error;
        failuresByNode.set(store.node ?? '', error);
        return [];
      }
    }),
  );
  if (failuresByNode.size === stores.all.length) for (const failure of failuresByNode.values()) throw failure;
  if (existingStores.size === 0 && failuresByNode.size === 0 && !stores.isDefined) {
    throw wrongUsageFailure({
      reason: 'store-directory-missing',
      what: `no such directory: ${(stores.all[0]?.url ?? '').replace(/^file:\/\//, '')}`,
      next: advise`check the path; list the stores of this cluster: $ kubectl etcd store list`,
    });
  }
  return {
    entries: mergeDuplicates(entriesPerStore.flat()),
    failuresByNode,
    storeName: stores.name,
    storeUrl: stores.all[0]?.url,
  };
}

/**
 * Merges duplicates, which appear when one volume is mounted on several nodes. A chain must lie within one node's
 * listing, and some nodes see a new increment later than others. So a file counts for the node with the freshest listing.
 */
function mergeDuplicates(entries: Catalog['entries']): Catalog['entries'] {
  const identityOf = ({ entry }: Catalog['entries'][number]) =>
    JSON.stringify([entry.name, entry.sizeBytes, entry.modifiedAt, entry.kind]);
  const newestMsByStore = new Map<StoreConnection, number>();
  const newestMsOf = ({ store }: Catalog['entries'][number]) => newestMsByStore.get(store) ?? 0;
  for (const listed of entries) {
    if (listed.entry.kind !== 'snapshot') continue;
    newestMsByStore.set(listed.store, Math.max(newestMsOf(listed), Date.parse(listed.entry.modifiedAt)));
  }
  return [...Map.groupBy(entries, identityOf).values()].flatMap((duplicates) => {
    const [first] = duplicates.toSorted((a, b) => newestMsOf(b) - newestMsOf(a));
    if (first === undefined) return [];
    const nodes = duplicates.flatMap(({ store }) => store.node ?? []).sort();
    return [nodes.length === 0 ? first : { ...first, nodes }];
  });
}

/**
 * Finds the named snapshot, or for `latest` the cluster's newest verified one. With a moment after the name, also
 * tells the user which state that is.
 * @throws {Failure} `snapshot-missing`, `no-verified-snapshot`, `whose-latest`, `which-latest`; exit code 5.
 */
export async function findStoredSnapshot(
  stores: StoreConnections,
  nameWithMoment: string,
  {
    cluster,
    trust,
    terminal,
    signal,
    ...options
  }: Pick<LatestOptions, 'differentCluster' | 'isForRestore' | 'isAutomatic' | 'allowsForeign' | 'deadNodes'> & {
    readonly cluster: () => Promise<ClusterSelector>;
    readonly trust: SignatureChecker;
    readonly terminal: Pick<Terminal, 'note' | 'doubt'>;
    readonly signal: AbortSignal;
  },
): Promise<StoredSnapshot> {
  const { name, moment } = splitMoment(nameWithMoment);
  const snapshot = name === 'latest' ? await findLatest() : await findNamedSnapshot(stores, name, { moment, signal });
  if (snapshot.moment !== undefined) terminal.note(describeMoment(snapshot.moment));
  return snapshot;

  async function findLatest(): Promise<StoredSnapshot> {
    const latestOptions = { cluster: await cluster(), ...options, trust, terminal };
    if (moment === undefined) {
      return latestSnapshotOf(
        await readCatalog(stores, signal, () => createLatestFoundPredicate(latestOptions)),
        latestOptions,
      );
    }
    const catalog = await readCatalog(stores, signal, () => createMomentFoundPredicate(moment, latestOptions));
    return snapshotAtMoment(catalog, moment, latestOptions);
  }
}

async function findNamedSnapshot(
  stores: StoreConnections,
  name: string,
  { moment, signal }: { readonly moment: RequestedMoment | undefined; readonly signal: AbortSignal },
): Promise<StoredSnapshot> {
  // A node that is down must not hide the backup that another node has.
  const manifests = await Promise.all(
    stores.all.map((store) => catchFailure(readManifestIfExists(store, name, signal))),
  );
  signal.throwIfAborted();
  for (const [index, store] of stores.all.entries()) {
    const manifest = manifests[index];
    if (manifest === undefined || manifest instanceof Failure) continue;
    if (moment !== undefined) {
      return cutNamedBackup(await readCatalog(stores, signal), { store, name, manifest }, moment);
    }
    if (manifest.increment !== undefined) return findBackupWithChain(await readCatalog(stores, signal), name);
    return { store, name, manifest };
  }
  // Files written by other tools have no manifest.
  for (const store of stores.all.filter((_, index) => manifests[index] === undefined)) {
    for await (const entry of store.list(signal)) {
      if (entry.name === name && moment === undefined) {
        return { store, name, manifest: undefined, storedAt: entry.modifiedAt };
      }
    }
  }
  for (const failure of manifests) if (failure instanceof Failure) throw failure;
  const url = stores.all[0]?.url;
  const listAdvice = advise`list the snapshots: $ kubectl etcd snapshot list ${stores.name ?? 'STORE'}`;
  throw refusalFailure({
    reason: 'snapshot-missing',
    what: `${name} is not in ${url ?? 'the store'}`,
    next: withHiddenVersionsAdvice(listAdvice, url),
  });
}

/** Whether agents write to the store, so that each backup in it should have a signed manifest. */
export async function isSignedStore(stores: StoreConnections, signal: AbortSignal): Promise<boolean> {
  if (stores.isDefined) return true;
  const isSigned = ({ entry }: Catalog['entries'][number]) =>
    entry.kind === 'snapshot' && entry.manifest.signature !== undefined;
  const { entries } = await readCatalog(stores, signal, () => (listed) => listed.slice(-1).some(isSigned));
  return entries.some(isSigned);
}

async function readManifestIfExists(
  store: StoreConnection,
  name: string,
  signal: AbortSignal,
): Promise<SnapshotManifest | undefined> {
  const file = manifestPath(name);
  try {
    return parseManifest(await readManifestText(store.read(file, signal)), `${store.url}/${file}`);
  } catch (error) {
    if (error instanceof Failure && error.reason === 'store-file-missing') return undefined;
    throw error;
  }
}

const maxManifestBytes = 1024 * 1024;

async function readManifestText(bytes: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let sizeBytes = 0;
  for await (const chunk of bytes) {
    sizeBytes += chunk.length;
    if (sizeBytes > maxManifestBytes) {
      throw new Failure({ reason: 'manifest-unreadable', what: 'the manifest is too large' });
    }
    // Copy, because the buffer may be reused.
    chunks.push(Buffer.from(chunk));
  }
  return Buffer.concat(chunks).toString('utf8');
}
