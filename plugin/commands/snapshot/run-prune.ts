import { parseRetentionFlags, type RetentionFlags } from '../../../core/backup/flags/retention-flags.ts';
import { verifyByReadingBack } from '../../../core/backup/read-back.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/errors/failure.ts';
import { once } from '../../../core/async/once.ts';
import { planCheckedRetention, type RetentionOptions } from '../../../core/retention/plan-retention.ts';
import { damagedBackupText } from '../../../core/snapshot/catalog.ts';
import { emptyHistory, historyOf } from '../../../core/snapshot/lineage.ts';
import { isSameCluster, type ClusterIdentity, type SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import type { DeleteFlags } from '../../snapshot-source/flags.ts';
import type { Catalog } from '../../stores/catalog/catalog.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { isEndpointSave, loadTrustAnchors } from '../../stores/catalog/trust.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore, connectToStore } from '../../stores/store-connections.ts';
import { deleteCatalogEntries, formatTotalSize } from './run-delete.ts';

/** A snapshot and its retention verdict. */
export interface PruneDecision {
  readonly entry: Catalog['entries'][number];
  readonly stays: boolean;
  readonly because: readonly string[];
  /** Whether the rules were not applied, because the snapshot isn't known to be this cluster's. */
  readonly isForeign: boolean;
}

/**
 * `snapshot prune`: shows which snapshots the retention rules would delete, and after confirmation deletes exactly
 * those.
 */
