/** Checks from this node that a plan's assumptions still hold. Runs right before a stop or an irreversible step. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { refusalFailure, Failure } from '../../core/failure.ts';
import { anyMemberId, type PlanAssumption, type AssumptionOfKind } from '../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../core/poll.ts';
import type { Reason } from '../../core/reasons.ts';
import { isReadConfirmedByQuorum, MemberClient } from '../etcd/member-client.ts';
import type { StatusReply } from '../etcd/messages.ts';
import { fileHash } from '../host/fs/root.ts';
import { readRaftLogPosition } from '../inspect/inspect-raft.ts';
import { listMembersWithRetry } from './steps/membership.ts';
import { waitUntilMembersServe } from './steps/settle.ts';
import type { StepContext } from './steps/step.ts';

const answerWithinMs = 1_500;
/** Long enough for an election. A voter that is unavailable for longer counts as down. */
const servingWithinMs = 20_000;
/**
 * How long to wait for the data to be readable. etcd's files stop changing about three seconds after it stops or
 * starts.
 */
const readableWithinMs = 8_000;
const pollEveryMs = 500;

export interface PlanAssumptionContext extends Pick<StepContext, 'node' | 'root' | 'etcd' | 'signal'> {
  /**
   * Whether this operation has begun to stop or move anything here. Its own effects don't count as changes to the
   * cluster.
   */
  readonly hasTouched: boolean;
  readonly fencedBy: string | undefined;
  /** Queries another node's agent. */
  readonly askAgent: AgentProbeFn;
}

/** @throws {Failure} `cluster-changed` (exit code 5), listing the differences. */
export async function assertPlanAssumptionsHold(
  assumptions: readonly PlanAssumption[],
  verifying: PlanAssumptionContext,
): Promise<void> {
  const reasons = await Promise.all(assumptions.map(async (each) => findChange(each, verifying)));
  const why = reasons.filter((reason) => reason !== undefined);
  if (why.length > 0) throw clusterChanged(why.join('\n'), verifying.node);
}

async function findChange(assumption: PlanAssumption, verifying: PlanAssumptionContext): Promise<string | undefined> {
  switch (assumption.that) {
    case 'silent':
      return await findRespondingNodes(assumption.nodes, verifying);
    case 'members':
      return await otherMembers(assumption, verifying);
    case 'serving': {
      const context = { ...verifying, progress: () => undefined };
      const why = await waitUntilMembersServe(assumption.endpoints, context, servingWithinMs);
      return why === undefined ? undefined : `${why}; without it quorum would be lost`;
    }
    case 'no-quorum':
      return await hasQuorum(assumption, verifying);
    case 'data':
      return await otherData(assumption, verifying);
    case 'configuration':
      return verifying.hasTouched ? undefined : await otherConfiguration(assumption, verifying);
    case 'fence':
      return verifying.hasTouched ? undefined : otherFence(assumption, verifying);
  }
}

async function otherMembers(
  { clusterId, members, leaving = [] }: AssumptionOfKind<'members'>,
  verifying: PlanAssumptionContext,
): Promise<string | undefined> {
  using client = new MemberClient(await verifying.etcd());
  const now = await listMembersWithRetry(client, { ...verifying, progress: () => undefined });
  const { header } = await client.status(answerWithinMs);
  if (header.clusterId !== clusterId) return `${verifying.node} is in cluster ${header.clusterId}, not ${clusterId}`;
  const words = (list: readonly { readonly id: string; readonly name: string; readonly learner: boolean }[]) =>
    list.map(({ id, name, learner }) => `${name || 'never started'} (${id})${learner ? ', a learner' : ''}`).sort();
  const is = words(now);
  const was = words(members.filter(({ id }) => !leaving.includes(id) || now.some((member) => member.id === id)));
  return is.join() === was.join() ? undefined : `the members are ${is.join(', ')}; they were ${was.join(', ')}`;
}

async function hasQuorum(
  { memberId }: AssumptionOfKind<'no-quorum'>,
  { node, etcd }: PlanAssumptionContext,
): Promise<string | undefined> {
  // An etcd that this operation has stopped can't be found.
  const endpoint = await etcd().catch(() => undefined);
  if (endpoint === undefined) return undefined;
  using client = new MemberClient(endpoint);
  if (!isReadConfirmedByQuorum(await client.confirmRead(answerWithinMs))) return undefined;
  if (memberId === anyMemberId) return `etcd on ${node} serves again`;
  const { members } = await client.members(answerWithinMs);
  if (!members.some(({ id }) => id === memberId)) return undefined;
  return `the member on ${node} has quorum again: there is nothing to recover`;
}

/**
 * Describes how this node's data differs from what the plan assumes, if it does. Unreadable data doesn't count as a
 * change: it stays on the node, and the operation must be able to continue after a disk is lost.
 */
