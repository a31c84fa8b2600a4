import { Deadline } from '../../core/time/deadline.ts';
import { accessApi } from '../../core/endpoints/access.ts';
import { backupApi } from '../../core/endpoints/backups.ts';
import { forwardedToAll, forwardedTo } from '../../core/endpoints/forwarding.ts';
import { inspectionApi } from '../../core/endpoints/inspection.ts';
import { versionWithoutBuild } from '../../core/versions/version.ts';
import { type Cluster, withAnswers } from '../cluster/cluster.ts';
import type { RelayedReports } from './assess.ts';
import * as v from 'valibot';
import type { AccessState } from '../../core/access/messages.ts';
import type { BackupState } from '../../core/backup/node-state.ts';
import { findRevisionMismatch, mayDataDiffer, type RevisionMismatch } from '../../core/cluster-view/same-data.ts';
import { Failure, asFailure } from '../../core/errors/failure.ts';
import type { AgentReport, MembersReply } from '../../core/protocol/messages.ts';
import {
  fetchAccessState,
  fetchMembers,
  fetchAgentReports,
  memberListTimeoutMs,
  queryNodeAgent,
} from '../cluster/ask-agent.ts';
import { queryOtherAgentsIfNeeded, memberListOf } from '../cluster/inspect-cluster.ts';
import { mapMembersToNodes } from '../cluster/member-nodes.ts';
import { AbandonedClusterFailure } from '../cluster/missed-fences.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { queryFirstRespondingAgent, withAgentSession, waitAtMost } from '../connect/agent/first-answer.ts';
import {
  nodesWithAgent,
  type ClusterNodeInfo,
  type ClusterConnection,
  shouldAgentsBeEnrolled,
} from '../connect/agent/connection.ts';
import type { SkippedCheck } from './document.ts';
import { fetchDataLossReports } from './data-loss-reports.ts';

/** Wait only briefly for the other agents' states, since `status` is mainly about etcd. */
const peerStateTimeoutMs = 1_000;
const peerStateGraceMs = 300;
/** How many backup runs to fetch per node: enough to cover every schedule. */
const backupRunsPerNode = 50;
/** Long enough to check a nearby store. For a slower store, the agents return the result of their previous check. */
const checkStoresTimeoutMs = 300;

/**
 * Inspects the cluster. Starts with one agent's member list, asks the others if that is inconclusive, and gets a report
 * from each node whose member doesn't answer.
 */
