import type { BackupState } from '../../core/backups/node-state.ts';
import { judgeBackups } from '../../core/backups/verdict.ts';
import { mayHaveEtcdMachines } from '../../core/cluster/view/etcd-machines.ts';
import type { MemberGroup } from '../../core/cluster/view/member-groups.ts';
import type { KnownMember } from '../../core/cluster/view/observation.ts';
import { type ClusterView, quorumOf, type AmbiguousCluster } from '../../core/cluster/view/view.ts';
import { Failure, type ExitCode, advise } from '../../core/base/errors/failure.ts';
import { describeRunningFormerMembers } from '../../core/base/protocol/former-members.ts';
import type { SelfCheck } from '../../core/base/protocol/messages.ts';
import type { InspectedNode } from '../cluster/cluster.ts';
import { abandonedClusterFailure, missedFencesOf } from '../cluster/missed-fences.ts';
import { mapMembersToNodes } from '../cluster/member-nodes.ts';
import {
  findDirectAccessProblems,
  summarizeDirectAccess,
  findNoAgentRunningProblems,
  type AccessInspection,
  type Problem,
} from '../diagnosis/access.ts';
import type { Verdict } from '../diagnosis/quick-look.ts';
import { reportedProblem } from '../diagnosis/restorable-text.ts';
import {
  exitCodeOfHealth,
  type Health,
  type MemberRow,
  type NodeAgent,
  type Quorum,
  type SkippedCheck,
  type StatusDocument,
  type BackupsSummary,
} from './document.ts';
import { rowsFromAgentReports, memberRows, type MemberContext } from './member-rows.ts';
import { abandonedClusterProblems, assessAbandonedCluster } from './abandoned.ts';
import { fencedNodeProblems } from './fenced-nodes.ts';
import type { StatusInspection } from './inspect-status.ts';
import { askDoctor, findProblems, type MemberPlacement, type StatusSummary } from './problems.ts';

export interface StatusAssessment {
  readonly document: StatusDocument;
  readonly exit: ExitCode;
}

interface StatusContext extends StatusInspection, Omit<MemberContext, 'nodeByMemberId'> {
  readonly verdicts: readonly Verdict[];
  readonly access: AccessInspection;
  /** Set if members answer, but it is unclear which of them form the cluster. */
  readonly ambiguousView: AmbiguousCluster | undefined;
}

/** Turns the inspection and the verdicts on it into the status document and its exit code. Pure; never throws. */
export function assessStatus(cluster: StatusInspection, verdicts: readonly Verdict[]): StatusAssessment {
  const { reply, notChecked = [] } = cluster;
  const context = createStatusContext(cluster, verdicts);
  const rows = listMemberRows(context);
  const summary = summarizeStatus(
    rows.map((row) => withHiddenFault(row, context)),
    context,
  );
  if (abandonedClusterFailure(cluster) !== undefined) return assessAbandonedCluster(summary, cluster);
  const problems = listProblems(summary, rows, context);
  const document = { ...summary, ...(notChecked.length > 0 && { notChecked }), problems };
  // If health is unknown because the request failed, use that failure's exit code.
  const hasFailed = document.health === 'unknown' && reply instanceof Failure;
  return { document, exit: hasFailed ? reply.exit : exitCodeOfHealth(document.health) };
}

function createStatusContext(cluster: StatusInspection, verdicts: readonly Verdict[]): StatusContext {
  const { nodes, reply, view } = cluster;
  return {
    ...cluster,
    verdicts,
    access: cluster.access ?? { state: undefined, file: undefined },
    agentByNode: new Map(
      nodes.filter(({ agent }) => agent?.isInPlugin !== true).map((node) => [node.name, describeNodeAgent(node)]),
    ),
    agentReports: new Map(nodes.flatMap(({ name, report }) => (report === undefined ? [] : [[name, report]]))),
    ambiguousView: reply instanceof Failure || view.verdict === 'found' ? undefined : view,
  };
}

function listMemberRows(context: StatusContext): MemberRow[] {
  const { nodes, reply, ambiguousView, agentReports } = context;
  if (ambiguousView !== undefined) return ambiguousClusterRows(ambiguousView, context);
  const nodesWithData = nodes.flatMap(({ name, data }) => (data === undefined ? [] : name));
  if (reply instanceof Failure) return rowsFromAgentReports(reply, nodesWithData, context);
  return memberRows(reply, { ...context, nodeByMemberId: mapMembersToNodes(reply, nodes, agentReports) });
}

