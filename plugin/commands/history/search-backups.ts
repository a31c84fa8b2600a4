import { Failure, orFailure } from '../../../core/failure.ts';
import type { ChangesQuery, Finding } from '../../../core/snapshot/history/changes.ts';
import { changesInDatabase } from '../../../core/snapshot/history/database-changes.ts';
import { selectChanges } from '../../../core/snapshot/history/select.ts';
import type { CommandInput } from '../../connect/context.ts';
import type { Progress } from '../../report/progress.ts';
import type { StoredLink } from '../../snapshot-source/catalog.ts';
import type { SnapshotFlags } from '../../snapshot-source/flags.ts';
import { isOf } from '../../snapshot-source/latest.ts';
import { knownStores } from '../../snapshot-source/store/known-stores.ts';
import { parsePlace } from '../../snapshot-source/store/place.ts';
import { findStore, foundByName, reachStore } from '../../snapshot-source/store/reach-store.ts';
import { clusterIfKnown, readCatalog } from '../../snapshot-source/stored-snapshot.ts';
import { backupOpener, openedInOrder } from './open-backups.ts';
import type { Source, Timeline } from './timeline.ts';

/** What a search still lacks: older changes, the whole state at a revision, or both. */
export type Need =
  | 'nothing'
  | {
      readonly changes: boolean;
      /** All changes after this revision are known. */
      readonly knownAfter?: number | undefined;
      readonly stateAt: number | undefined;
    };

interface BackupSearch extends CommandInput<SnapshotFlags> {
  readonly query: Omit<ChangesQuery, 'source'>;
  readonly sinceMs: number;
  readonly need: (timeline: Timeline) => Need;
  readonly timeline: Timeline;
  /** The revision of the running etcd. */
  readonly newest: number;
  readonly progress: Progress;
  readonly add: (kind: Source['kind'], name: string, findings: AsyncIterable<Finding>) => Promise<void>;
  readonly skip: (what: string, thrown: unknown) => void;
}

/** Kubernetes compacts after five to ten minutes, so a backup from shortly after a change still has the state before it. */
const historyMs = 10 * 60_000;

/**
 * Reads the increments and full backups that could add information, newest first. Skips any that are unreadable or
 * untrusted.
 */
export async function searchBackups(search: BackupSearch): Promise<void> {
  const { timeline, progress, query } = search;
  await using opened = new AsyncDisposableStack();
  progress.wait('listing the backups');
  const untried = new Set(await listBackups(search, opened));
  if (untried.size === 0) return;
  const open = await backupOpener(search, opened);
  const awaited = new Set(timeline.keys().filter((key) => timeline.versionsOf(key)[0]?.value === undefined));
  for (const { manifest } of untried)
    timeline.ticks.push({ revision: manifest.revision, timeMs: Date.parse(manifest.time) });
  // Working out what is still needed is costly, so double the batch size each time.
  for (let most = 16; ; most *= 2) {
    const batch = nextBatch(untried, search, most);
    if (batch.length === 0) return;
    progress.wait(`searching ${batch[0]?.name ?? ''}${batch.length > 1 ? ` and ${batch.length - 1} more` : ''}`);
    for await (const { link, opening } of openedInOrder(batch, open)) {
      const { name, manifest } = link;
      untried.delete(link);
      try {
        const { increment, revision: to } = manifest;
        const changes = await changesInDatabase(
          (await opening).database,
          increment && { from: increment.from, to, isWhole: false },
        );
        await search.add(increment ? 'increment' : 'backup', name, selectChanges(changes, query, awaited));
      } catch (thrown) {
        search.skip(name, thrown);
        // The other backups are almost certainly encrypted to the same key.
        if (thrown instanceof Failure && thrown.reason === 'seal-identity-needed') return;
      }
    }
  }
}

/** The next backups to read: several increments, or one full backup. */
function nextBatch(
  untried: ReadonlySet<StoredLink>,
  { timeline, sinceMs, ...search }: BackupSearch,
  most: number,
): StoredLink[] {
  const need = search.need(timeline);
  if (need === 'nothing') return [];
  const { stateAt = -1, knownAfter = Infinity } = need;
  const all = [...untried];
  const timeMs = ({ manifest }: StoredLink) => Date.parse(manifest.time);
  const base = all.find(({ manifest }) => manifest.increment === undefined && manifest.revision <= stateAt);
  const baseRevision = Math.max(base?.manifest.revision ?? 0, timeline.baseAt(stateAt)?.span.to ?? 0);
  const adds = (link: StoredLink) => {
    const { increment, revision } = link.manifest;
    const isKnown = increment
      ? increment.from >= knownAfter
      : timeMs(link) > timeline.timeOf(knownAfter).beforeMs + historyMs;
    const isRecent = need.changes && timeMs(link) >= sinceMs && !isKnown;
    if (increment !== undefined) {
      const leadsToState = increment.from < stateAt && revision > baseRevision;
      return (isRecent || leadsToState) && !timeline.covers(increment.from, revision, 'without logs');
    }
    if (isRecent && !timeline.covers(revision - 1, revision)) return true;
    if (stateAt < 0 || need.changes || revision <= stateAt || timeline.covers(stateAt, revision, 'without logs'))
      return false;
    return timeMs(link) <= timeline.timeOf(stateAt).beforeMs + historyMs;
  };
  const batch: StoredLink[] = [];
  for (const link of all) {
    if (batch.length >= most) break;
    if (!adds(link)) continue;
    // Defer a full backup that overlaps an increment, since it may turn out to be unnecessary.
    if (link.manifest.increment === undefined) return batch.length > 0 ? batch : [link];
    batch.push(link);
  }
  return batch.length === 0 && base !== undefined && base.manifest.revision === baseRevision ? [base] : batch;
}

/** This cluster's backups in `--store`, or else in all stores, newest first. */
async function listBackups(search: BackupSearch, opened: AsyncDisposableStack): Promise<StoredLink[]> {
  const { flags, context, newest, skip } = search;
  const known = flags.store === undefined ? await orFailure(knownStores(search)) : undefined;
  if (known instanceof Failure) skip('the backups', known);
  const stores =
    known === undefined
      ? [await findStore(parsePlace(flags.store), search)]
      : (known instanceof Failure ? [] : known.stores).map(foundByName);
  const cluster = await clusterIfKnown(search);
  const links: StoredLink[] = [];
  for (const found of stores)
    try {
      const { entries, unreached } = await readCatalog(opened.use(await reachStore(found, search)), context.signal);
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
      .filter(({ manifest }) => manifest.revision <= newest && (cluster === undefined || isOf(manifest, cluster)))
      .sort((one, other) => other.manifest.revision - one.manifest.revision)
  );
}
