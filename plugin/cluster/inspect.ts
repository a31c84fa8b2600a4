/** Reads the facts that a command needs from all nodes, in parallel. */
import { setTimeout as sleep } from 'node:timers/promises';
import { isMemberDamaged } from '../../core/data/database/member-damaged.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { type FactName, facts, isFactName, timeoutMsOf } from '../../core/api/facts.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import type { KeySpaceHash, NodeDetails } from '../../core/base/protocol/inspection.ts';
import { parseJsonLines, truncatedResponseFailure } from '../../core/base/protocol/json-lines.ts';
import type { MembersReply, EtcdProcess } from '../../core/base/protocol/messages.ts';
import { programVersion } from '../../core/base/versions/version.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { openShortRequestSession, type ClusterConnection, getNodeByName } from '../connect/agent/connection.ts';
import { isForbidden } from '../connect/agent/ask-agents.ts';
import { isCheckFailure, noAnswerFailure } from './ask-agent.ts';
import { checkStoresTimeoutMs } from './backup-states.ts';
import {
  type Cluster,
  clusterOf,
  type InspectedNode,
  reachableNodes,
  factFailure,
  emptyClusterOf,
  type ClockOffset,
} from './cluster.ts';
import { abandonedClusterFailure } from './missed-fences.ts';
import { findMissedFence } from './fence-memory.ts';
import { laggingMembers } from './lag.ts';
import { dataBeingWrittenRefusals } from './survivors/unreadable-data.ts';

/**
 * A fact, or a comparison that needs a second request: `hash` compares the members' data if that is quick, `fullHash`
 * however long it takes, and `lag` checks whether a member that is far behind catches up.
 */
export type FactRequest = FactName | 'hash' | 'fullHash' | 'lag';

/** The facts needed to judge whether the cluster is healthy. Every role may request them. */
export const healthFacts: readonly FactRequest[] = [
  'details',
  'memberList',
  'access',
  'backups',
  'stores',
  'report',
  'hash',
  'lag',
];
/** The facts needed by plans that depend on which node has which writes. */
export const dataFacts: readonly FactRequest[] = ['state', 'data', 'report', 'access', 'hash'];

export interface InspectOptions extends FetchOptions {
  /** Reporting commands set a short timeout, so that they list an unresponsive agent instead of waiting for it. */
  readonly connectTimeoutMs?: number | undefined;
  /** An earlier inspection to build on. The requested facts are read again, and all others are kept. */
  readonly baseCluster?: Cluster;
  /** An earlier inspection to reuse. Only the requested facts that it lacks are read from the agents. */
  readonly cachedCluster?: Cluster | undefined;
  /** Leaves `state` unread, instead of failing, if the caller's role may not ask for it. */
  readonly isForAnyRole?: boolean;
  /** Returns `state` even if only an abandoned cluster answers. Implied by `isForAnyRole`, which is for reports. */
  readonly allowsAbandoned?: boolean;
}

/** Response timeout for a connected agent on a busy machine. */
export const busyAgentTimeoutMs = 15_000;
/** etcd hashes about 200 MB per second and can't be interrupted, so routine checks skip larger databases. */
const quickHashLimits: HashLimits = { maxBytes: 256 * 1024 * 1024, timeoutMs: busyAgentTimeoutMs };
/** The delay before checking a lagging member again. One that is catching up will have made progress by then. */
const lagRecheckDelayMs = 3_000;

/** For a full comparison of the members' data, however long it takes. */
const fullHashLimits: HashLimits = { maxBytes: Infinity, timeoutMs: 10 * 60_000 };

interface HashLimits {
  readonly maxBytes: number;
  readonly timeoutMs: number;
}

/**
 * The `connectTimeoutMs` for reporting commands. It is longer if a direct connection is available, to leave time to
 * fall back to it when an exec hangs.
 */
export function quickConnectMs(connection: ClusterConnection): number {
  return connection.openDirect === undefined ? 3_000 : busyAgentTimeoutMs;
}