/** The faults that an agent reports of its own member, each with the row's status and the problem. */
const selfReportedFaults: readonly (readonly [keyof SelfCheck, status: string, what: string])[] = [
  ['dropsWrites', 'drops writes', 'etcd serves reads, but drops every write'],
  ['isDetached', 'files moved', 'etcd runs on files that were moved or deleted, so a restart would lose data'],
  ['keepsRestarting', 'keeps restarting', 'etcd runs now, but keeps restarting'],
];

function faultsOf({ selfCheck }: Partial<InspectedNode> = {}) {
  return selfReportedFaults.filter(([fault]) => selfCheck?.[fault] === true);
}

/** Marks a member as unhealthy if its agent sees a fault, although etcd itself reports none. */
function withHiddenFault(row: MemberRow, { nodes }: StatusContext): MemberRow {
  const node = nodes.find(({ name }) => name === row.node);
  const status = node?.backups?.damage === undefined ? faultsOf(node)[0]?.[1] : 'database damaged';
  return row.healthy === true && status !== undefined ? { ...row, healthy: false, status } : row;
}

function summarizeStatus(members: readonly MemberRow[], context: StatusContext): StatusSummary {
  const { identity, reply, ambiguousView, agentByNode } = context;
  const nodeNames = context.nodes.map(({ name }) => name);
  const quorum = ambiguousView === undefined ? describeQuorum(context.view, members) : null;
  const hasMemberList = !(reply instanceof Failure) && ambiguousView === undefined;
  const lacksMember = (name: string) => members.every(({ node }) => node !== name) && !usesExternalEtcd(name, context);
  const nodesWithoutMember = hasMemberList ? nodeNames.filter(lacksMember) : [];
  const hasMissingVoter = nodesWithoutMember.length > 0 || members.some(({ learner }) => learner);
  return {
    health:
      ambiguousView?.verdict ??
      healthOf(members, quorum, hasClusterFault(context, hasMissingVoter) || listGaps(members, context).length > 0),
    cluster: {
      name: identity.name,
      uid: identity.uid ?? null,
      etcdClusterId: hasMemberList ? reply.etcdClusterId : null,
    },
    quorum,
    members,
    nodes: nodeNames.map((name) => ({
      name,
      controlPlane: true,
      memberId: members.find(({ node }) => node === name)?.id ?? null,
      agent: agentByNode.get(name) ?? null,
    })),
    nodesWithoutMember,
    agents: {
      missing: nodeNames.filter((name) => agentByNode.get(name) === null),
      notReady: nodeNames.filter((name) => agentByNode.get(name)?.ready === false),
      otherVersion: nodeNames.filter((name) =>
        context.verdicts.some(({ rule, where }) => rule === 'agent-version' && where.includes(name)),
      ),
    },
    access: summarizeDirectAccess(context.access, nodeNames),
    backups: summarizeBackups(
      context.nodes.flatMap(({ backups }) => backups ?? []),
      context.nowMs,
    ),
  };
}

/** The verdicts that make the cluster degraded. The others are listed, but scripts rely on exit code 0 for them. */
const degradingRules: readonly Verdict['rule'][] = [
  'alarm-nospace',
  'alarm-corrupt',
  'member-damaged',
  'revisions-differ',
];

/** Whether the cluster is degraded even if every listed member is healthy. */
function hasClusterFault(context: StatusContext, hasMissingVoter: boolean): boolean {
  const { verdicts, stoppedApiServers = [] } = context;
  // After an interrupted recovery or join, all listed members may be healthy even though some voters are still missing.
  const degrades = ({ rule }: Verdict) =>
    degradingRules.includes(rule) || (rule === 'operation-open' && hasMissingVoter);
  const mayLackApiServer = stoppedApiServers === 'unknown' || stoppedApiServers.length > 0;
  const hasOldMembers = runningFormerMembers(context).length > 0 || missedFencesOf(context).length > 0;
  return verdicts.some(degrades) || hasOldMembers || mayLackApiServer;
}

/** The checks that timed out or failed, so that health isn't proven. A machine without a member has nothing to check. */
function listGaps(members: readonly MemberRow[], { notChecked = [] }: StatusContext): SkippedCheck[] {
  return notChecked.filter(
    ({ node, isForbidden }) => isForbidden !== true && (node === undefined || members.some((row) => row.node === node)),
  );
}

