import { compareNames } from '../../core/base/text/compare-names.ts';
import type { Failure } from '../../core/base/errors/failure.ts';
import { parseAlarm } from '../../core/base/protocol/alarm-text.ts';
import type { AgentReport, MemberWithStatus, MembersReply, MemberStatus } from '../../core/base/protocol/messages.ts';
import type { MemberRow, NodeAgent } from './document.ts';

const authRequiredStatus = 'wants a user';

export interface MemberContext {
  readonly nodeByMemberId: ReadonlyMap<string, string>;
  readonly agentByNode: ReadonlyMap<string, NodeAgent | null>;
  readonly agentReports: ReadonlyMap<string, AgentReport>;
}

/** One row per member, sorted by node name, with members on unknown nodes last. */
export function memberRows(reply: MembersReply, context: MemberContext): MemberRow[] {
  const leaderIndex = leaderRaftIndex(reply.members);
  return reply.members.map((member) => memberRow(member, reply, leaderIndex, context)).sort(byNode);
}

/**
 * Rows for when no member list is available, built from what each agent found on its own node. A report has no etcd
 * while an operation keeps the manifest aside, but the agent still reads that member's data.
 */
export function rowsFromAgentReports(
  failure: Failure,
  nodesWithData: readonly string[],
  { agentByNode, agentReports }: Omit<MemberContext, 'nodeByMemberId'>,
): MemberRow[] {
  return [...agentReports]
    .filter(([node, { etcd }]) => etcd !== undefined || nodesWithData.includes(node))
    .map(([node, report]): MemberRow => {
      const { etcd } = report;
      const stopReason = etcd === undefined ? 'stopped by an operation' : whyStopped(report);
      const authRequired = stopReason === undefined && failure.reason === 'etcd-wants-user';
      return {
        name: etcd?.name ?? node,
        id: null,
        node,
        endpoint: etcd?.clientUrl ?? null,
        peerUrls: etcd?.peerUrls ?? [],
        healthy: false,
        status: stopReason ?? (authRequired ? authRequiredStatus : 'does not answer'),
        ...(authRequired && { authRequired }),
        ...emptyStatusFields,
        learner: false,
        started: true,
        quotaBytes: etcd?.quotaBytes ?? null,
        alarms: [],
        errors: [stopReason ?? failure.why ?? failure.what],
        agent: agentByNode.get(node) ?? null,
      };
    })
    .sort(byNode);
}

function memberRow(
  member: MemberWithStatus,
  reply: MembersReply,
  leaderIndex: number | undefined,
  context: MemberContext,
): MemberRow {
  const node = context.nodeByMemberId.get(member.id) ?? null;
  const report = node === null ? undefined : context.agentReports.get(node);
  const { status } = member;
  const alarms = reply.alarms.filter(({ memberId }) => memberId === member.id).map(({ alarm }) => alarm);
  // etcd repeats every member's alarms in each member's errors, so filter them out.
  const errors = status === undefined ? [] : status.errors.filter((error) => parseAlarm(error) === undefined);
  const problem =
    status === undefined ? whySilent(member, report) : whyUnhealthy(status, member.learner, alarms, errors);
  // Fields are in output order: identity, state, then figures.
  return {
    name: member.name,
    id: member.id,
    node,
    endpoint: member.endpoint ?? member.clientUrls[0] ?? null,
    peerUrls: member.peerUrls,
    healthy: member.isUnreached === true ? null : problem === undefined,
    status: problem ?? 'healthy',
    ...(status?.wantsUser !== undefined && { authRequired: true }),
    ...(status === undefined ? emptyStatusFields : statusFields(status, member.id, leaderIndex)),
    learner: member.learner,
    started: member.name !== '' || status !== undefined,
    quotaBytes: report?.etcd?.quotaBytes ?? null,
    alarms,
    errors: [...errors, member.error, report?.noEtcd?.why].filter((error) => error !== undefined),
    agent: (node === null ? undefined : context.agentByNode.get(node)) ?? null,
  };
}

