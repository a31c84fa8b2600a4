/** The individual requests of an inspection, each with its timeout. */
import type { AccessState } from '../../core/cluster/access/messages.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { asFailure, Failure, isOneOf } from '../../core/base/errors/failure.ts';
import { connectionCauseOf } from '../../core/base/errors/system-errors.ts';
import type { AgentReport, MembersReply } from '../../core/base/protocol/messages.ts';
import { isAuthErrorText, authRequiredDetails } from '../../core/base/protocol/auth-required.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { withAgentSession } from '../connect/agent/first-answer.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../connect/agent/connection.ts';
import { findMissedFence } from './fence-memory.ts';
import { AbandonedClusterFailure } from './missed-fences.ts';

/**
 * The agent may wait twice, for 1.5 s each time, for a member that does not respond. This timeout covers both waits.
 */
export const memberListTimeoutMs = 4_500;

const reportTimeoutMs = 3_000;

/**
 * Gets the member list from an agent.
 * @throws {Failure} the request's failures; `etcd-wants-user` if etcd lists its members but requires authentication for
 * their status. Returning that list would make the members look unresponsive. `cluster-abandoned` if the node has missed
 * its fence, so that no caller takes its member for one of the cluster's.
 */
export async function fetchMembers(session: AgentSession, signal: AbortSignal): Promise<MembersReply> {
  const pendingReply = session.ask(agentApi.members.request({ query: { allowRemote: true } }), {
    timeoutMs: memberListTimeoutMs,
    signal,
  });
  const [reply, missedFence] = await Promise.all([pendingReply, findMissedFence(session, signal, pendingReply)]);
  signal.throwIfAborted();
  if (missedFence !== undefined) throw new AbandonedClusterFailure([missedFence]);
  const { error = '' } = reply.members.find(({ id }) => id === reply.memberId) ?? {};
  if (isAuthErrorText(error) && reply.members.every(({ status }) => status === undefined)) {
    throw new Failure(authRequiredDetails(error, session.node));
  }
  return reply;
}

/** Undefined if the request fails. */
export async function fetchAccessState(session: AgentSession, signal: AbortSignal): Promise<AccessState | undefined> {
  return session.ask(accessApi.state.request(), { timeoutMs: memberListTimeoutMs, signal }).catch(() => undefined);
}

export async function fetchAgentReport(session: AgentSession, signal: AbortSignal): Promise<AgentReport> {
  return session.ask(agentApi.report.request(), { timeoutMs: reportTimeoutMs, signal });
}

/** Gets each node's agent report or failure, in parallel. */
export async function fetchAgentReports(
  connection: ClusterConnection,
  nodes: readonly ClusterNodeInfo[],
  signal: AbortSignal,
): Promise<Map<string, AgentReport | Failure>> {
  const reports = await Promise.all(nodes.map((node) => queryNodeAgent(connection, node, signal, fetchAgentReport)));
  signal.throwIfAborted();
  return new Map(nodes.flatMap((node, index) => (reports[index] === undefined ? [] : [[node.name, reports[index]]])));
}

/** Queries one agent in a new session. Returns a Failure, instead of throwing, if the query fails or times out. */
export async function queryNodeAgent<Answer>(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  signal: AbortSignal,
  query: (session: AgentSession, signal: AbortSignal) => Promise<Answer>,
): Promise<Answer | Failure> {
  using deadline = new Deadline(reportTimeoutMs, signal);
  return await withAgentSession(connection, node, deadline.signal, query).catch((error: unknown) =>
    noAnswerFailure(error, node.name),
  );
}

export function noAnswerFailure(error: unknown, node: string, timeoutMs = reportTimeoutMs): Failure {
  const what = `the agent does not answer within ${timeoutMs / 1000} s`;
  const details = { reason: 'agent-silent', what, node } as const;
  // A timeout's own message would only repeat ours.
  return connectionCauseOf(error) === 'timeout' ? new Failure({ ...details, cause: error }) : asFailure(error, details);
}

/**
 * Whether a request timed out or failed, so that its check hasn't passed. False if the caller's role may not ask, or if
 * the node has nothing to check.
 */
export function isCheckFailure(failure: Failure): boolean {
  return !isOneOf(failure.reason, 'role-forbids', 'etcd-external', 'etcd-not-found', 'needs-node', 'not-enrolled');
}