function runningFormerMembers({ nodes }: StatusContext) {
  return nodes.flatMap(({ selfCheck }) => selfCheck?.formerMembers ?? []);
}

function usesExternalEtcd(node: string, { reply, agentReports }: StatusContext): boolean {
  if (!(reply instanceof Failure) && reply.isRemote === true) return true;
  return agentReports.get(node)?.noEtcd?.reason === 'etcd-external';
}

/** @param rows the member rows before `withHiddenFault`, because those faults are listed as separate problems. */
function listProblems(summary: StatusSummary, rows: readonly MemberRow[], context: StatusContext): Problem[] {
  const { nodes, access, agentReports } = context;
  const formerMembers = runningFormerMembers(context);
  const fenceProblems = fencedNodeProblems(access, agentReports, summary.members);
  // Don't report a missing member or agent for a fenced node. The fence's problem already says what to do, and
  // `install` wouldn't reach that node.
  const isUnfenced = (name: string) => fenceProblems.every(({ node }) => node !== name);
  const nodesWithoutMember = summary.nodesWithoutMember.filter(isUnfenced);
  const nodesWithoutAgent = summary.agents.missing.filter(isUnfenced);
  const notEnrolled = summary.access.notEnrolled?.filter(isUnfenced) ?? null;
  const problems = [
    ...findNoAgentRunningProblems(nodes.map(({ unread }) => unread.report)),
    ...(formerMembers.length === 0
      ? []
      : [{ node: null, what: describeRunningFormerMembers(formerMembers), next: askDoctor }]),
    ...abandonedClusterProblems(context),
    ...findProblems(
      { ...summary, members: rows, nodesWithoutMember, agents: { ...summary.agents, missing: nodesWithoutAgent } },
      { ...context, placement: memberPlacementOf(context) },
    ),
    ...fenceProblems.filter(({ node }) => formerMembers.every((member) => member.node !== node)),
    ...nodes.flatMap((node) => faultsOf(node).map(([, , what]) => ({ node: node.name, what, next: askDoctor }))),
    ...findDirectAccessProblems({ ...summary.access, notEnrolled }, access, {
      nowMs: context.nowMs,
      silentNodes: summary.agents.notReady,
    }),
    ...backupProblems(summary.backups),
  ];
  const unexplainedGaps = listGaps(rows, context).filter(
    ({ node }) => node === undefined || problems.every((problem) => problem.node !== node),
  );
  return [
    ...problems,
    ...unexplainedGaps.map(({ node = null, what, why }) => ({
      node,
      what: `${what} were not checked: ${why}`,
      next: askDoctor,
    })),
  ];
}

function memberPlacementOf(context: StatusContext): MemberPlacement {
  const { nodes, agentReports } = context;
  if (nodes.some(({ agent }) => agent?.isInPlugin === true)) return 'unknown';
  const isExternal = nodes.some(
    ({ name }) => usesExternalEtcd(name, context) || mayHaveEtcdMachines(agentReports.get(name) ?? {}),
  );
  return isExternal ? 'external' : 'on-nodes';
}

/**
 * The state of a node's agent. An agent that doesn't answer counts as not ready, whatever Kubernetes says: after a
 * power cut, the pod's status takes a minute to change.
 */
function describeNodeAgent({ agent, agentVersion, report, unread }: InspectedNode): NodeAgent | null {
  if (agent === undefined) return null;
  const { pod, ready, reason } = agent;
  const version = agentVersion?.split('+')[0] ?? agent.version;
  if (unread.report !== undefined) {
    return { pod, ready: false, version: version ?? null, reason: reason ?? describeFailure(unread.report) };
  }
  return { pod, ready, version: version ?? report?.version ?? null, reason: reason ?? null };
}

function describeFailure({ what, why }: Failure): string {
  return why === undefined ? what : `${what}: ${why}`;
}

