import { setTimeout as sleep } from 'node:timers/promises';
import { type Message, mapText, stepCommand } from '../../core/base/errors/advice.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { controlPlaneApi } from '../../core/api/routes/control-plane.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../core/base/errors/failure.ts';
import { queryNodeAgent } from '../cluster/ask-agent.ts';
import { describeApiServerView, adviceWithoutAgents } from '../cluster/not-installed.ts';
import { withEtcdFlag } from '../cluster/other-etcd.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../connect/context.ts';
import type { Problem } from '../diagnosis/access.ts';
import { formatCount } from '../report/format-count.ts';
import { adaptGlyphsToLocale } from '../report/glyphs.ts';
import { parseOutputFormat, type OutputFormat, formatNames, formatValue } from '../report/output.ts';
import { Progress } from '../report/progress.ts';
import { renderTable, type Cell, type Column, type TableOptions } from '../report/table.ts';
import { toSingleLine, noColors, type Colorizer, joinMessageLines, toSingleLineMessage } from '../report/text.ts';
import { formatAge, formatPercent, formatSize } from '../report/units.ts';
import { assessStatus, type StatusAssessment } from './assess.ts';
import type { Health, MemberRow, Quorum, StatusDocument } from './document.ts';
import { inspectStatus } from './inspect-status.ts';
import { verdictsOn } from './verdicts.ts';

export type ShowStatusOptions = CommandInput;

/** Poll interval of `--watch`: fast enough to feel live, with negligible load on the agents. */
const watchIntervalMs = 2_000;

/** Prints the status once. The exit code reflects the cluster's health. */
export async function showStatus({ flags, context, open }: ShowStatusOptions): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output);
  const { document, exit } = await inspectOnce({ context, open, quiet: false });
  context.terminal.printAdvice(render(document, format, context), format);
  return exit;
}

/**
 * Polls until Ctrl-C, and prints whenever something other than counters changes. A failed poll is reported and polling
 * continues, since the user may be watching an API server outage.
 */
export async function watchStatus({ flags, context, open }: ShowStatusOptions): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output);
  const { terminal, signal } = context;
  const stopSignal = AbortSignal.any([signal, terminal.resultsClosed]);
  let lastOutput: string | undefined;
  let exit: ExitCode = exitCode.done;
  const hasEnded = () => stopSignal.aborted;
  while (!hasEnded()) {
    try {
      const assessment = await inspectOnce({ context, open, quiet: lastOutput !== undefined });
      const state = serializeStableFields(assessment);
      if (state !== lastOutput) {
        terminal.printAdvice(
          advise`${lastOutput === undefined || format !== 'table' ? '' : '\n'}${render(assessment.document, format, context)}`,
          format,
        );
      }
      lastOutput = state;
      exit = assessment.exit;
    } catch (error) {
      if (hasEnded()) break;
      if (!(error instanceof Failure)) throw error;
      if (lastOutput === undefined && error.exit === exitCode.usage) throw error;
      if (error.message !== lastOutput) terminal.note(`${new Date().toISOString()} ${error.message}`);
      lastOutput = error.message;
      exit = error.exit;
    }
    await sleep(watchIntervalMs, undefined, { signal: stopSignal }).catch(() => undefined);
  }
  return exit;
}

async function inspectOnce(
  options: Pick<CommandInput, 'context' | 'open'> & { readonly quiet: boolean },
): Promise<StatusAssessment> {
  const { terminal, signal } = options.context;
  using progress = options.quiet ? undefined : new Progress(terminal, 'connecting to the cluster');
  const connection = await options.open();
  progress?.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const [inspection, isApiDown] = await Promise.all([
    inspectStatus(connection, signal),
    areAllApiServersDown(connection, signal),
  ]);
  const { document, exit } = withApiServerView(assessStatus(inspection, verdictsOn(inspection)), connection);
  const problems = document.problems.map((problem) => ({
    ...problem,
    next: problem.next && withEtcdFlag(problem.next, connection.etcd),
  }));
  const assessment = { document: { ...document, problems }, exit };
  return isApiDown ? withApiServerDownProblem(assessment) : assessment;
}

function render(document: StatusAssessment['document'], format: OutputFormat, { terminal }: CommandContext): Message {
  return renderStatus(document, { format, widthColumns: terminal.widthColumns, paint: terminal.paint });
}

/** Serializes the document without its constantly changing fields, to detect changes worth printing. */
function serializeStableFields({ document }: StatusAssessment): string {
  const members = document.members.map(({ id, node, healthy, status, leader, learner, version, alarms }) => ({
    id,
    node,
    healthy,
    status,
    leader,
    learner,
    version,
    alarms,
  }));
  return JSON.stringify({
    ...document,
    // Ignore these fields, because any important change in them also shows up in `problems`.
    access: undefined,
    backups: undefined,
    notChecked: undefined,
    members,
    problems: document.problems.map(({ node, what }) => ({ node, what })),
  });
}

/**
 * True only if every node reports that its API server is down. Returns false without asking if we reached the agents
 * through an API server.
 */