const emptyStatusFields = {
  leader: false,
  knowsLeader: false,
  version: null,
  dbSizeBytes: null,
  dbInUseBytes: null,
  raftTerm: null,
  raftIndex: null,
  raftAppliedIndex: null,
  lag: null,
  revision: null,
  readMs: null,
} as const;

function statusFields(status: MemberStatus, id: string, leaderIndex: number | undefined) {
  const { version, dbSizeBytes, dbInUseBytes, raftTerm, raftIndex, raftAppliedIndex, revision, readMs } = status;
  return {
    leader: status.leader === id,
    knowsLeader: status.leader !== '0',
    version,
    dbSizeBytes,
    dbInUseBytes,
    raftTerm,
    raftIndex,
    raftAppliedIndex,
    // Clamp to 0: members answer at different times, so a follower that answers late may seem to be ahead of the
    // leader.
    lag: leaderIndex === undefined ? null : Math.max(0, leaderIndex - raftAppliedIndex),
    revision,
    readMs: readMs ?? null,
  };
}

/** The leader's raft index. Uses the highest index if there is no leader, or several (briefly, around an election). */
function leaderRaftIndex(members: readonly MemberWithStatus[]): number | undefined {
  const responders = members.flatMap(({ id, status }) => (status === undefined ? [] : [{ id, status }]));
  const leaders = responders.filter(({ id, status }) => status.leader === id);
  const candidates = leaders.length === 1 ? leaders : responders;
  return candidates.length === 0 ? undefined : Math.max(...candidates.map(({ status }) => status.raftIndex));
}

/** Undefined if the member is healthy. Learners never serve linearizable reads, so they aren't expected to. */
function whyUnhealthy(
  status: MemberStatus,
  learner: boolean,
  alarms: readonly string[],
  errors: readonly string[],
): string | undefined {
  if (status.leader === '0') return learner ? 'running, no leader' : 'running, cannot commit';
  if (alarms.length > 0) return `alarm ${alarms.join(', ')}`;
  if (errors.length > 0) return errors.join('; ');
  if (status.wantsUser !== undefined) return authRequiredStatus;
  if (!learner && status.readMs === undefined) return 'running, does not confirm reads';
  return undefined;
}

function whySilent(member: MemberWithStatus, report: AgentReport | undefined): string {
  if (member.name === '') return 'never started';
  if (member.isUnreached === true) return 'unknown: not reached';
  const stopReason = report === undefined ? undefined : whyStopped(report);
  if (stopReason !== undefined) return stopReason;
  // Keep the status short. The agent's full message lists every place that it searched, so that message goes in
  // `errors`.
  if (report?.noEtcd !== undefined) {
    const isMissing = report.noEtcd.reason === 'etcd-not-found' && report.openOperation === undefined;
    return isMissing ? 'no manifest or unit runs etcd' : report.noEtcd.what;
  }
  if (member.error === undefined) return 'does not answer';
  if (member.otherCluster !== undefined) return 'answers, but has its own cluster';
  // Avoid the redundant "does not answer (no answer within 2 s)".
  const timeoutText = /^no answer (within .*)$/.exec(member.error)?.[1];
  return timeoutText === undefined ? `does not answer (${member.error})` : `does not answer ${timeoutText}`;
}

/** Why etcd is stopped, according to its node. Undefined if etcd is running or its state is unknown. */
function whyStopped({ process }: AgentReport): string | undefined {
  if (process === undefined || process.state === 'running' || process.state === 'unknown') return undefined;
  const { restarts = 0, lastError, exitCode: code } = process;
  const restartNote = restarts > 0 ? ` (${restarts} restarts)` : '';
  if (lastError !== undefined) return `etcd exits: "${lastError}"${restartNote}`;
  if (process.state === 'exited') return `etcd exited${code === undefined ? '' : ` with ${code}`}${restartNote}`;
  return process.state === 'created' ? `etcd was created and not started${restartNote}` : 'etcd does not run';
}

function byNode(a: MemberRow, b: MemberRow): number {
  if (a.node === null || b.node === null) return Number(a.node === null) - Number(b.node === null);
  return compareNames(a.node, b.node) || compareNames(a.name, b.name);
}
