import { parseRetentionFlags, type RetentionFlags } from '../../../core/backup/flags/retention-flags.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { planRetention, type RetentionOptions } from '../../../core/retention/judge.ts';
import { emptyHistory, historyOf } from '../../../core/snapshot/lineage.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import type { DeleteFlags } from '../../snapshot-source/flags.ts';
import type { Catalog } from '../../stores/catalog/catalog.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { loadTrustAnchors } from '../../stores/catalog/trust.ts';
import { parseStoreLocation } from '../../stores/place.ts';
import { findStore, connectToStore } from '../../stores/store-connections.ts';
import { deleteCatalogEntries, formatTotalSize } from './run-delete.ts';

/** A snapshot and its retention verdict. */
export interface PruneDecision {
  readonly entry: Catalog['entries'][number];
  readonly stays: boolean;
  readonly because: readonly string[];
}

/** `snapshot prune`: deletes exactly the snapshots that it showed. */
export async function runSnapshotPrune(
  options: CommandInput<ClusterAccessFlags & DeleteFlags & RetentionFlags & { readonly output?: string }> & {
    readonly store: string | undefined;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const rules = parseRetentionFlags(flags);
  const parts = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await parts.open();
  const { cluster } = connection;
  const found = await findStore(parseStoreLocation(options.store), parts);
  await using stores = await connectToStore(found, parts);
  progress.wait(`listing ${found.title}`);
  const catalog = await readCatalog(stores, signal);
  const [grounds, { states }] = await Promise.all([loadTrustAnchors(parts), fetchBackupStates(connection, signal)]);
  const reading = new Set(states.flatMap((state) => state.reading));
  // If no agent says which backups are this cluster's, the numbered ones all stay.
  const own = { cluster, ...grounds, history: historyOf(states) ?? emptyHistory };
  const { judged, warnings } = await planPrune(catalog, { rules, own, reading, nowMs: Date.now(), signal });
  progress.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  const doomed = judged.filter(({ stays }) => !stays).map(({ entry }) => entry);
  const isData = format === 'json' || format === 'yaml';
  if (flags.dryRun === true || doomed.length === 0) {
    terminal.print(isData ? formatValue(documentOf(found.openable.url, judged, []), format) : table(judged, context));
    if (!isData) terminal.note(summary(judged, found.title, 'would be deleted'));
    return exitCode.done;
  }
  terminal.note(table(judged, context) + summary(judged, found.title, 'will be deleted'));
  await confirmDestructiveAction(flags, { terminal, cluster: cluster.name, signal });
  // Delete the oldest first, so that the old snapshots are gone before a bucket that locks recent objects refuses.
  const deleted = await deleteCatalogEntries(doomed.toReversed(), signal);
  if (isData) terminal.print(formatValue(documentOf(found.openable.url, judged, deleted), format));
  else
    terminal.print(
      `Deleted ${formatCount(deleted.length, 'snapshot')} from ${found.title}${formatTotalSize(doomed)}.\n`,
    );
  return exitCode.done;
}

/**
 * Applies the retention rules, newest snapshot first. Each node's directory is judged separately; otherwise the only
 * snapshot kept could be on one node, and be lost with it.
 */
export async function planPrune(
  { entries }: Pick<Catalog, 'entries'>,
  {
    reading,
    ...judging
  }: Omit<RetentionOptions, 'inUse' | 'schedule'> & {
    /** Snapshots that an agent is reading for a restore or drill, as `URL NAME`. */
    readonly reading: ReadonlySet<string>;
  },
): Promise<{ readonly judged: PruneDecision[]; readonly warnings: string[] }> {
  const judged: PruneDecision[] = [];
  const warnings: string[] = [];
  for (const [store, of] of Map.groupBy(entries, (each) => each.store)) {
    const snapshots = of.flatMap((each) => (each.entry.kind === 'snapshot' ? [{ ...each.entry, of: each }] : []));
    const inUse = (name: string) => reading.has(`${store.url} ${name}`);
    const { keep, remove, warning } = await planRetention(snapshots, { ...judging, inUse });
    if (warning !== undefined) warnings.push(store.node === undefined ? warning : `on ${store.node}, ${warning}`);
    const as = (stays: boolean) => (each: (typeof keep)[number]) => ({
      entry: each.snapshot.entry.of,
      stays,
      because: each.because,
    });
    for (const each of keep) judged.push(as(true)(each));
    for (const each of remove) judged.push(as(false)(each));
  }
  return { judged: judged.sort((one, other) => (timeOf(one) < timeOf(other) ? 1 : -1)), warnings };
}

function timeOf({ entry: { entry } }: PruneDecision): string {
  return (entry.kind === 'snapshot' ? entry.manifest.time : entry.modifiedAt) ?? '';
}

function documentOf(store: string, judged: readonly PruneDecision[], deleted: readonly string[]) {
  const shown = (stays: boolean) =>
    judged
      .filter((each) => each.stays === stays)
      .map(({ entry: { entry, store: from }, because }) => ({
        name: entry.name,
        node: from.node ?? null,
        sizeBytes: entry.sizeBytes ?? null,
        because,
      }));
  return { store, keep: shown(true), remove: shown(false), deleted };
}

function table(judged: readonly PruneDecision[], { terminal }: CommandContext): string {
  const nowMs = Date.now();
  const onNodes = judged.some(({ entry }) => entry.store.node !== undefined);
  const columns = [
    { header: 'name', cell: ({ entry }: PruneDecision) => entry.entry.name },
    ...(onNodes ? [{ header: 'node', cell: ({ entry }: PruneDecision) => entry.nodes?.join(',') ?? '' }] : []),
    { header: 'age', cell: (each: PruneDecision) => formatAge(nowMs - Date.parse(timeOf(each))) },
    { header: 'size', cell: ({ entry: { entry } }: PruneDecision) => formatSize(entry.sizeBytes ?? 0) },
    {
      header: 'action',
      cell: ({ stays }: PruneDecision) => (stays ? 'keep' : { text: 'delete', style: 'yellow' as const }),
    },
    { header: 'reason', cell: ({ because }: PruneDecision) => because.join('; '), givesWay: true },
  ];
  if (judged.length === 0) return '';
  return joinWithNewlines(renderTable(columns, judged, { widthColumns: terminal.widthColumns, paint: terminal.paint }));
}

function summary(judged: readonly PruneDecision[], store: string, go: string): string {
  const doomed = judged.filter(({ stays }) => !stays).map(({ entry }) => entry);
  if (doomed.length === 0) return `Nothing to delete from ${store}.`;
  return `${doomed.length} of ${formatCount(judged.length, 'snapshot')} ${go} from ${store}${formatTotalSize(doomed)}`;
}
