import type { LiveComparison } from '../../../core/compare/compare-snapshot.ts';
import type { KeyDiffSummary, KeyDiffGroup } from '../../../core/compare/difference.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import { once } from '../../../core/once.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import { importanceRankOf } from '../../compare/importance.ts';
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
  else terminal.print(lines(compared, terminal).join('\n') + '\n');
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

function lines(compared: LiveComparison, terminal: CommandContext['terminal']): string[] {
  const { lost, broughtBack, setBack } = compared;
  const rows = [
    ...rowsOf('lost', lost),
    ...rowsOf('brought back', broughtBack),
    ...(setBack === null ? [] : rowsOf('set back', setBack)),
  ];
  const columns: Column<Row>[] = [
    { header: 'change', cell: (row) => row.change },
    { header: 'resource', cell: (row) => row.resource },
    { header: 'namespace', cell: (row) => row.namespace ?? '' },
    { header: 'objects', cell: (row) => String(row.keys) },
    { header: 'names', cell: names, givesWay: true },
  ];
  const shown = rows.slice(0, mostRows);
  const more = rows.length - shown.length;
  return [
    ...dataLossLines(compared),
    ...(rows.length === 0 ? [] : ['', ...renderTable(columns, shown, terminal)]),
    ...(more > 0 ? [`and ${more} more: -o json`] : []),
  ];
}

/** Sorted by importance. */
function rowsOf(change: string, { groups, others }: KeyDiffSummary): Row[] {
  const rows = groups.map((group) => ({ change, ...group }));
  rows.sort((one, other) => importanceRankOf(one.resource) - importanceRankOf(other.resource) || other.keys - one.keys);
  return others.keys === 0 ? rows : [...rows, { change, resource: '(no object)', ...others }];
}

function names({ keys, examples }: Row): string {
  return `${examples.join(', ')}${keys > examples.length ? `, ${glyphs.ellipsis}` : ''}`;
}
