import { inLines } from '../../../core/advice.ts';
import {
  wrongUsage,
  advise,
  exitCode,
  Failure,
  formatFailureSummary,
  wrongUsageFailure,
  type ExitCode,
} from '../../../core/failure.ts';
import {
  retainedDataReply,
  type RetainedDataReply,
  type LiveClusterSummary,
} from '../../../core/operation/messages.ts';
import { operationPath } from '../../../core/operation/paths.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { membersReply } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { inspect } from '../../cluster/inspect.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { ancestorClusterIds } from '../../repairs/member/check-rejoin.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import { combineRefusals } from '../../safety/refusals.ts';

/** Generous, because the agent scans all past operations. */
const withinMs = 60_000;

type Kept = RetainedDataReply['kept'][number] & { readonly node: string };

/** `kept list` */
export async function runRetainedDataList({ context, open, flags }: CommandInput): Promise<ExitCode> {
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const { kept, unreached } = await ask(context, open, undefined);
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ kept, notReached: [...unreached.keys()] }, format));
  else if (kept.length === 0) terminal.note('No old data.');
  else terminal.print(table(kept, context));
  noteUnreached(terminal, unreached);
  return unreached.size === 0 ? exitCode.done : exitCode.degraded;
}

/** `kept delete`: the one command that deletes what operations have moved aside. */
export async function runRetainedDataDelete(
  parts: CommandInput & {
    readonly ids: readonly string[];
    readonly flags: ConfirmationFlags & { readonly all?: boolean };
  },
): Promise<ExitCode> {
  const { context, open, flags } = parts;
  const { terminal, signal } = context;
  const { kept: all, connection } = await ask(context, open, undefined);
  const kept = all.filter(({ held }) => held !== true);
  const ids = flags.all === true ? [...new Set(kept.map(({ operation }) => operation))] : parts.ids;
  if (ids.length === 0 && flags.all !== true)
    throw wrongUsage('name the operations whose old data to delete, or use --all', advise`$ kubectl etcd kept list`);
  const unknown = ids.find((id) => !kept.some(({ operation }) => operation === id));
  if (unknown !== undefined)
    throw wrongUsageFailure({
      reason: 'unknown-operation',
      what: `there is no old data from operation ${unknown}`,
      next: advise`$ kubectl etcd kept list`,
    });
  const doomed = kept.filter(({ operation }) => ids.includes(operation));
  if (doomed.length === 0) {
    terminal.note('No old data.');
    return exitCode.done;
  }
  terminal.note(`To be deleted, ${sum(doomed)} in total:\n${table(doomed, context)}`);
  await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });
  const served = await servedNow(connection, signal);
  const deleted = await ask(context, () => Promise.resolve(connection), { ids, served });
  const [needed] = deleted.needed;
  // The agents refused every deletion.
  if (needed !== undefined && deleted.needed.length === doomed.length)
    throw combineRefusals('nothing was deleted', deleted.needed);
  terminal.print(`Deleted ${sum(deleted.kept)}.\n`);
  for (const { message, advice: next } of deleted.needed)
    terminal.note(inLines([`warning: ${message}`, ...(next === undefined ? [] : [advise`  ${next}`])]));
  for (const failure of deleted.unreached.values()) throw failure;
  return needed === undefined ? exitCode.done : exitCode.degraded;
}

/**
 * The cluster and revision that a quorum is serving right now. Read after confirmation, because disks may fail while
 * the user decides.
 */
async function servedNow(connection: ClusterConnection, signal: AbortSignal): Promise<LiveClusterSummary> {
  const [answers, { nodeStates }] = await Promise.all([
    askEachAgent(connection, { target: agentApiPath.members, schema: membersReply }, signal),
    inspect(connection, ['state'], { signal }),
  ]);
  const serving = [...answers.values()].flatMap((answer) => {
    if (answer instanceof Failure) return [];
    const { members, memberId, etcdClusterId } = answer;
    const own = members.find(({ id }) => id === memberId)?.status;
    if (own?.readMs === undefined) return [];
    return [
      { revision: own.revision, members: members.length, clusters: [...ancestorClusterIds(etcdClusterId, nodeStates)] },
    ];
  });
  const [first] = serving.sort((one, other) => other.members - one.members || other.revision - one.revision);
  return first ?? { revision: 0, members: 0, clusters: [] };
}

/** Lists the kept data. @param doomed if set, deletes these operations' data and lists what was deleted. */
async function ask(
  { terminal, signal }: CommandContext,
  open: () => Promise<ClusterConnection>,
  doomed: { readonly ids: readonly string[]; readonly served: LiveClusterSummary } | undefined,
) {
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const query = new URLSearchParams((doomed?.ids ?? []).map((id): [string, string] => ['operation', id]));
  if (doomed !== undefined) {
    const { revision, members, clusters } = doomed.served;
    query.set('served', String(revision));
    query.set('members', String(members));
    for (const cluster of clusters) query.append('cluster', cluster);
  }
  const send = { method: 'DELETE', json: {} } as const;
  const request =
    doomed === undefined
      ? { target: operationPath.kept, schema: retainedDataReply, withinMs }
      : { target: `${operationPath.kept}?${query.toString()}`, schema: retainedDataReply, send, withinMs };
  const kept: Kept[] = [];
  const needed: Failure[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of await askEachAgent(connection, request, signal))
    if (answer instanceof Failure) unreached.set(node, answer);
    else {
      for (const each of answer.kept) kept.push({ ...each, node });
      for (const record of answer.needed ?? []) needed.push(failureFromRecord(record, node));
    }
  if (unreached.size === connection.nodes.length) for (const failure of unreached.values()) throw failure;
  return { kept, needed, unreached, connection };
}

function table(kept: readonly Kept[], { terminal }: CommandContext): string {
  const columns = [
    { header: 'node', cell: ({ node }: Kept) => node },
    { header: 'operation', cell: ({ operation }: Kept) => operation },
    { header: 'what', cell: ({ what }: Kept) => what },
    { header: 'size', cell: ({ sizeBytes }: Kept) => formatSize(sizeBytes) },
    { header: 'age', cell: ({ since }: Kept) => formatAge(Date.now() - Date.parse(since)) },
    { header: 'path', cell: ({ path }: Kept) => path },
  ];
  return joinWithNewlines(renderTable(columns, kept, { widthColumns: terminal.widthColumns, paint: terminal.paint }));
}

function sum(kept: readonly Kept[]): string {
  return formatSize(kept.reduce((total, { sizeBytes }) => total + sizeBytes, 0));
}

function noteUnreached(terminal: CommandContext['terminal'], unreached: ReadonlyMap<string, Failure>): void {
  for (const [node, { what, why }] of unreached)
    terminal.note(`warning: ${node} is not listed: ${formatFailureSummary({ what, why })}`);
}
