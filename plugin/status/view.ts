import { mapText, type Message } from '../../core/advice.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise } from '../../core/failure.ts';
import type { Problem } from '../diagnosis/access.ts';
import { formatCount } from '../report/counted.ts';
import { adaptGlyphsToLocale } from '../report/glyphs.ts';
import { formatNames, formatValue, type OutputFormat } from '../report/output.ts';
import { renderTable, type Cell, type Column } from '../report/table.ts';
import { toSingleLine, noColors, type Colorizer, joinMessageLines, toSingleLineMessage } from '../report/text.ts';
import { formatAge, formatPercent, formatSize } from '../report/units.ts';
import type { MemberRow, StatusDocument } from './document.ts';

export interface StatusRenderOptions {
  readonly format: OutputFormat;
  /** The terminal's width; undefined if the output is not a terminal. */
  readonly widthColumns?: number | undefined;
  readonly paint?: Colorizer;
}

/** Renders the document for standard output in the requested format. */
export function renderStatus(document: StatusDocument, view: StatusRenderOptions): Message {
  switch (view.format) {
    case 'json':
    case 'yaml':
      return formatValue(document, view.format);
    case 'name':
      return formatNames('member', document.members.map(nameOf));
    case 'table':
    case 'wide':
      return forPerson(document, view);
  }
}

/** Headline first, then the table, then the problems. */
function forPerson(document: StatusDocument, view: StatusRenderOptions): Message {
  const { paint = noColors } = view;
  const table = document.members.length === 0 ? [] : ['', ...memberTable(document.members, view)];
  const problems = document.problems.length === 0 ? [] : ['', ...document.problems.map(problemLine)];
  const apiServers = document.noApiServer === true ? `   ${paint('red', 'NO API SERVER')}` : '';
  return joinMessageLines([`${headline(document, paint)}${apiServers}`, ...table, ...problems]);
}

/** Only the default table is cut to the terminal's width; `-o wide` shows everything. */
function memberTable(members: readonly MemberRow[], { format, paint, widthColumns }: StatusRenderOptions): string[] {
  const painted = omitUndefined({ paint });
  return format === 'wide'
    ? renderTable([...usualColumns, ...wideColumns], members, painted)
    : renderTable(usualColumns, members, { ...painted, widthColumns });
}

function headline(
  { cluster, health, quorum, members, backups, apiServerView }: StatusDocument,
  paint: Colorizer,
): string {
  const name = `CLUSTER ${toSingleLine(cluster.name)}`;
  const backup = backupText(backups, paint);
  if (apiServerView !== undefined) return `${name}   MEMBERS UNKNOWN   NO AGENTS YET`;
  if (quorum === null)
    return `${name}   ${paint('red', health === 'divided' ? 'DIVIDED INTO SEVERAL CLUSTERS' : 'MEMBERS UNKNOWN')}${backup}`;
  if (quorum.isEstimate) return `${name}   MEMBERS UNKNOWN   ${paint('red', 'QUORUM LOST')}${backup}`;
  const learners = members.filter(({ learner }) => learner).length;
  const also = learners === 0 ? '' : ` and ${formatCount(learners, 'learner')}`;
  const lost = quorum.voting < quorum.needed;
  const margin = quorum.canLose === 0 ? 'may lose none' : `may lose ${quorum.canLose}`;
  const quorumText = lost ? paint('red', `QUORUM LOST (needs ${quorum.needed})`) : `QUORUM ${quorum.needed}, ${margin}`;
  return `${name}   MEMBERS ${quorum.healthy} of ${quorum.members} healthy${also}   ${quorumText}${backup}`;
}

function backupText(backups: StatusDocument['backups'], paint: Colorizer): string {
  if (backups === null) return '';
  const { newestVerified, verdict, problems } = backups;
  const isUnscheduled = problems.some(({ kind }) => kind === 'no-backup-schedule');
  const caution = isUnscheduled ? 'NO BACKUP SCHEDULE' : verdict === 'at-risk' ? 'BACKUPS AT RISK' : undefined;
  if (newestVerified === null) return `   ${paint('yellow', caution ?? 'NO VERIFIED BACKUP YET')}`;
  const text = `LATEST VERIFIED BACKUP ${formatAge(newestVerified.ageSeconds * 1000)} ago`;
  return `   ${caution === undefined ? text : paint('yellow', `${text}, ${caution}`)}`;
}

function problemLine({ node, what, next }: Problem): Message {
  const text = `${node === null ? '' : `${node}: `}${what}`;
  return mapText(toSingleLineMessage(next === null ? text : advise`${text}: ${next}`), adaptGlyphsToLocale);
}

const usualColumns: readonly Column<MemberRow>[] = [
  { header: 'NODE', cell: ({ node }) => node ?? '' },
  { header: 'MEMBER', cell: ({ id }) => id ?? '' },
  { header: 'ROLE', cell: roleOf },
  { header: 'STATUS', cell: statusCell, givesWay: true },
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

function statusCell({ healthy, status }: MemberRow): Cell {
  return healthy ? status : { text: status, style: 'red' };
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