export async function inspectStatus(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Cluster & RelayedReports> {
  const firstReply = await queryPreferredAgent(connection, signal).catch((error: unknown) => {
    signal.throwIfAborted();
    const details = { reason: 'no-member-answers', what: 'no agent can list the members' } as const;
    // This failure stands in for every node's answer below, but only some nodes belong to an abandoned cluster.
    return error instanceof AbandonedClusterFailure ? new Failure(details) : asFailure(error, details);
  });
  const directAccess = {
    state: undefined,
    peers: new Map(),
    file: connection.access,
    local: connection.localAccess,
    expectsEnrolment: shouldAgentsBeEnrolled(connection),
  };
  if (firstReply instanceof Failure) {
    // No member returned the member list, so read it from the nodes' disks. Reading the disks is costly, so we do it
    // only in this case.
    const { inspect } = await import('../cluster/inspect.ts');
    const [reports, diskInspection] = await Promise.all([
      fetchAgentReports(connection, nodesWithAgent(connection), signal),
      inspect(connection, ['data'], { signal }),
    ]);
    const cluster = withAnswers(diskInspection, (name) => ({ memberList: firstReply, report: reports.get(name) }));
    return { ...cluster, access: directAccess, reply: firstReply, agentBuilds: agentBuildsByNode([...reports]) };
  }
  const { node, memberList: reply, access, peers, backups, losses, notChecked } = firstReply;
  const inspection = await queryOtherAgentsIfNeeded(connection, [node, { memberList: reply, access }], signal);
  const memberList = memberListOf(inspection) ?? reply;
  const knownReports = new Map(inspection.nodes.map(({ name, report, unread }) => [name, report ?? unread.report]));
  const nodesToQuery = nodesWithAgent(connection).filter(
    ({ name }) => knownReports.get(name) === undefined && !memberAnswersOn(name, memberList, connection.nodes),
  );
  const [extraReports, revisionMismatch, stoppedApiServers] = await Promise.all([
    fetchAgentReports(connection, nodesToQuery, signal),
    confirmRevisionMismatch(connection, memberList, signal),
    (memberList.openOperation ?? reply.openOperation) && findStoppedApiServers(connection, signal),
  ]);
  const cluster = withAnswers(inspection, (name) => ({ report: extraReports.get(name) }));
  const agentBuilds = agentBuildsByNode([[node, access], ...peers, ...knownReports, ...extraReports]);
  return {
    ...cluster,
    ...losses,
    access: { ...directAccess, state: access, peers },
    agentBuilds,
    reply: memberList,
    revisionMismatch,
    stoppedApiServers,
    backups,
    notChecked,
  };
}

/** The nodes that report that an open operation keeps their API server stopped. */
async function findStoppedApiServers(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<string[] | 'unknown'> {
  const answers = await Promise.all(
    nodesWithAgent(connection).map((node) =>
      queryNodeAgent(connection, node, signal, (session, requestSignal) =>
        session.ask(inspectionApi.details.request(), { timeoutMs: memberListTimeoutMs, signal: requestSignal }),
      ),
    ),
  );
  const details = answers.flatMap((answer) => (answer instanceof Failure ? [] : answer));
  if (details.length === 0) return 'unknown';
  return details.flatMap(({ node, openOperation }) => (openOperation?.hasStoppedApiServer === true ? node : [])).sort();
}

function agentBuildsByNode(
  answers: readonly (readonly [string, AccessState | AgentReport | Failure | undefined])[],
): Map<string, string> {
  return new Map(
    answers.flatMap(([node, answer]) =>
      answer === undefined || answer instanceof Failure ? [] : [[node, answer.build ?? versionWithoutBuild]],
    ),
  );
}

/** Asks the members again if their revisions seem to differ, because on a busy cluster that may just be timing. */
async function confirmRevisionMismatch(
  connection: ClusterConnection,
  firstReply: MembersReply,
  signal: AbortSignal,
): Promise<RevisionMismatch | undefined> {
  const node = connection.nodes.find(({ name }) => name === firstReply.node);
  if (node === undefined || !mayDataDiffer(statusesIn(firstReply))) return undefined;
  const secondReply = await withAgentSession(connection, node, signal, fetchMembers).catch(() => undefined);
  signal.throwIfAborted();
  return secondReply === undefined
    ? undefined
    : findRevisionMismatch([...statusesIn(firstReply), ...statusesIn(secondReply)]);
}

function statusesIn({ members }: MembersReply) {
  return members.flatMap(({ id, status }) => (status === undefined ? [] : [{ id, status }]));
}

/**
 * Queries one agent, preferably an enrolled one. The agent on a new node knows nothing about the others, and would
 * wrongly report that the cluster has no enrollment or backups.
 */
async function queryPreferredAgent(connection: ClusterConnection, signal: AbortSignal) {
  const firstReply = await queryFirstRespondingAgent(connection, signal, (session, requestSignal) =>
    askFirstAgent(session, connection, requestSignal),
  );
  if (
    connection.apiServer === undefined ||
    firstReply.access === undefined ||
    firstReply.access.authority !== undefined
  ) {
    return firstReply;
  }
  const otherNodesConnection = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => name !== firstReply.node),
  };
  using deadline = new Deadline(2 * memberListTimeoutMs, signal);
  const enrolledReply = await queryFirstRespondingAgent(
    otherNodesConnection,
    deadline.signal,
    async (session, requestSignal) => {
      if ((await fetchAccessState(session, requestSignal))?.authority === undefined) {
        throw new Error('this agent is not enrolled either');
      }
      return await askFirstAgent(session, connection, requestSignal);
    },
  ).catch(() => undefined);
  signal.throwIfAborted();
  return enrolledReply ?? firstReply;
}