async function areAllApiServersDown(connection: ClusterConnection, signal: AbortSignal): Promise<boolean> {
  const isDirect = [connection.access, connection.fromNode, connection.ssh].some((route) => route !== undefined);
  if (!isDirect || connection.etcd !== undefined) return false;
  const cancellation = new AbortController();
  const readinessResults = await Promise.all(
    connection.nodes.map(async (node) => {
      const answer = await queryNodeAgent(
        connection,
        node,
        AbortSignal.any([signal, cancellation.signal]),
        (session, requestSignal) =>
          session.ask(controlPlaneApi.apiServer.request(), { timeoutMs: 3_000, signal: requestSignal }),
      );
      if (answer instanceof Failure || answer.isReady === true) cancellation.abort();
      return answer instanceof Failure ? undefined : answer.isReady;
    }),
  );
  return !cancellation.signal.aborted && readinessResults.includes(false);
}

/**
 * Reports that no API server works. `health` is unchanged because it describes only etcd, and the exit code is
 * unchanged because scripts rely on it.
 */
function withApiServerDownProblem({ document, exit }: StatusAssessment): StatusAssessment {
  const problem = { node: null, what: 'no API server works', next: advise`$ kubectl etcd doctor` };
  // List this problem only if etcd is healthy. Otherwise etcd's problems are the cause, and are already listed.
  const problems = exit === exitCode.done ? [problem, ...document.problems] : document.problems;
  return { document: { ...document, noApiServer: true, problems }, exit };
}

/** Without agents, reports what the API server shows. The health stays unknown. */
function withApiServerView(assessment: StatusAssessment, connection: ClusterConnection): StatusAssessment {
  const { apiServerView, nodes } = connection;
  if (apiServerView === undefined) return assessment;
  const facts = ['there is no agent on any control-plane node', ...describeApiServerView(apiServerView)];
  const problems = [
    ...facts.map((what) => ({ node: null, what, next: null })),
    ...adviceWithoutAgents(['status'], apiServerView, nodes).map((step) => ({
      node: null,
      what: String(step.note),
      next: advise`$ ${stepCommand(step) ?? ''}`,
    })),
  ];
  return { ...assessment, document: { ...assessment.document, apiServerView, problems } };
}

interface StatusRenderOptions extends TableOptions {
  readonly format: OutputFormat;
}

/** Renders the document for standard output in the requested format. */
export function renderStatus(document: StatusDocument, options: StatusRenderOptions): Message {
  switch (options.format) {
    case 'json':
    case 'yaml':
      return formatValue(document, options.format);
    case 'name':
      return formatNames('member', document.members.map(nameOf));
    case 'table':
    case 'wide':
      return renderText(document, options);
  }
}

/** Headline first, then the table, then the problems. */
function renderText(document: StatusDocument, options: StatusRenderOptions): Message {
  const { paint = noColors } = options;
  const table = document.members.length === 0 ? [] : ['', ...memberTable(document.members, options)];
  const problems = document.problems.length === 0 ? [] : ['', ...document.problems.map(problemLine)];
  const apiServerWarning = document.noApiServer === true ? `   ${paint('red', 'NO API SERVER')}` : '';
  return joinMessageLines([`${headline(document, paint)}${apiServerWarning}`, ...table, ...problems]);
}

/** Only the default table is cut to the terminal's width; `-o wide` shows everything. */
function memberTable(members: readonly MemberRow[], { format, paint, widthColumns }: StatusRenderOptions): string[] {
  const colorOptions = omitUndefined({ paint });
  return format === 'wide'
    ? renderTable([...defaultColumns, ...wideColumns], members, colorOptions)
    : renderTable(defaultColumns, members, { ...colorOptions, widthColumns });
}

function headline(
  { cluster, health, quorum, members, backups, apiServerView, notChecked = [] }: StatusDocument,
  paint: Colorizer,
): string {
  const clusterLabel = `CLUSTER ${toSingleLine(cluster.name)}`;
  const skippedText = notChecked
    .filter(({ node }) => node === undefined)
    .map(({ what }) => what.toUpperCase())
    .sort()
    .join(' AND ');
  const backupSuffix = `${backupText(backups, paint)}${skippedText && `   ${paint('yellow', `${skippedText} NOT CHECKED`)}`}`;
  if (apiServerView !== undefined) return `${clusterLabel}   MEMBERS UNKNOWN   NO AGENTS YET`;
  if (health === 'abandoned') return `${clusterLabel}   ${paint('red', 'ONLY AN ABANDONED CLUSTER ANSWERS')}`;
  if (quorum === null) {
    return `${clusterLabel}   ${paint('red', health === 'divided' ? 'DIVIDED INTO SEVERAL CLUSTERS' : 'MEMBERS UNKNOWN')}${backupSuffix}`;
  }
  if (quorum.isEstimate) return `${clusterLabel}   MEMBERS UNKNOWN   ${paint('red', 'QUORUM LOST')}${backupSuffix}`;
  const learnerCount = members.filter(({ learner }) => learner).length;
  const learnerText = learnerCount === 0 ? '' : ` and ${formatCount(learnerCount, 'learner')}`;
  const unknownText = quorum.unknown === undefined ? '' : `, ${quorum.unknown} unknown`;
  const quorumText = describeQuorum(quorum, health, paint);
  return `${clusterLabel}   MEMBERS ${quorum.healthy} of ${quorum.members} healthy${unknownText}${learnerText}   ${quorumText}${backupSuffix}`;
}

