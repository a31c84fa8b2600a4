import { parseRetentionFlags, type RetentionFlags } from '../../../core/backups/flags/retention-flags.ts';
import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  assertIsNoClone,
  deleteCatalogEntries,
  describeLeftBehind,
  describeUnexplained,
  planPruneForCluster,
  holdsOnlyForeignFiles,
  type PruneDecision,
  timeOf,
} from '../../backups/delete.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import type { DeleteFlags } from '../../snapshot-source/flags.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore, connectToStore } from '../../stores/store-connections.ts';
import { formatTotalSize } from './run-delete.ts';

/**
 * `snapshot prune`: shows which snapshots the retention rules would delete, and after confirmation deletes exactly
 * those.
 */
export async function runSnapshotPrune(
  options: CommandInput<
    ClusterAccessFlags &
      DeleteFlags &
      RetentionFlags & { readonly output?: string; readonly accept?: readonly string[] }
  > & { readonly store: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const rules = parseRetentionFlags(flags);
  const storeContext = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { cluster } = await storeContext.open();
  const resolvedStore = await findStore(parseStoreLocation(options.store), storeContext);
  await using stores = await connectToStore(resolvedStore, storeContext);
  progress.wait(`listing ${resolvedStore.title}`);
  const catalog = await readCatalog(stores, signal);
  const answers = flags.accept ?? [];
  const { decisions, warnings, unexplained, leftBehind } = await planPruneForCluster(catalog, rules, {
    storeContext,
    progress,
    answers,
  });
  progress.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  const store = options.store ?? resolvedStore.title;
  if (unexplained.length > 0) terminal.doubt(describeUnexplained(unexplained, store));
  if (leftBehind.length > 0) terminal.note(describeLeftBehind(leftBehind));
  const entriesToDelete = decisions.filter(({ stays }) => !stays).map(({ entry }) => entry);
  const isStructured = format === 'json' || format === 'yaml';
  if (flags.dryRun === true || entriesToDelete.length === 0) {
    if (isStructured) printResult(terminal, buildJsonOutput(resolvedStore.config.url, decisions, []), format);
    else terminal.print(renderDecisions(decisions, context));
    if (holdsOnlyForeignFiles(catalog, decisions)) {
      terminal.doubt(
        advise`cannot prune ${resolvedStore.title}: no file in it is known to be a snapshot of ${cluster.name}\nsee where the files came from: $ kubectl etcd snapshot list ${store} --all-clusters\ndelete those that you no longer need: $ kubectl etcd snapshot delete ${store} NAME`,
      );
    } else if (!isStructured) terminal.note(formatSummary(decisions, resolvedStore.title, 'would be deleted'));
    return exitCode.done;
  }
  terminal.note(renderDecisions(decisions, context) + formatSummary(decisions, resolvedStore.title, 'will be deleted'));
  await assertIsNoClone(await storeContext.open(), answers, signal);
  await confirmDestructiveAction(flags, { terminal, cluster: cluster.name, signal });
  // Delete the oldest first. A bucket that locks recent objects will refuse to delete them, and by then the old
  // snapshots are already gone.
  const deletedNames = await deleteCatalogEntries(entriesToDelete.toReversed(), signal);
  if (isStructured) {
    printResult(terminal, buildJsonOutput(resolvedStore.config.url, decisions, deletedNames), format);
  } else {
    terminal.print(
      `Deleted ${formatCount(deletedNames.length, 'snapshot')} from ${resolvedStore.title}${formatTotalSize(entriesToDelete)}.\n`,
    );
  }
  return exitCode.done;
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