async function askFirstAgent(session: AgentSession, connection: ClusterConnection, signal: AbortSignal) {
  const otherNodes = connection.nodes.filter(({ name }) => name !== session.node);
  const cancellation = new AbortController();
  const peerRequests = otherNodes.map(({ name }) =>
    fetchPeerAccessState(session, name, AbortSignal.any([signal, cancellation.signal])),
  );
  const limitedSignal = AbortSignal.any([signal, cancellation.signal]);
  const notChecked: SkippedCheck[] = [];
  const recordSkippedCheck = (what: SkippedCheck['what']) => (error: unknown) => {
    const { reason, what: why } = asFailure(
      limitedSignal.aborted ? limitedSignal.reason : error,
      notAskedFailure(session.node),
    );
    // Older agents don't support these requests, which doesn't count as a skipped check.
    if (reason !== 'unknown-request') notChecked.push({ what, why });
    return undefined;
  };
  const backups = fetchBackupStates(session, limitedSignal).catch(recordSkippedCheck('backups'));
  const losses = fetchDataLossReports(session, memberListTimeoutMs, limitedSignal).catch(
    recordSkippedCheck('restarts'),
  );
  const [memberList, access] = await Promise.all([
    fetchMembers(session, signal),
    fetchAccessState(session, signal),
    waitAtMost(peerStateTimeoutMs, signal, Promise.allSettled([...peerRequests, backups, losses])),
  ]);
  await waitAtMost(peerStateGraceMs, signal, Promise.allSettled([...peerRequests, backups, losses]));
  cancellation.abort(new Failure({ reason: 'agent-silent', what: `the agent did not answer ${session.node} in time` }));
  const peerStates = await Promise.all(peerRequests);
  return {
    node: session.node,
    memberList,
    access,
    backups: await backups,
    losses: await losses,
    notChecked,
    peers: new Map(otherNodes.map(({ name }, index) => [name, peerStates[index] ?? notAskedFailure(name)])),
  };
}

/** Has the session's agent collect every node's backup state. */
async function fetchBackupStates(session: AgentSession, signal: AbortSignal): Promise<readonly BackupState[]> {
  const request = backupApi.state.request({
    query: { runCount: backupRunsPerNode, checkTimeoutMs: checkStoresTimeoutMs },
  });
  const { answers } = await session.ask(forwardedToAll(request), { timeoutMs: memberListTimeoutMs, signal });
  return answers.flatMap(({ reply }) => {
    const state = v.safeParse(request.reply, reply);
    return state.success ? [state.output] : [];
  });
}

/**
 * Asks the agent on `node` through the session's agent, because that is the route that still works if the API server is
 * down. Never throws.
 */
async function fetchPeerAccessState(
  session: AgentSession,
  node: string,
  signal: AbortSignal,
): Promise<AccessState | Failure> {
  try {
    return await session.ask(forwardedTo(node, accessApi.state.request()), { timeoutMs: memberListTimeoutMs, signal });
  } catch (error) {
    return asFailure(error, notAskedFailure(node));
  }
}

function notAskedFailure(node: string): Failure {
  return new Failure({ reason: 'agent-silent', what: 'the agent was not asked', node });
}

function memberAnswersOn(node: string, memberList: MembersReply, nodes: readonly ClusterNodeInfo[]): boolean {
  const nodeByMemberId = mapMembersToNodes(memberList, nodes, new Map());
  return memberList.members.some((member) => member.status !== undefined && nodeByMemberId.get(member.id) === node);
}
