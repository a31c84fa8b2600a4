import type { LiveComparison } from '../../../core/data/compare/compare-snapshot.ts';
import type { KeyDiffSummary, KeyDiffGroup } from '../../../core/data/compare/difference.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { importanceRankOf, isUnimportantResource } from '../../../core/data/kubernetes/importance.ts';
import { once } from '../../../core/base/async/once.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import { dataLossLines } from '../../compare/data-loss-lines.ts';
import { compareSnapshotWithLiveEtcd } from '../../compare/data-loss.ts';
import { openSession } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { warnIfReadMayBeStale } from '../../keys/live-keys.ts';
import { glyphs } from '../../report/glyphs.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { resolveKeyIndexOptions } from '../../snapshot-source/read-flags.ts';
import type { DiffFlags } from './shared-flags.ts';

/** Keeps the table readable. JSON output has all rows. */
const maxRows = 40;

/** `snapshot diff`. */
export async function runDiff(
  options: CommandInput<DiffFlags> & {
    /** A file, a snapshot URL, or with --store a name or `latest`. */
    readonly snapshotRef: string;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const comparison = await compareWithCluster(options);
  if (comparison.live === null) throw failureFromRecord(comparison.unreadable, undefined);
  if (format === 'json' || format === 'yaml') printResult(terminal, comparison, format);
  else terminal.print(diffLines(comparison, terminal).join('\n') + '\n');
  warnIfReadMayBeStale(comparison.live, terminal);
  return exitCode.done;
}

async function compareWithCluster({ snapshotRef, flags, context, ...options }: Parameters<typeof runDiff>[0]) {
  const { terminal, signal } = context;
  const open = once(options.open);
  using progress = new Progress(terminal, `reading ${snapshotRef}`);
  await using localSnapshot = await resolveLocalSnapshot(snapshotRef, {
    flags,
    storeContext: { flags, context, open },
    progress,
  });
  const { file, title, hasStaleManifest } = localSnapshot;
  // Open the file now, so that a mistyped file name is reported before we connect to the cluster.
  await (await openFile(file))[Symbol.asyncDispose]();
  progress.wait('connecting to the cluster');
  const connection = await open();
  progress.wait('choosing a member');
  const node = await resolveSnapshotSourceNode(connection, flags.from, signal);
  using session = await openSession(connection, node, signal);
  progress.wait(`reading ${title}`);
  return await compareSnapshotWithLiveEtcd({
    session,
    title,
    snapshotFile: file,
    hasStaleManifest,
    signal,
    clusterUid: connection.cluster.uid,
    etcdPrefix: flags.etcdPrefix,
    // Don't cache key names from encrypted snapshots.
    ...resolveKeyIndexOptions({ index: flags.index && file === title }, context),
    onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
    onLive: () => progress.wait(`comparing with etcd on ${node.name}`),
  });
}

interface DiffRow extends KeyDiffGroup {
  readonly change: string;
}

function diffLines(comparison: LiveComparison, terminal: CommandContext['terminal']): string[] {
  const { rows, hiddenCount } = selectRows(comparison);
  const columns: Column<DiffRow>[] = [
    { header: 'change', cell: (row) => row.change },
    { header: 'resource', cell: (row) => row.resource },
    { header: 'namespace', cell: (row) => row.namespace ?? '' },
    { header: 'objects', cell: (row) => String(row.keys) },
    { header: 'names', cell: formatExampleNames, canShrink: true },
  ];
  return [
    ...dataLossLines(comparison),
    ...(rows.length === 0 ? [] : ['', ...renderTable(columns, rows, terminal)]),
    ...(hiddenCount > 0 ? [`and ${hiddenCount} more: -o json`] : []),
  ];
}

/**
 * Reduces the differences to at most `maxRows` rows. First merges a resource's per-namespace rows into one. Events and
 * leases are always merged; other resources only as needed, starting with the resource that has the most rows. Then
 * drops rows, keeping an equal share for each kind of change.
 */
export function selectRows({ lost, broughtBack, setBack }: LiveComparison): { rows: DiffRow[]; hiddenCount: number } {
  const changes = [
    rowsByResource('lost', lost),
    rowsByResource('brought back', broughtBack),
    setBack === null ? [] : rowsByResource('set back', setBack),
  ];
  let rowCount = changes.flat(2).length;
  for (const rows of changes.flat().sort((a, b) => b.length - a.length)) {
    if (rowCount <= maxRows) break;
    rowCount -= rows.length - 1;
    rows.splice(0, rows.length, ...mergeRows(rows));
  }
  const rankedRows = changes.flatMap((resources) => resources.flat().map((row, rank) => ({ row, rank })));
  const shownRows = new Set(rankedRows.toSorted((a, b) => a.rank - b.rank).slice(0, maxRows));
  return {
    rows: rankedRows.filter((row) => shownRows.has(row)).map(({ row }) => row),
    hiddenCount: rowCount - shownRows.size,
  };
}

/** Groups the rows by resource, with the most important resource first. */
function rowsByResource(change: string, { groups, others }: KeyDiffSummary): DiffRow[][] {
  const allRows = groups.map((group) => ({ change, ...group }));
  allRows.sort((a, b) => importanceRankOf(a.resource) - importanceRankOf(b.resource) || b.keys - a.keys);
  if (others.keys > 0) allRows.push({ change, resource: '(no object)', ...others });
  return [...Map.groupBy(allRows, ({ resource }) => resource)].map(([resource, rows]) =>
    isUnimportantResource(resource) ? mergeRows(rows) : rows,
  );
}

function mergeRows(rows: readonly DiffRow[]): DiffRow[] {
  const [first] = rows;
  if (first === undefined || rows.length === 1) return [...rows];
  // A row without a namespace stands for all namespaces beyond the comparison's limit, so the row count is then only a
  // lower bound.
  const isExact = rows.every(({ namespace }) => namespace !== undefined);
  return [
    {
      ...first,
      namespace: `(${rows.length}${isExact ? '' : '+'} namespaces)`,
      keys: rows.reduce((sum, { keys }) => sum + keys, 0),
      examples: rows.slice(0, 3).map(({ namespace, examples: [name] }) => [namespace, name].filter(Boolean).join('/')),
    },
  ];
}

function formatExampleNames({ keys, examples }: DiffRow): string {
  return `${examples.join(', ')}${keys > examples.length ? `, ${glyphs.ellipsis}` : ''}`;
}
