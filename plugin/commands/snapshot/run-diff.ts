import type { LiveComparison } from '../../../core/compare/compare-snapshot.ts';
import type { KeyDiffSummary, KeyDiffGroup } from '../../../core/compare/difference.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import { importanceRankOf, isUnimportantResource } from '../../../core/kubernetes/importance.ts';
import { once } from '../../../core/once.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import { dataLossLines } from '../../compare/lost-lines.ts';
import { compareSnapshotWithLiveEtcd } from '../../compare/lost.ts';
import { openSession } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { warnIfReadMayBeStale } from '../../keys/live-keys.ts';
import { glyphs } from '../../report/glyphs.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { resolveKeyIndexOptions } from '../../snapshot-source/read-flags.ts';
import type { DiffFlags } from './shared-flags.ts';

/** Keeps the table readable. JSON output has all rows. */
const mostRows = 40;

/** `snapshot diff`. */
export async function runDiff(
  options: CommandInput<DiffFlags> & {
    /** A file, a snapshot URL, or with --store a name or `latest`. */
    readonly given: string;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const compared = await compare(options);
  if (compared.live === null) throw failureFromRecord(compared.unreadable, undefined);
  if (format === 'json' || format === 'yaml') terminal.print(formatValue(compared, format));
  else terminal.print(diffLines(compared, terminal).join('\n') + '\n');
  warnIfReadMayBeStale(compared.live, terminal);
  return exitCode.done;
}

async function compare({ given, flags, context, ...options }: Parameters<typeof runDiff>[0]) {
  const { terminal, signal } = context;
  const open = once(options.open);
  using progress = new Progress(terminal, `reading ${given}`);
  await using local = await resolveLocalSnapshot(given, { flags, parts: { flags, context, open }, progress });
  const { file, title } = local;
  // Report a mistyped name before connecting.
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
    signal,
    clusterUid: connection.cluster.uid,
    etcdPrefix: flags.etcdPrefix,
    // Don't cache key names from encrypted snapshots.
    ...resolveKeyIndexOptions({ index: flags.index && file === title }, context),
    onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
    onLive: () => progress.wait(`comparing with etcd on ${node.name}`),
  });
}

interface Row extends KeyDiffGroup {
  readonly change: string;
}

function diffLines(compared: LiveComparison, terminal: CommandContext['terminal']): string[] {
  const { rows, more } = selectRows(compared);
  const columns: Column<Row>[] = [
    { header: 'change', cell: (row) => row.change },
    { header: 'resource', cell: (row) => row.resource },
    { header: 'namespace', cell: (row) => row.namespace ?? '' },
    { header: 'objects', cell: (row) => String(row.keys) },
    { header: 'names', cell: names, givesWay: true },
  ];
  return [
    ...dataLossLines(compared),
    ...(rows.length === 0 ? [] : ['', ...renderTable(columns, rows, terminal)]),
    ...(more > 0 ? [`and ${more} more: -o json`] : []),
  ];
}

/**
 * Fits the differences into the table. First sums up a resource's namespaces in one row: always for Events and leases,
 * and otherwise beginning with the resource that has the most rows. Then cuts, leaving each kind of change its share.
 */
export function selectRows({ lost, broughtBack, setBack }: LiveComparison): { rows: Row[]; more: number } {
  const changes = [
    rowsByResource('lost', lost),
    rowsByResource('brought back', broughtBack),
    setBack === null ? [] : rowsByResource('set back', setBack),
  ];
  let total = changes.flat(2).length;
  for (const rows of changes.flat().sort((one, other) => other.length - one.length)) {
    if (total <= mostRows) break;
    total -= rows.length - 1;
    rows.splice(0, rows.length, ...summedUp(rows));
  }
  const places = changes.flatMap((resources) => resources.flat().map((row, place) => ({ row, place })));
  const kept = new Set(places.toSorted((one, other) => one.place - other.place).slice(0, mostRows));
  return { rows: places.filter((each) => kept.has(each)).map(({ row }) => row), more: total - kept.size };
}

/** Sorted by importance. */
function rowsByResource(change: string, { groups, others }: KeyDiffSummary): Row[][] {
  const all = groups.map((group) => ({ change, ...group }));
  all.sort((one, other) => importanceRankOf(one.resource) - importanceRankOf(other.resource) || other.keys - one.keys);
  if (others.keys > 0) all.push({ change, resource: '(no object)', ...others });
  return [...Map.groupBy(all, ({ resource }) => resource)].map(([resource, rows]) =>
    isUnimportantResource(resource) ? summedUp(rows) : rows,
  );
}

function summedUp(rows: readonly Row[]): Row[] {
  const [first] = rows;
  if (first === undefined || rows.length === 1) return [...rows];
  // A row without a namespace counts those beyond the comparison's limit.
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

function names({ keys, examples }: Row): string {
  return `${examples.join(', ')}${keys > examples.length ? `, ${glyphs.ellipsis}` : ''}`;
}