function describeQuorum({ voting, needed, canLose, unknown }: Quorum, health: Health, paint: Colorizer): string {
  if (voting < needed) return paint('red', `QUORUM ${health === 'unknown' ? 'UNKNOWN' : 'LOST'} (needs ${needed})`);
  if (unknown !== undefined) return `QUORUM ${needed}, kept`;
  return `QUORUM ${needed}, may lose ${canLose === 0 ? 'none' : canLose}`;
}

function backupText(backups: StatusDocument['backups'], paint: Colorizer): string {
  if (backups === null) return '';
  const { newestVerified } = backups;
  const caution = backupCaution(backups);
  if (newestVerified === null) return `   ${paint('yellow', caution ?? 'NO VERIFIED BACKUP YET')}`;
  const text = `LATEST VERIFIED BACKUP ${formatAge(newestVerified.ageSeconds * 1000)} ago${backups.scope?.canRebuild === false ? ' (restore only)' : ''}`;
  return `   ${caution === undefined ? text : paint('yellow', `${text}, ${caution}`)}`;
}

function backupCaution({ verdict, problems }: NonNullable<StatusDocument['backups']>): string | undefined {
  if (problems.some(({ kind }) => kind === 'no-backup-schedule')) return 'NO BACKUP SCHEDULE';
  return verdict === 'at-risk' ? 'BACKUPS AT RISK' : undefined;
}

function problemLine({ node, what, next }: Problem): Message {
  const startsByNamingNode = node !== null && what.split(/[:;]/, 1).join().split(/[ ,]/).includes(node);
  const text = node === null || startsByNamingNode ? what : `${node}: ${what}`;
  return mapText(toSingleLineMessage(next === null ? text : advise`${text}: ${next}`), adaptGlyphsToLocale);
}

const defaultColumns: readonly Column<MemberRow>[] = [
  { header: 'NODE', cell: ({ node }) => node ?? '' },
  { header: 'MEMBER', cell: ({ id }) => id ?? '' },
  { header: 'ROLE', cell: roleOf },
  { header: 'STATUS', cell: statusCell, canShrink: true },
  { header: 'VERSION', cell: ({ version }) => version ?? '' },
  { header: 'DB SIZE (IN USE)', cell: sizeCell },
  { header: 'LAG', cell: ({ lag, leader }) => (leader ? '' : numberCell(lag)) },
  { header: 'REVISION', cell: ({ revision }) => numberCell(revision) },
];

const wideColumns: readonly Column<MemberRow>[] = [
  { header: 'NAME', cell: ({ name }) => name },
  { header: 'ENDPOINT', cell: ({ endpoint }) => endpoint ?? '' },
  { header: 'PEER', cell: ({ peerUrls }) => peerUrls.join(',') },
  { header: 'RAFT TERM', cell: ({ raftTerm }) => numberCell(raftTerm) },
  { header: 'RAFT INDEX', cell: ({ raftIndex }) => numberCell(raftIndex) },
  { header: 'IN USE', cell: ({ dbInUseBytes }) => (dbInUseBytes === null ? '' : formatSize(dbInUseBytes)) },
  { header: 'AGENT', cell: agentCell },
];

function roleOf({ leader, learner, knowsLeader, version, started }: MemberRow): string {
  if (learner) return 'learner';
  if (version === null || !started) return '';
  if (!knowsLeader) return 'no leader';
  return leader ? 'leader' : 'follower';
}

/** Clearer words for the table. Scripts may compare the released ones in `-o json`. */
const statusLabels = new Map([['wants a user', 'authentication required']]);

function statusCell({ healthy, status }: MemberRow): Cell {
  const text = statusLabels.get(status) ?? status;
  return healthy === false ? { text, style: 'red' } : text;
}

function sizeCell({ dbSizeBytes, dbInUseBytes }: MemberRow): string {
  if (dbSizeBytes === null) return '';
  const size = formatSize(dbSizeBytes);
  return dbInUseBytes === null ? size : `${size} (${formatPercent(dbInUseBytes, dbSizeBytes)})`;
}

function agentCell({ agent }: MemberRow): string {
  if (agent === null) return '';
  return agent.ready ? (agent.version ?? 'ready') : `not ready${agent.reason === null ? '' : `: ${agent.reason}`}`;
}

function numberCell(value: number | null): string {
  return value === null ? '' : String(value);
}

/** A member that never started has no name, so use its ID. */
function nameOf({ name, id }: MemberRow): string {
  return name === '' ? (id ?? '') : name;
}
