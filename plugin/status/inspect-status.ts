import * as v from 'valibot';
import type { AccessState } from '../../core/cluster/access/messages.ts';
import { mayDataDiffer } from '../../core/cluster/view/same-data.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { forwardedToAll, forwardedTo } from '../../core/api/routes/forwarding.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { once } from '../../core/base/async/once.ts';
import { Failure, asFailure } from '../../core/base/errors/failure.ts';
import type { MembersReply } from '../../core/base/protocol/messages.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { versionWithoutBuild } from '../../core/base/versions/version.ts';
import {
  fetchAccessState,
  fetchMembers,
  fetchAgentReports,
  isCheckFailure,
  memberListTimeoutMs,
  queryNodeAgent,
} from '../cluster/ask-agent.ts';
import { type Cluster, type InspectedNode, withAnswers } from '../cluster/cluster.ts';
import { queryOtherAgentsIfNeeded, memberListOf } from '../cluster/inspect-cluster.ts';
import { mapMembersToNodes } from '../cluster/member-nodes.ts';
import { AbandonedClusterFailure } from '../cluster/missed-fences.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import {
  nodesWithAgent,
  type ClusterNodeInfo,
  type ClusterConnection,
  shouldAgentsBeEnrolled,
} from '../connect/agent/connection.ts';
import { queryFirstRespondingAgent, withAgentSession, waitAtMost } from '../connect/agent/first-answer.ts';
import type { AccessInspection } from '../diagnosis/access.ts';
import type { SkippedCheck, StatusDocument } from './document.ts';

/** One agent gathers most of these facts from the others, so that `status` doesn't have to connect to each node. */
export interface StatusInspection extends Cluster, Pick<StatusDocument, 'notChecked'> {
  /** A Failure if no agent could get the member list from its etcd. */
  readonly reply: MembersReply | Failure;
  /** The nodes whose API server an open operation keeps stopped; `unknown` if no node could say. */
  readonly stoppedApiServers?: readonly string[] | 'unknown' | undefined;
  /** Absent if access was not inspected. */
  readonly access?: AccessInspection | undefined;
}

/** How long to wait for the other agents if a member is silent. The verdict is then red anyway, and the user is waiting. */
const peerStateTimeoutMs = 1_000;
/** How long to wait for them if the verdict depends on their answers. */
const checksTimeoutMs = 8_000;
const peerStateGraceMs = 300;
/** An agent that hasn't answered its peer by then is also asked directly. */
const latePeerMs = 500;
/** How many backup runs to fetch per node: enough to cover every schedule. */
const backupRunsPerNode = 50;
/** Long enough to check a nearby store. For a slower store, the agents return the result of their previous check. */
const checkStoresTimeoutMs = 300;

/**
 * Inspects the cluster. Starts with one agent's member list, asks the others if that is inconclusive, and gets a report
 * from each node whose member doesn't answer.
 */
export async function inspectStatus(connection: ClusterConnection, signal: AbortSignal): Promise<StatusInspection> {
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
    return {
      ...cluster,
      nodes: cluster.nodes.map((each) => withBuild(each, cluster)),
      access: directAccess,
      reply: firstReply,
    };
  }
  const { node, memberList: reply, access, peers, backups, selfChecks, notChecked } = firstReply;
  const inspection = await queryOtherAgentsIfNeeded(connection, [node, { memberList: reply, access }], signal);
  const memberList = memberListOf(inspection) ?? reply;
  const knownReports = new Map(inspection.nodes.map(({ name, report, unread }) => [name, report ?? unread.report]));
  const nodesToQuery = nodesWithAgent(connection).filter(
    ({ name }) => knownReports.get(name) === undefined && !memberAnswersOn(name, memberList, connection.nodes),
  );
  const [extraReports, laterMemberList, stoppedApiServers] = await Promise.all([
    fetchAgentReports(connection, nodesToQuery, signal),
    listAgainIfDataMayDiffer(connection, memberList, signal),
    (memberList.openOperation ?? reply.openOperation) && findStoppedApiServers(connection, signal),
  ]);
  const cluster = withAnswers(inspection, (name) => ({ report: extraReports.get(name) }));
  const nodes = cluster.nodes.map((each) => ({
    ...withBuild(each, cluster, each.name === node ? access : peers.get(each.name)),
    backups: backups?.get(each.name),
    selfCheck: selfChecks?.get(each.name),
  }));
  const gathered = { reply: memberList, laterMemberList, stoppedApiServers, notChecked };
  return { ...cluster, ...gathered, nodes, access: { ...directAccess, state: access, peers } };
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

