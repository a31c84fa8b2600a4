import { Failure, catchFailure } from '../../../core/failure.ts';
import type { ChangesQuery, HistoryItem } from '../../../core/snapshot/history/changes.ts';
import { incrementalRevisionSpan } from '../../../core/snapshot/history/database-changes.ts';
import { mayContainChanges } from '../../../core/snapshot/history/select.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { CommandInput } from '../../connect/context.ts';
import type { Progress } from '../../report/progress.ts';
import type { SnapshotFlags } from '../../snapshot-source/flags.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { createSignatureChecker } from '../../stores/catalog/trust.ts';
import { belongsToCluster, isFromCopy } from '../../stores/catalog/latest.ts';
import { tryGetClusterHistory, readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { parseStoreLocation } from '../../stores/place.ts';
import { findStore, toResolvedStore, connectToStore } from '../../stores/store-connections.ts';
import { nextBackupsToSearch, gaplessHistoryStartRevision, type MissingHistory } from './need.ts';
import type { RemoteBackupSearch } from './node-search.ts';
import { createBackupOpener, openBackupsInOrder, type BackupHandle } from './open-backups.ts';
import type { HistorySource, KeyHistoryTimeline } from './timeline.ts';

interface BackupSearch extends CommandInput<SnapshotFlags> {
  readonly query: Omit<ChangesQuery, 'source'>;
  readonly sinceMs: number;
  readonly isListing?: boolean;
  readonly need: (timeline: KeyHistoryTimeline) => MissingHistory;
  readonly timeline: KeyHistoryTimeline;
  /** The revision of the running etcd. */
  readonly newest: number;
  readonly nodes: RemoteBackupSearch;
  readonly progress: Progress;
  readonly add: (kind: HistorySource['kind'], name: string, findings: AsyncIterable<HistoryItem>) => Promise<void>;
  readonly skip: (what: string, thrown: unknown) => void;
}

/**
 * Reads the increments and full backups that could add information, newest first. Skips any that are unreadable or
 * untrusted. With `unbroken`, stops at the first gap in the history; a later call continues from there.
 */
type SearchBackups = (only?: 'unbroken') => Promise<void>;

/** Lists the backups. The connections to their stores are added to `opened`. */
export async function createBackupSearch(search: BackupSearch, opened: AsyncDisposableStack): Promise<SearchBackups> {
  const { timeline, progress, query } = search;
  progress.wait('listing the backups');
  const untried = new Set(await listBackups(search, opened));
  if (untried.size === 0) return () => Promise.resolve();
  const awaited = new Set<string>();
  const patternsFor = ({ time }: SnapshotManifest) =>
    query.patterns.filter(({ deleted }) => !(deleted && search.isListing && Date.parse(time) < search.sinceMs));
  const open = await createBackupOpener(search, opened, (index, manifest) =>
    mayContainChanges(index, patternsFor(manifest), awaited),
  );
  for (const { manifest } of untried)
    timeline.ticks.push({ revision: manifest.revision, timeMs: Date.parse(manifest.time) });

  async function read({ name, manifest }: StoredBackupChainFile, backup: BackupHandle): Promise<void> {
    const span = incrementalRevisionSpan(manifest);
    const kind = span ? 'increment' : 'backup';
    const findings = backup.search({ ...query, patterns: patternsFor(manifest) }, awaited);
    if (findings !== undefined) await search.add(kind, name, findings);
    else if (span !== undefined) timeline.add({ kind, name, span }, []);
  }

  return async (only) => {
    awaited.clear();
    for (const key of timeline.keys()) if (timeline.versionsOf(key)[0]?.value === undefined) awaited.add(key);
    // Working out what is still needed is costly, so double the batch size each time.
    for (let most = 16; ; most *= 2) {
      const need = search.need(timeline);
      if (need === 'nothing') return;
      const batch = nextBackupsToSearch(untried, { ...search, need, most });
      const [first] = batch;
      if (first === undefined || (only && first.manifest.revision < gaplessHistoryStartRevision(timeline, need)))
        return;
      progress.wait(`searching ${first.name}${batch.length > 1 ? ` and ${batch.length - 1} more` : ''}`);
      for await (const { link, opening } of openBackupsInOrder(batch, open))
        try {
          untried.delete(link);
          await read(link, await opening);
        } catch (thrown) {
          search.skip(link.name, thrown);
          if (!(thrown instanceof Failure) || thrown.reason !== 'seal-identity-needed') continue;
          // The other backups are almost certainly encrypted to the same key.
          untried.clear();
          return;
        }
    }
  };
}

/** This cluster's backups in `--store`, or else in all stores, newest first. */
async function listBackups(search: BackupSearch, opened: AsyncDisposableStack): Promise<StoredBackupChainFile[]> {
  const { flags, context, newest, skip } = search;
  const known = flags.store === undefined ? await catchFailure(loadKnownStores(search)) : undefined;
  if (known instanceof Failure) skip('the backups', known);
  const stores =
    known === undefined
      ? [await findStore(parseStoreLocation(flags.store), search)]
      : (known instanceof Failure ? [] : known.stores).map(toResolvedStore);
  const [cluster, trust] = await Promise.all([tryGetClusterHistory(search), createSignatureChecker(search)]);
  const links: StoredBackupChainFile[] = [];
  for (const found of stores)
    try {
      const reached = opened.use(await connectToStore(found, search));
      search.nodes.add(reached);
      const { entries, unreached } = await readCatalog(reached, context.signal);
      for (const [node, why] of unreached) skip(`the store ${found.title} on ${node}`, why);
      for (const { store, entry } of entries)
        if (entry.kind === 'snapshot') links.push({ store, name: entry.name, manifest: entry.manifest });
    } catch (thrown) {
      if (flags.store !== undefined) throw thrown;
      skip(`the store ${found.title}`, thrown);
    }
  return (
    links
      // Skip backups that are ahead of etcd: they come from a history that a restore has discarded.
      .filter(
        ({ manifest }) => manifest.revision <= newest && (cluster === undefined || belongsToCluster(manifest, cluster)),
      )
      .filter(({ manifest }) => !isFromCopy(manifest, cluster, trust))
      .sort((one, other) => other.manifest.revision - one.manifest.revision)
  );
}