/**
 * Reads the requested facts from all nodes, and changes nothing. If a node doesn't answer, its facts are marked as
 * unread.
 * @throws {Failure} `unknown-etcd`; `role-forbids`, because a planner would mistake the missing state for an outage;
 * `cluster-abandoned`, because a planner would repair the wrong cluster.
 */
export async function inspect(
  connection: ClusterConnection,
  requestedFacts: readonly FactRequest[] | ((node: InspectedNode) => readonly FactName[]),
  options: InspectOptions,
): Promise<Cluster> {
  if (connection.hiddenMembers !== undefined) throw connection.hiddenMembers;
  const { signal, baseCluster, cachedCluster, connectTimeoutMs = busyAgentTimeoutMs } = options;
  const commonFacts = typeof requestedFacts === 'function' ? [] : requestedFacts;
  const factNamesFor = (node: InspectedNode) =>
    (typeof requestedFacts === 'function' ? requestedFacts(node) : requestedFacts.filter(isFactName)).filter(
      (name) => connection.etcd === undefined || facts[name].supportsAnyEtcd === true,
    );
  using resources = new DisposableStack();
  const sessions = new Map<string, Promise<AgentSession>>();
  const connect = async (name: string) => {
    using deadline = new Deadline(connectTimeoutMs, signal);
    return resources.use(await openShortRequestSession(connection, getNodeByName(connection, name), deadline.signal));
  };
  const getSession: SessionProvider = (name) => {
    const session = sessions.get(name) ?? connect(name);
    sessions.set(name, session);
    return session;
  };
  const readFacts = async (node: InspectedNode, names: readonly FactName[]): Promise<InspectedNode> => {
    if (names.length === 0) return node;
    const { unread, ...values }: Answers = await getSession(node.name)
      .then((session) => fetchFacts(session, names, options))
      .catch((error: unknown) => ({ unread: fillFacts(names, noAnswerFailure(error, node.name, connectTimeoutMs)) }));
    const clearedFacts = fillFacts(names, undefined);
    return { ...node, ...clearedFacts, ...values, unread: { ...node.unread, ...clearedFacts, ...unread } };
  };

  const missedFenceOf = async ({ name }: InspectedNode) => {
    const earlierCluster = baseCluster ?? cachedCluster;
    if (earlierCluster !== undefined) return earlierCluster.nodes.find((node) => node.name === name)?.missedFence;
    return await getSession(name).then(
      (session) => findMissedFence(session, signal),
      () => undefined,
    );
  };

  const inspectedNodes = await Promise.all(
    (baseCluster ?? emptyClusterOf(connection)).nodes.map(async (node) => {
      const names = factNamesFor(node);
      const cachedNode = cachedCluster && reuseFacts(node, names, cachedCluster);
      const missingNames = names.filter((name) => (cachedNode?.[name] ?? cachedNode?.unread[name]) === undefined);
      const [readNode, missedFence] = await Promise.all([
        readFacts(cachedNode ?? node, missingNames),
        missedFenceOf(node),
      ]);
      return missedFence === undefined ? readNode : { ...readNode, missedFence };
    }),
  );
  signal.throwIfAborted();
  const forbiddenFailure = inspectedNodes.map(({ unread }) => unread.state).find(isForbidden);
  if (forbiddenFailure !== undefined && options.isForAnyRole !== true) throw forbiddenFailure;

  const nodes = await Promise.all(
    nodesRunningEtcd(connection.etcd, inspectedNodes).map(async (node) => {
      if (!factNamesFor(node).includes('data') || !wasReadTooEarly(node, inspectedNodes)) return node;
      const rereadNode = await readFacts(node, ['data']);
      return { ...rereadNode, data: rereadNode.data ?? node.data };
    }),
  );
  const hashLimits = chooseHashLimits(commonFacts, options);
  const [hashes, laterMemberList] = await Promise.all([
    hashLimits && fetchHashes(nodes, getSession, signal, hashLimits),
    commonFacts.includes('lag') && cachedCluster === undefined
      ? refetchMemberList(nodes, getSession, signal)
      : (baseCluster ?? cachedCluster)?.laterMemberList,
  ]);
  signal.throwIfAborted();
  const cluster = clusterOf({
    ...(baseCluster ?? emptyClusterOf(connection)),
    nodes: nodes.map((node) => withDerivedFields(withHash(node, hashes?.get(node.name)), connection)),
    laterMemberList,
  });
  const isForPlanner = commonFacts.includes('state') && (options.allowsAbandoned ?? options.isForAnyRole) !== true;
  const abandonedFailure = isForPlanner ? abandonedClusterFailure(cluster) : undefined;
  if (abandonedFailure !== undefined) throw abandonedFailure;
  return cluster;
}