/** Prefers the agent's own answer: after a restore or `install --ssh`, the pod can be older than the agent. */
function withBuild(node: InspectedNode, { pluginVersion }: Cluster, state?: AccessState | Failure): InspectedNode {
  const answer = node.report ?? (state instanceof Failure ? undefined : state);
  // A pod's label has the version but not the build, so use the label only if its version differs from ours.
  const podVersion = node.agent?.version === pluginVersion.split('+')[0] ? undefined : node.agent?.version;
  return { ...node, agentVersion: answer === undefined ? podVersion : (answer.build ?? versionWithoutBuild) };
}

/** Asks the members again if their revisions seem to differ, because on a busy cluster that may just be timing. */
async function listAgainIfDataMayDiffer(
  connection: ClusterConnection,
  { node: name, members }: MembersReply,
  signal: AbortSignal,
): Promise<MembersReply | undefined> {
  const node = connection.nodes.find((each) => each.name === name);
  const statuses = members.flatMap(({ id, status }) => (status === undefined ? [] : [{ id, status }]));
  if (node === undefined || !mayDataDiffer(statuses)) return undefined;
  const secondReply = await withAgentSession(connection, node, signal, fetchMembers).catch(() => undefined);
  signal.throwIfAborted();
  return secondReply;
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
  const limitedSignal = AbortSignal.any([signal, cancellation.signal]);
  const silentNodes = new Set(otherNodes.map(({ name }) => name));
  const peerRequests = otherNodes.map(async ({ name }) => {
    const state = await fetchPeerAccessState(session, name, limitedSignal);
    if (!(state instanceof Failure)) silentNodes.delete(name);
    return state;
  });
  const lateNodes = waitAtMost(latePeerMs, limitedSignal, Promise.all(peerRequests)).then(() => [...silentNodes]);
  const notChecked: SkippedCheck[] = [];
  const skip = (what: SkippedCheck['what'], failure: Failure, more: Pick<SkippedCheck, 'node' | 'timedOut'>) => {
    if (!isCheckFailure(failure) && failure.reason !== 'role-forbids') return;
    notChecked.push({
      what,
      why: failure.what,
      ...more,
      ...(failure.reason === 'role-forbids' && { isForbidden: true }),
    });
  };
  const askAll = async <Schema extends v.GenericSchema>(what: SkippedCheck['what'], request: AgentRequest<Schema>) => {
    try {
      const options = { timeoutMs: 2 * checksTimeoutMs, signal: limitedSignal };
      // This machine may reach an agent that its peers can't, for example behind a closed port. Start as soon as an agent
      // is late, so that a frozen one doesn't cost two timeouts in a row.
      const directRequests = new Map(
        nodesWithAgent(connection).map((node) => [
          node.name,
          once(() =>
            queryNodeAgent(connection, node, limitedSignal, (ownSession, requestSignal) =>
              ownSession.ask(request, { ...options, signal: requestSignal }),
            ),
          ),
        ]),
      );
      void lateNodes.then((names) => names.map((name) => directRequests.get(name)?.()));
      const { answers, unreached } = await session.ask(forwardedToAll(request), options);
      const replies = new Map(
        answers.flatMap(({ node, reply }) => {
          const { success, output } = v.safeParse(request.reply, reply);
          if (!success) notChecked.push({ what, why: "the agent's reply is not valid", node });
          return success ? [[node, output] as const] : [];
        }),
      );
      for (const { node } of unreached) {
        const reply = await directRequests.get(node)?.();
        if (reply instanceof Failure) skip(what, reply, { node });
        else if (reply !== undefined) replies.set(node, reply);
      }
      return replies;
    } catch (error) {
      const timedOut = limitedSignal.aborted;
      const failure = asFailure(timedOut ? limitedSignal.reason : error, notAskedFailure(session.node));
      skip(what, failure, { ...(timedOut && { timedOut }) });
      return undefined;
    }
  };
  const query = { runCount: backupRunsPerNode, checkTimeoutMs: checkStoresTimeoutMs };
  const backups = askAll('backups', backupApi.state.request({ query }));
  const selfChecks = askAll('restarts', agentApi.dataRegression.request());
  const allAnswers = Promise.allSettled([...peerRequests, backups, selfChecks]);
  const [memberList, access] = await Promise.all([
    fetchMembers(session, signal),
    fetchAccessState(session, signal),
    waitAtMost(peerStateTimeoutMs, signal, allAnswers),
  ]);
  if (memberList.members.every(({ status, isUnreached }) => status !== undefined || isUnreached === true)) {
    await waitAtMost(checksTimeoutMs, signal, Promise.all([backups, selfChecks]));
  }
  await waitAtMost(peerStateGraceMs, signal, allAnswers);
  cancellation.abort(
    new Failure({ reason: 'agent-silent', what: `another agent did not answer ${session.node} in time` }),
  );
  const peerStates = await Promise.all(peerRequests);
  return {
    node: session.node,
    memberList,
    access,
    backups: await backups,
    selfChecks: await selfChecks,
    notChecked,
    peers: new Map(otherNodes.map(({ name }, index) => [name, peerStates[index] ?? notAskedFailure(name)])),
  };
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