export async function runSnapshotPrune(
  options: CommandInput<ClusterAccessFlags & DeleteFlags & RetentionFlags & { readonly output?: string }> & {
    readonly store: string | undefined;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const rules = parseRetentionFlags(flags);
  const storeContext = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await storeContext.open();
  const { cluster } = connection;
  const resolvedStore = await findStore(parseStoreLocation(options.store), storeContext);
  await using stores = await connectToStore(resolvedStore, storeContext);
  progress.wait(`listing ${resolvedStore.title}`);
  const catalog = await readCatalog(stores, signal);
  const [trustAnchors, { states }] = await Promise.all([
    loadTrustAnchors(storeContext),
    fetchBackupStates(connection, signal),
  ]);
  const snapshotsInUse = new Set(states.flatMap((state) => state.reading));
  // The history identifies this cluster's backups. If no agent reports one, use an empty history, so that all backups
  // with a sequence number are kept.
  const ownership = { cluster, ...trustAnchors, history: historyOf(states) ?? emptyHistory };
  const { decisions, warnings } = await planPrune(catalog, {
    rules,
    owner: ownership,
    etcdClusterId: connection.route === 'endpoints' ? connection.etcdClusterId : undefined,
    snapshotsInUse,
    nowMs: Date.now(),
    signal,
    isDamaged: async (catalogEntry) => {
      // Agents mark damaged files in their stores, but nothing watches a directory on this machine.
      if (!catalogEntry.store.url.startsWith('file:')) return false;
      progress.wait(`checking ${catalogEntry.entry.name}`);
      return await hasWrongChecksum(catalogEntry, signal);
    },
  });
  progress.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  const entriesToDelete = decisions.filter(({ stays }) => !stays).map(({ entry }) => entry);
  const isStructured = format === 'json' || format === 'yaml';
  if (flags.dryRun === true || entriesToDelete.length === 0) {
    terminal.print(
      isStructured
        ? formatValue(buildJsonOutput(resolvedStore.config.url, decisions, []), format)
        : renderDecisions(decisions, context),
    );
    if (holdsOnlyForeignFiles(catalog, decisions)) {
      const store = options.store ?? resolvedStore.title;
      terminal.note(
        advise`warning: cannot prune ${resolvedStore.title}: no file in it is known to be a snapshot of ${cluster.name}\nsee where the files came from: $ kubectl etcd snapshot list ${store} --all-clusters\ndelete those that you no longer need: $ kubectl etcd snapshot delete ${store} NAME`,
      );
      return exitCode.degraded;
    }
    if (!isStructured) terminal.note(formatSummary(decisions, resolvedStore.title, 'would be deleted'));
    return exitCode.done;
  }
  terminal.note(renderDecisions(decisions, context) + formatSummary(decisions, resolvedStore.title, 'will be deleted'));
  await confirmDestructiveAction(flags, { terminal, cluster: cluster.name, signal });
  // Delete the oldest first. A bucket that locks recent objects will refuse to delete them, and by then the old
  // snapshots are already gone.
  const deletedNames = await deleteCatalogEntries(entriesToDelete.toReversed(), signal);
  if (isStructured) {
    terminal.print(formatValue(buildJsonOutput(resolvedStore.config.url, decisions, deletedNames), format));
  } else {
    terminal.print(
      `Deleted ${formatCount(deletedNames.length, 'snapshot')} from ${resolvedStore.title}${formatTotalSize(entriesToDelete)}.\n`,
    );
  }
  return exitCode.done;
}

/**
 * Applies the retention rules, newest snapshot first. Each node's directory is judged separately; otherwise the only
 * snapshot kept could be on one node, and be lost with it.
 */
export async function planPrune(
  { entries }: Pick<Catalog, 'entries'>,
  {
    snapshotsInUse,
    owner,
    etcdClusterId,
    isDamaged = () => Promise.resolve(false),
    ...retentionOptions
  }: Omit<RetentionOptions, 'inUse' | 'schedule'> & {
    /** Snapshots that an agent is reading for a restore or drill, as `URL NAME`. */
    readonly snapshotsInUse: ReadonlySet<string>;
    /** Set with --endpoints, where neither a CA nor a history tells this cluster's snapshots from those of a copy. */
    readonly etcdClusterId?: string | undefined;
    /** Checks a snapshot before others are deleted in its favor. */
    readonly isDamaged?: (entry: PruneDecision['entry']) => Promise<boolean>;
  },
): Promise<{ readonly decisions: PruneDecision[]; readonly warnings: string[] }> {
  const decisions: PruneDecision[] = [];
  const warnings: string[] = [];
  // A copy that was restored from a snapshot has the original's UID, and may have its name too.
  const mayBeOfCopy = ({ entry }: PruneDecision['entry']) => {
    if (etcdClusterId === undefined || entry.kind !== 'snapshot') return false;
    const { cluster } = entry.manifest;
    const isExactMatch =
      cluster.uid === owner.cluster.uid &&
      cluster.name === owner.cluster.name &&
      cluster.etcdClusterId === etcdClusterId;
    return isSameCluster(cluster, owner.cluster) && !isExactMatch;
  };
  for (const entry of entries.filter(mayBeOfCopy)) {
    const because = ['from a copy of this cluster, or from before a restore: neither counted nor deleted'];
    decisions.push({ entry, stays: true, because, isForeign: true });
  }
  const judgedEntries = entries.filter((entry) => !mayBeOfCopy(entry));
  for (const [store, storeEntries] of Map.groupBy(judgedEntries, (entry) => entry.store)) {
    const snapshots = storeEntries.flatMap((catalogEntry) =>
      catalogEntry.entry.kind === 'snapshot' ? [{ ...catalogEntry.entry, catalogEntry }] : [],
    );
    const inUse = (name: string) => snapshotsInUse.has(`${store.url} ${name}`);
    // Plain files are never signed, and nor is anything that the `backup` role saves. In a directory on this machine,
    // file permissions vouch for them instead. They are judged apart, so that they never push out a signed backup.
    // The name must match too, because a staging copy has the original's UID.
    // The same goes for snapshots that were saved with --endpoints, in any store.
    const needsNoSignature = ({ signature, fromEndpoint, cluster: { uid, name } }: SnapshotManifest) =>
      (store.url.startsWith('file:') || fromEndpoint === true) &&
      signature === undefined &&
      uid === owner.cluster.uid &&
      name === owner.cluster.name;
    const groups = Map.groupBy(snapshots, ({ manifest }) => (needsNoSignature(manifest) ? undefined : owner.authority));
    for (const [authority, group] of groups) {
      const groupOptions = { ...retentionOptions, owner: { ...owner, authority }, inUse };
      const { keep, remove, warning, damaged } = await planCheckedRetention(group, groupOptions, ({ catalogEntry }) =>
        isDamaged(catalogEntry),
      );
      for (const { name, catalogEntry } of damaged) {
        warnings.push(`not counting ${name}, because ${damagedBackupText}; take a new backup`);
        const because = ['it is damaged: neither counted nor deleted'];
        decisions.push({ entry: catalogEntry, stays: true, because, isForeign: false });
      }
      if (warning !== undefined) warnings.push(store.node === undefined ? warning : `on ${store.node}, ${warning}`);
      for (const { snapshot, because, isForeign = false } of keep) {
        decisions.push({ entry: snapshot.entry.catalogEntry, stays: true, because, isForeign });
      }
      for (const { snapshot, because } of remove) {
        decisions.push({ entry: snapshot.entry.catalogEntry, stays: false, because, isForeign: false });
      }
    }
  }
  warnings.push(...endpointSaveWarnings(decisions, owner.cluster));
  return { decisions: decisions.sort((a, b) => (timeOf(a) < timeOf(b) ? 1 : -1)), warnings };
}

/** Says what we took on trust about the snapshots that were saved with --endpoints. */
function endpointSaveWarnings(decisions: readonly PruneDecision[], { name, uid }: ClusterIdentity): string[] {
  const { length } = decisions.filter(
    ({ entry: { entry }, isForeign }) => !isForeign && entry.kind === 'snapshot' && isEndpointSave(entry.manifest),
  );
  if (length === 0) return [];
  const sameNameText =
    uid === undefined ? `; if another etcd has the same cluster ID, its snapshots count as ${name}'s too` : '';
  return [`not verified: who wrote the ${formatCount(length, 'unsigned snapshot')} from --endpoints${sameNameText}`];
}

async function hasWrongChecksum({ store, entry }: PruneDecision['entry'], signal: AbortSignal): Promise<boolean> {
  if (entry.kind !== 'snapshot') return false;
  const { name, manifest } = entry;
  const alteredReason = 'snapshot-altered-by-store';
  try {
    await verifyByReadingBack({
      store: store.files,
      name,
      expected: manifest.stored ?? manifest,
      alteredReason,
      signal,
    });
    return false;
  } catch (error) {
    if (error instanceof Failure && error.reason === alteredReason) return true;
    throw error;
  }
}

/** Whether the store has files, but none that any rule could ever delete. It would then grow without limit. */
function holdsOnlyForeignFiles({ entries }: Catalog, decisions: readonly PruneDecision[]): boolean {
  if (decisions.length > 0) return decisions.every(({ isForeign }) => isForeign);
  return entries.some(({ entry }) => entry.kind === 'foreign');
}

function timeOf({ entry: { entry } }: PruneDecision): string {
  return (entry.kind === 'snapshot' ? entry.manifest.time : entry.modifiedAt) ?? '';
}

function buildJsonOutput(storeUrl: string, decisions: readonly PruneDecision[], deletedNames: readonly string[]) {
  const entriesWhere = (isKept: boolean) =>
    decisions
      .filter((decision) => decision.stays === isKept)
      .map(({ entry: { entry, store: sourceStore }, because }) => ({
        name: entry.name,
        node: sourceStore.node ?? null,
        sizeBytes: entry.sizeBytes ?? null,
        because,
      }));
  return { store: storeUrl, keep: entriesWhere(true), remove: entriesWhere(false), deleted: deletedNames };
}

function renderDecisions(decisions: readonly PruneDecision[], { terminal }: CommandContext): string {
  const nowMs = Date.now();
  const hasNodeStores = decisions.some(({ entry }) => entry.store.node !== undefined);
  const columns = [
    { header: 'name', cell: ({ entry }: PruneDecision) => entry.entry.name },
    ...(hasNodeStores ? [{ header: 'node', cell: ({ entry }: PruneDecision) => entry.nodes?.join(',') ?? '' }] : []),
    { header: 'age', cell: (decision: PruneDecision) => formatAge(nowMs - Date.parse(timeOf(decision))) },
    { header: 'size', cell: ({ entry: { entry } }: PruneDecision) => formatSize(entry.sizeBytes ?? 0) },
    {
      header: 'action',
      cell: ({ stays }: PruneDecision) => (stays ? 'keep' : { text: 'delete', style: 'yellow' as const }),
    },
    { header: 'reason', cell: ({ because }: PruneDecision) => because.join('; '), canShrink: true },
  ];
  if (decisions.length === 0) return '';
  return joinWithNewlines(
    renderTable(columns, decisions, { widthColumns: terminal.widthColumns, paint: terminal.paint }),
  );
}

function formatSummary(decisions: readonly PruneDecision[], storeTitle: string, verb: string): string {
  const entriesToDelete = decisions.filter(({ stays }) => !stays).map(({ entry }) => entry);
  if (entriesToDelete.length === 0) return `Nothing to delete from ${storeTitle}.`;
  return `${entriesToDelete.length} of ${formatCount(decisions.length, 'snapshot')} ${verb} from ${storeTitle}${formatTotalSize(entriesToDelete)}`;
}