type SessionProvider = (node: string) => Promise<AgentSession>;

function chooseHashLimits(requests: readonly FactRequest[], { cachedCluster }: InspectOptions): HashLimits | undefined {
  if (requests.includes('fullHash')) return fullHashLimits;
  return requests.includes('hash') && cachedCluster === undefined ? quickHashLimits : undefined;
}

function fillFacts<Value>(names: readonly FactName[], value: Value): { [Name in FactName]?: Value } {
  return Object.fromEntries(names.map((name) => [name, value]));
}

/**
 * Copies a node's facts from an earlier inspection. Copies only the requested ones, so that a planner sees the same
 * input as after a fresh inspection.
 */
function reuseFacts(node: InspectedNode, names: readonly FactName[], { nodes }: Cluster): InspectedNode {
  const previousNode = nodes.find(({ name }) => name === node.name);
  if (previousNode === undefined) return node;
  const { unread, state, clock, hash } = previousNode;
  if (unread.details !== undefined) return { ...node, unread: { ...node.unread, ...fillFacts(names, unread.details) } };
  // Don't reuse facts that were read while etcd was writing the node's data. Planners need a fresh reading to see
  // whether it has finished.
  if (state !== undefined && dataBeingWrittenRefusals(state).length > 0) return node;
  return { ...node, clock, hash, ...Object.fromEntries(names.map((name) => [name, previousNode[name]])) };
}

/**
 * Whether to read a serving member again, because a non-serving member seems to be ahead of it. The non-serving member
 * may only be ahead because it kept replicating and was read later.
 */
function wasReadTooEarly(node: InspectedNode, nodes: readonly InspectedNode[]): boolean {
  const lastLogIndexOf = ({ data }: InspectedNode) => data?.own?.lastEntry?.index ?? 0;
  return (
    node.data?.isServing === true &&
    nodes.some((other) => other.data?.isServing !== true && lastLogIndexOf(other) > lastLogIndexOf(node))
  );
}

/** Adds the fields that are derived from a node's facts. */
function withDerivedFields(node: InspectedNode, connection: ClusterConnection): InspectedNode {
  const { name, state, data, report } = node;
  const agentVersion = report?.build ?? report?.version ?? podVersionIfDifferent(node);
  if (state === undefined) return { ...node, agentVersion };
  const isDown = state.etcd !== undefined && state.status === undefined && state.fencedBy === undefined;
  const process = isDown ? etcdProcessOf(node) : undefined;
  // Count nodes in `toInstall` as enrolled, because they will be before any plan runs.
  const enrolled = connection.toInstall?.nodes.includes(name) === true || state.enrolled;
  const dataFailure = state.etcd && factFailure(node, 'data');
  return { ...node, agentVersion, state: { ...state, data, noData: dataFailure, process, enrolled } };
}

/**
 * The node's etcd process. Undefined if the agent keeps etcd stopped, because the process's last error may have been
 * fixed long ago.
 */
export function etcdProcessOf({ report }: Pick<InspectedNode, 'report'> = {}): EtcdProcess | undefined {
  return report?.keptStopped === undefined ? report?.process : undefined;
}

/**
 * Fails if no member answers, since nothing can then be said about alarms or data.
 * @throws {Failure} `etcd-silent`, `etcd-wants-user`, `cluster-abandoned`.
 */
