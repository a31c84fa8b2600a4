import { agentApi } from '../../../core/api/routes/agent.ts';
import { exitCode, Failure, type ExitCode, isOneOf } from '../../../core/base/errors/failure.ts';
import type { MembersReply } from '../../../core/base/protocol/messages.ts';
import { authRequiredText } from '../../../core/base/protocol/auth-required.ts';
import { emptyClusterOf, type Cluster } from '../../cluster/cluster.ts';
import { askAnyAgent, isForbidden } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import {
  inspectMembers,
  readMembership,
  memberListsByNode,
  type MemberOnNode,
} from '../../repairs/member/membership.ts';
import {
  formatLikeEtcdctl,
  memberListResult,
  parseWriteOut,
  toReplyHeader,
  type EtcdctlFormat,
} from '../../report/etcdctl-format.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';

/** A row of `member list`: etcdctl's columns, plus the node. */
interface MemberRow {
  readonly id: string;
  readonly name: string;
  readonly node: string | null;
  readonly status: 'started' | 'unstarted';
  readonly role: 'leader' | 'voter' | 'learner';
  /** Null if --endpoints doesn't lead to the member. */
  readonly healthy: boolean | null;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly version: string | null;
  readonly dbSizeBytes: number | null;
  readonly why: string | null;
}

const defaultColumns: readonly Column<MemberRow>[] = [
  { header: 'id', cell: ({ id }) => id },
  { header: 'name', cell: ({ name }) => name },
  { header: 'node', cell: ({ node }) => node ?? '' },
  { header: 'status', cell: ({ status }) => status },
  { header: 'role', cell: ({ role }) => role },
  {
    header: 'healthy',
    cell: ({ healthy, why }) =>
      healthy === true ? 'yes' : `${healthy === null ? 'unknown' : 'no'}: ${why ?? 'it does not confirm reads'}`,
    canShrink: true,
  },
];
const wideColumns: readonly Column<MemberRow>[] = [
  { header: 'version', cell: ({ version }) => version ?? '' },
  { header: 'db size', cell: ({ dbSizeBytes }) => (dbSizeBytes === null ? '' : formatSize(dbSizeBytes)) },
  { header: 'peer urls', cell: ({ peerUrls }) => peerUrls.join(',') },
  { header: 'client urls', cell: ({ clientUrls }) => clientUrls.join(',') },
];

/** `member list`: reads the list from a member with quorum, or else from any that responds. */
export async function runMemberList(
  options: CommandInput<{ readonly output?: string; readonly writeOut?: string }>,
): Promise<ExitCode> {
  const { context, open } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(options.flags.output, ['wide', 'json', 'yaml', 'name']);
  const etcdctlFormat = parseWriteOut(options.flags);
  const { members, clusterId, leader, reply } = await fetchMembership(open, context, etcdctlFormat);
  signal.throwIfAborted();
  const rows = members.map((member) => toMemberRow(member, leader));
  if (etcdctlFormat !== undefined) {
    terminal.print(formatEtcdctlList(reply, etcdctlFormat));
  } else if (format === 'json' || format === 'yaml') {
    printResult(terminal, { etcdClusterId: clusterId, members: rows }, format);
  } else if (format === 'name') {
    terminal.print(
      formatNames(
        'member',
        rows.map(({ name, id }) => name || id),
      ),
    );
  } else {
    const columns = format === 'wide' ? [...defaultColumns, ...wideColumns] : defaultColumns;
    const width = format === 'wide' ? undefined : terminal.widthColumns;
    const lines = renderTable(columns, rows, { widthColumns: width, paint: terminal.paint });
    terminal.print(joinWithNewlines(lines));
  }
  return exitCode.done;
}

async function fetchMembership(
  open: () => Promise<ClusterConnection>,
  { terminal, signal }: CommandContext,
  etcdctlFormat: EtcdctlFormat | undefined,
) {
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  const { hiddenMembers } = connection;
  if (hiddenMembers !== undefined && etcdctlFormat !== undefined) {
    terminal.doubt(`${hiddenMembers.what}, so this is a list of proxies`);
    const reply = { node: '', etcdClusterId: '0', memberId: '0', members: [...hiddenMembers.proxies], alarms: [] };
    return { members: [], clusterId: '0', leader: '0', reply };
  }
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const cluster = await inspectMembers(connection, { signal, keepsAllData: true }).catch(
    async (error: unknown): Promise<Cluster> => {
      if (!isForbidden(error)) throw error;
      // Only admins may inspect the nodes, but every role may list the members.
      return { ...emptyClusterOf(connection), memberLists: await memberListsByNode(connection, signal) };
    },
  );
  try {
    const membership = readMembership(cluster);
    const reply = cluster.memberLists.get(membership.viaNode.node);
    return reply === undefined ? await longestMemberList(cluster, connection, signal) : { ...membership, reply };
  } catch (error) {
    if (!(error instanceof Failure) || !isOneOf(error.reason, 'no-quorum', 'two-clusters', 'etcd-wants-user')) {
      throw error;
    }
    const membership = await longestMemberList(cluster, connection, signal);
    terminal.doubt(`this list comes from one member and may be out of date: ${error.message}`);
    return membership;
  }
}

/** The longest member list, which may be stale or from another cluster. @throws {Failure} if no member responds. */
async function longestMemberList(cluster: Cluster, connection: ClusterConnection, signal: AbortSignal) {
  const [longestList] = [...cluster.memberLists.values()].sort((a, b) => b.members.length - a.members.length);
  const memberList: MembersReply = longestList ?? (await askAnyAgent(connection, agentApi.members.request(), signal));
  const members: MemberOnNode[] = memberList.members.map((member) => ({ ...member, isHealthy: false }));
  return { members, clusterId: memberList.etcdClusterId, leader: '0', reply: memberList };
}

function formatEtcdctlList(
  { etcdClusterId: clusterId, memberId, members }: MembersReply,
  format: EtcdctlFormat,
): string {
  const raftTerm = members.find(({ id }) => id === memberId)?.status?.raftTerm;
  return formatLikeEtcdctl(format, memberListResult(toReplyHeader({ clusterId, memberId, raftTerm }), members));
}

function toMemberRow(member: MemberOnNode, leaderId: string): MemberRow {
  const { id, name, node, isHealthy, peerUrls, clientUrls, status, error } = member;
  return {
    id,
    name,
    peerUrls,
    clientUrls,
    node: node ?? null,
    status: name === '' ? 'unstarted' : 'started',
    role: roleOf(member, leaderId),
    healthy: member.isUnreached === true ? null : isHealthy && status?.wantsUser === undefined,
    version: status?.version ?? null,
    dbSizeBytes: status?.dbSizeBytes ?? null,
    why: status?.wantsUser === undefined ? (error ?? null) : authRequiredText(status.wantsUser),
  };
}

function roleOf({ id, learner }: MemberOnNode, leaderId: string): MemberRow['role'] {
  if (learner) return 'learner';
  return id === leaderId ? 'leader' : 'voter';
}