async function otherData(
  wanted: AssumptionOfKind<'data'>,
  verifying: PlanAssumptionContext,
): Promise<string | undefined> {
  const { node } = verifying;
  const { status, members } = await ownMember(verifying);
  const raft = await readableRaft(wanted, status, verifying);
  if (raft === undefined) return undefined;
  const { clusterId, memberId, revisionAtMost, newestAtMost } = wanted;
  if (raft.clusterId !== clusterId || raft.memberId !== memberId)
    return `the data on ${node} belongs to member ${raft.memberId} of cluster ${raft.clusterId}; it was ${memberId} of ${clusterId}`;
  const added = members?.find(({ id }) => wanted.members?.includes(id) === false);
  if (added !== undefined) return `member ${added.name || added.id} has joined`;
  if (revisionAtMost !== undefined && raft.revision > revisionAtMost)
    return `${node} has reached revision ${raft.revision}, so the new revisions would start too low`;
  const { lastEntry } = raft;
  if (newestAtMost === undefined || lastEntry === undefined) return undefined;
  const isNewer =
    lastEntry.term > newestAtMost.term ||
    (lastEntry.term === newestAtMost.term && lastEntry.index > newestAtMost.index);
  return isNewer
    ? `the log of ${node} ends at entry ${lastEntry.index} of term ${lastEntry.term}: it has more than the chosen member`
    : undefined;
}

async function ownMember(verifying: PlanAssumptionContext) {
  try {
    using client = new MemberClient(await verifying.etcd());
    const [status, { members }] = await Promise.all([client.status(answerWithinMs), client.members(answerWithinMs)]);
    return { status, members };
  } catch {
    return { status: undefined, members: undefined };
  }
}

async function readableRaft(
  files: Pick<AssumptionOfKind<'data'>, 'dataDir' | 'walDir'>,
  status: StatusReply | undefined,
  verifying: PlanAssumptionContext,
) {
  const polling = { timeoutMs: readableWithinMs, intervalMs: pollEveryMs, signal: verifying.signal };
  return await pollUntil(polling, async (hasTimedOut) => {
    const { raft, noRaft } = await readRaftLogPosition(files, status, verifying);
    if (raft !== undefined || noRaft?.reason !== 'data-in-use' || hasTimedOut()) return raft;
    return keepPolling;
  });
}

async function otherConfiguration(
  { files }: AssumptionOfKind<'configuration'>,
  { node, root }: PlanAssumptionContext,
): Promise<string | undefined> {
  for (const { path, sha256 } of files) {
    const now = await fileHash(path, { root });
    if (now === undefined) return `${path} on ${node} is gone`;
    if (now !== sha256) return `${path} on ${node} was edited`;
  }
  return undefined;
}

function otherFence({ by }: AssumptionOfKind<'fence'>, { node, fencedBy }: PlanAssumptionContext): string | undefined {
  if (by === fencedBy) return undefined;
  return fencedBy === undefined ? `${node} is no longer fenced` : `${node} was fenced by ${fencedBy}`;
}

function clusterChanged(why: string, node: string): Failure {
  return refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster has changed since this was planned',
    node,
    why,
    next: 'run the command again: it makes a new plan',
  });
}

// Checks whether nodes that were declared dead still respond to this node, through their agent or their etcd.

/** The timeout for a check. A machine that is off never responds, so checking it always takes this long. */
const probeWithinMs = 1_500;

/** Sends any request to another node's agent. @throws {Failure} that agent's error, or why it is unreachable. */
type AgentProbeFn = (node: string, signal: AbortSignal) => Promise<unknown>;

const unreached = new Set<Reason>(['agent-unreachable', 'agent-silent', 'unknown-node', 'not-enrolled']);

/** @returns a description of which nodes respond and where; undefined if none does. */
async function findRespondingNodes(
  nodes: AssumptionOfKind<'silent'>['nodes'],
  { node: from, askAgent }: { readonly node: string; readonly askAgent: AgentProbeFn },
): Promise<string | undefined> {
  const answers = await Promise.all(
    nodes.map(async ({ node, urls }) => {
      const [agent, ...etcd] = await Promise.all([
        agentAnswers(node, askAgent),
        ...urls.map(async (url) => ((await respondsAt(url)) ? url : undefined)),
      ]);
      const url = etcd.find((each) => each !== undefined);
      if (url !== undefined) return `${node} is considered dead, but its etcd answers ${from} at ${url}`;
      return agent ? `${node} is considered dead, but its agent answers ${from}` : undefined;
    }),
  );
  const found = answers.filter((answer) => answer !== undefined);
  return found.length === 0 ? undefined : found.join('\n');
}

async function agentAnswers(node: string, askAgent: AgentProbeFn): Promise<boolean> {
  try {
    await askAgent(node, AbortSignal.timeout(probeWithinMs));
    return true;
  } catch (thrown) {
    // A refusal is a response too.
    return thrown instanceof Failure && !unreached.has(thrown.reason);
  }
}

/** Whether anything responds there, even with a refusal. A connection alone proves nothing: the kernel also accepts it for a frozen process. */
async function respondsAt(url: string): Promise<boolean> {
  if (!URL.canParse(url)) return false;
  const { hostname, port, protocol } = new URL(url);
  const isTls = protocol === 'https:';
  const host = hostname.replace(/^\[|\]$/g, '');
  const at = { host, port: port === '' ? (isTls ? 443 : 80) : Number(port) };
  const socket = isTls ? connectTls({ ...at, rejectUnauthorized: false }) : connect(at);
  const signal = AbortSignal.timeout(probeWithinMs);
  let connected = false as boolean;
  socket.once('connect', () => {
    connected = true;
    if (!isTls) socket.write('GET /version HTTP/1.0\r\n\r\n');
  });
  try {
    await Promise.race([once(socket, isTls ? 'secureConnect' : 'data', { signal }), once(socket, 'close', { signal })]);
    return connected;
  } catch {
    // An error after connecting, such as a TLS alert, counts as a response. A refused connection doesn't.
    return connected && !signal.aborted;
  } finally {
    socket.on('error', () => undefined);
    socket.destroy();
  }
}