export function assertAnyMemberAnswers(cluster: Cluster): void {
  if (cluster.respondingNodes.some(({ details }) => details.member !== undefined)) return;
  for (const { name, details } of reachableNodes(cluster)) {
    if (details.silent?.reason === 'etcd-wants-user') throw failureFromRecord(details.silent, name);
  }
  throw (
    abandonedClusterFailure(cluster) ??
    new Failure({
      reason: 'etcd-silent',
      what: 'no member of the cluster answers',
      next: advise`$ kubectl etcd doctor`,
    })
  );
}

/**
 * The version in the agent pod's label, if it differs from ours. The label has no build number, so an equal version
 * doesn't show whether the builds match.
 */
function podVersionIfDifferent({ agent }: InspectedNode): string | undefined {
  return agent?.version === programVersion ? undefined : agent?.version;
}

/**
 * Drops nodes that don't run the requested etcd.
 * @throws {Failure} `unknown-etcd`, listing the available ones, if no node runs it.
 */
function nodesRunningEtcd(etcd: string | undefined, nodes: readonly InspectedNode[]): readonly InspectedNode[] {
  if (etcd === undefined) return nodes;
  const nodesWithoutEtcd = nodes.flatMap(({ details }) =>
    details?.noEtcd?.reason === 'unknown-etcd' ? [details] : [],
  );
  const [first] = nodesWithoutEtcd;
  if (first?.noEtcd !== undefined && nodesWithoutEtcd.length === nodes.length) {
    throw failureFromRecord(first.noEtcd, first.node);
  }
  return nodes.filter(({ name }) => !nodesWithoutEtcd.some(({ node }) => node === name));
}

/** Fetches the member list again from the first node that saw a member far behind; undefined if none did. */
async function refetchMemberList(
  nodes: readonly InspectedNode[],
  getSession: SessionProvider,
  signal: AbortSignal,
): Promise<MembersReply | undefined> {
  const sourceNode = nodes.find(({ memberList }) => memberList !== undefined && laggingMembers(memberList).length > 0);
  if (sourceNode === undefined) return undefined;
  await sleep(lagRecheckDelayMs, undefined, { signal });
  return (await fetchFacts(await getSession(sourceNode.name), ['memberList'], { signal })).memberList;
}

/**
 * Adds the result of a hash request to a node. The agent checks the database's pages before hashing, so the result also
 * replaces any earlier damage report.
 */
function withHash(node: InspectedNode, hashResult: KeySpaceHash | Failure | undefined): InspectedNode {
  const { backups } = node;
  if (hashResult === undefined) return node;
  if (!(hashResult instanceof Failure)) {
    return { ...node, hash: hashResult, backups: backups && { ...backups, damage: undefined } };
  }
  if (!isMemberDamaged(hashResult)) return { ...node, hashFailure: hashResult };
  const damage = {
    foundAt: backups?.damage?.foundAt ?? new Date().toISOString(),
    why: hashResult.why ?? hashResult.what,
  };
  return { ...node, backups: backups && { ...backups, damage } };
}