/** The member counts for the quorum summary. Null if the state of the quorum is unknown. */
function describeQuorum(view: ClusterView, members: readonly MemberRow[]): Quorum | null {
  const { state, voters, quorumSize } = quorumOf(view);
  if (state === 'unknown') return null;
  const activeVoters = view.quorum?.voters.filter(({ standing }) => standing === 'voting') ?? [];
  const reliableVoters = activeVoters.filter(
    ({ id }) => !members.some((row) => row.id === id && row.alarms.includes('CORRUPT')),
  );
  const unknown = members.filter(({ healthy, learner }) => healthy === null && !learner).length;
  return {
    members: voters,
    needed: quorumSize,
    healthy: members.filter(({ healthy, learner }) => healthy === true && !learner).length,
    // A confirmed read proves a quorum, even if a firewall hides the other members from us.
    voting: Math.max(activeVoters.length, state === 'kept' ? quorumSize : 0),
    canLose: Math.max(0, reliableVoters.length - quorumSize),
    ...(unknown > 0 && { unknown }),
    ...(view.quorum === undefined && { isEstimate: true }),
  };
}

function healthOf(members: readonly MemberRow[], quorum: Quorum | null, hasOtherFault: boolean): Health {
  if (quorum === null) return 'unknown';
  if (quorum.voting < quorum.needed) {
    return quorum.voting + (quorum.unknown ?? 0) < quorum.needed ? 'quorum-lost' : 'unknown';
  }
  return hasOtherFault || members.some(({ healthy }) => healthy === false) ? 'degraded' : 'healthy';
}

/** Returns null if no agent reported a backup state, as with agents that predate backups. */
export function summarizeBackups(states: readonly BackupState[] | undefined, nowMs: number): BackupsSummary | null {
  if (states === undefined || states.length === 0) return null;
  const { verdict, problems, schedules, newest, scope } = judgeBackups(states, nowMs);
  return {
    verdict,
    problems: problems.map(reportedProblem),
    newestVerified:
      newest === undefined
        ? null
        : {
            name: newest.name,
            store: newest.store,
            time: newest.time,
            revision: newest.revision,
            ageSeconds: Math.max(0, Math.round((nowMs - Date.parse(newest.time)) / 1000)),
          },
    scope: scope ?? null,
    schedules: schedules.length,
    overdue: schedules.filter(({ overdue }) => overdue).map(({ name }) => name),
    broken: schedules.flatMap(({ name: schedule, broken }) => broken.map((chain) => ({ schedule, ...chain }))),
    failing: schedules.flatMap(({ name: schedule, failures }) =>
      failures.map(({ node, failure }) => ({ schedule, node, what: failure?.what ?? 'unknown reason' })),
    ),
  };
}

/**
 * The backup problems to list. A missing schedule appears only in the headline, because other tools may be backing up
 * the cluster.
 */
export function backupProblems(backups: BackupsSummary | null): Problem[] {
  return (backups?.problems ?? [])
    .filter(({ kind }) => kind !== 'no-backup-schedule')
    .map(({ kind, schedule, what, evidence: [why] }) => ({
      node: null,
      what: why === undefined || kind === 'backup-overdue' ? what : `${what}: ${why}`,
      next: advise`$ kubectl etcd schedule ${['status', ...(schedule === null ? [] : [schedule])]}`,
    }));
}

function ambiguousClusterRows(
  { others }: AmbiguousCluster,
  context: Omit<MemberContext, 'nodeByMemberId'>,
): MemberRow[] {
  return others.flatMap((group) => memberGroupRows(group, context));
}

function memberGroupRows(
  { clusterId, nodes, members: allMembers }: MemberGroup,
  context: Omit<MemberContext, 'nodeByMemberId'>,
): MemberRow[] {
  const [node = ''] = nodes;
  const members = allMembers.filter(({ status }) => status !== undefined).map(toListedMember);
  // A one-member cluster's member runs on the node that reported it.
  const memberId = members.length === 1 ? (members[0]?.id ?? '') : '';
  const reply = { node, etcdClusterId: clusterId, memberId, members, alarms: [] };
  const nodeByMemberId = mapMembersToNodes(
    reply,
    nodes.map((name) => ({ name, addresses: [] })),
    context.agentReports,
  );
  const status = allMembers.length === 1 ? 'lists itself alone' : `of a cluster of ${allMembers.length}`;
  return memberRows(reply, { ...context, nodeByMemberId }).map((row) => ({ ...row, healthy: false, status }));
}

function toListedMember({ learner = false, clientUrls = [], ...member }: KnownMember) {
  return { ...member, learner, clientUrls: [...clientUrls], peerUrls: [...member.peerUrls] };
}