/** Hashes the members of each cluster at the lowest revision among them. */
async function fetchHashes(
  nodes: readonly InspectedNode[],
  getSession: SessionProvider,
  signal: AbortSignal,
  { maxBytes, timeoutMs }: HashLimits,
): Promise<ReadonlyMap<string, KeySpaceHash | Failure>> {
  const respondingMembers = nodes.flatMap(({ name, details, state }) => {
    const { status, members = [] } = details?.member ?? state ?? {};
    const etcdClusterId = details?.member?.etcdClusterId ?? state?.raft?.clusterId;
    return status === undefined ? [] : { name, status, members, etcdClusterId };
  });
  // Group lone members separately. A wiped first node restarts alone with the same cluster ID, and hashing at its low
  // revision would hide any difference between the others.
  const groupKeyOf = ({ etcdClusterId, members }: (typeof respondingMembers)[number]) =>
    `${etcdClusterId} ${members.length === 1}`;
  const groups = [...Map.groupBy(respondingMembers, groupKeyOf).values()].filter(
    (members) => members.length > 1 && members.every(({ status: { dbInUseBytes } }) => dbInUseBytes <= maxBytes),
  );
  using deadline = new Deadline(timeoutMs, signal);
  const requests = groups.flatMap((members) => {
    const revision = Math.min(...members.map(({ status }) => status.revision));
    return members.map(async ({ name }): Promise<[string, KeySpaceHash | Failure][]> => {
      const request = inspectionApi.hash.request({ query: { revision } });
      const hash = await getSession(name)
        .then((session) => session.ask(request, { timeoutMs, signal: deadline.signal }))
        .catch((error: unknown) => noAnswerFailure(error, name, timeoutMs));
      // Kubernetes compacts every five minutes, which may just have taken the revision away.
      const isHarmless =
        hash instanceof Failure && (!isCheckFailure(hash) || /has been compacted/.test(hash.why ?? ''));
      return isHarmless ? [] : [[name, hash]];
    });
  });
  return new Map((await Promise.all(requests)).flat());
}

type Answers = Pick<InspectedNode, FactName | 'unread' | 'clock'>;

interface FetchOptions {
  readonly signal: AbortSignal;
  /** Makes `data` also test whether the member applies writes. */
  readonly tryWrite?: boolean;
}

/**
 * Asks one agent for the facts in `names`, and returns a value or an `unread` failure for each. If the connection
 * breaks, the facts received so far are kept.
 */
async function fetchFacts(session: AgentSession, names: readonly FactName[], options: FetchOptions): Promise<Answers> {
  const { node } = session;
  const { signal } = options;
  const query = { checkTimeoutMs: checkStoresTimeoutMs, tryWrite: options.tryWrite };
  const pendingFacts = new Set(names);
  let answers: Answers = { unread: {} };
  const sentMs = Date.now();
  const recordFailure = (name: FactName, error: unknown) => {
    answers = { ...answers, unread: { ...answers.unread, [name]: noAnswerFailure(error, node, timeoutMsOf(name)) } };
  };
  const recordAnswer = async (name: FactName, read: () => unknown) => {
    pendingFacts.delete(name);
    try {
      const value = await read();
      answers = { ...answers, [name]: value };
      if (name === 'details') {
        answers = { ...answers, clock: answers.details && clockOffsetOf(answers.details, sentMs, Date.now()) };
      }
    } catch (error) {
      recordFailure(name, error);
    }
  };
  try {
    using deadline = new Deadline(Math.max(...names.map(timeoutMsOf)), signal);
    const request = inspectionApi.facts.request({ query: { names, ...query } });
    const errorContext = { what: "the agent's reply", node };
    const { bytes } = await session.stream(request, deadline.signal);
    for await (const { fact, value, why } of parseJsonLines(bytes, inspectionApi.facts.lines, errorContext)) {
      const name = names.find((candidate) => candidate === fact);
      if (name === undefined) continue;
      await recordAnswer(name, () =>
        why === undefined
          ? decode(facts[name].schema, value, errorContext)
          : Promise.reject(failureFromRecord(why, node)),
      );
    }
    if (pendingFacts.size > 0) throw truncatedResponseFailure(errorContext.what, node);
  } catch (error) {
    signal.throwIfAborted();
    for (const name of pendingFacts) recordFailure(name, error);
  }
  return answers;
}

/** Estimates the clock offset as NTP does, excluding the agent's processing time from the round trip. */
export function clockOffsetOf(
  { receivedAt, answeredAt }: Pick<NodeDetails, 'receivedAt' | 'answeredAt'>,
  sentMs: number,
  replyReceivedMs: number,
): ClockOffset {
  const receivedMs = Date.parse(receivedAt);
  const answeredMs = Date.parse(answeredAt);
  const roundTripMs = Math.max(0, replyReceivedMs - sentMs - (answeredMs - receivedMs));
  return { aheadMs: (receivedMs - sentMs + (answeredMs - replyReceivedMs)) / 2, uncertaintyMs: roundTripMs / 2 };
}
