import { setTimeout as sleep } from 'node:timers/promises';
import { accessState } from '../../core/access/messages.ts';
import { accessApiPaths } from '../../core/access/paths.ts';
import { backupState } from '../../core/backup/node-state.ts';
import { storePath } from '../../core/backup/paths.ts';
import { storesReply } from '../../core/backup/store-messages.ts';
import { isMemberDamaged } from '../../core/database/member-damaged.ts';
import { advise, Failure } from '../../core/failure.ts';
import { failureFromRecord } from '../../core/protocol/failure-record.ts';
import {
  nodeDetailsPath,
  keySpaceHashPath,
  keySpaceHash,
  nodeDetails,
  type KeySpaceHash,
  type NodeDetails,
} from '../../core/protocol/inspection.ts';
import { agentReport, membersReply, type MembersReply } from '../../core/protocol/messages.ts';
import { agentApiPath } from '../../core/protocol/paths.ts';
import { upgradeAgentsAdvice } from '../../core/upgrade-advice.ts';
import { programBuild, programVersion } from '../../core/version.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import {
  shouldAgentsBeEnrolled,
  openShortRequestSession,
  type ClusterNodeInfo,
  type ClusterConnection,
} from '../connect/agent/connection.ts';
import { noAnswerFailure } from './ask-agent.ts';
import { backupStateWithChecksPath } from './backup-states.ts';
import { reachableNodes, deriveClusterFacts } from './facts.ts';
import type { ClockOffset, Inspection, InspectedNode } from './inspection.ts';
import { laggingMembers } from './lag.ts';

/** An agent that can't be reached within this time is reported as a finding. */
const usuallyReachedMs = 3_000;
/**
 * Response timeout for a connected agent on a busy machine. Also the connect timeout when a change or a verdict depends
 * on the answer.
 */
export const busyAgentTimeoutMs = 15_000;
/** etcd hashes about 200 MB per second and can't be interrupted, so routine checks skip larger databases. */
const hashSmall: Hashing = { upToBytes: 256 * 1024 * 1024, withinMs: busyAgentTimeoutMs };
/** The delay before checking a lagging member again. One that is catching up will have made progress by then. */
const askAgainAfterMs = 3_000;

/** For a full comparison of the members' data, however long it takes. */
const hashEverything: Hashing = { upToBytes: Infinity, withinMs: 10 * 60_000 };

/** Inspects all nodes in parallel, with one session each. Changes nothing, and doesn't fail when nodes are silent. */
export async function inspectNodes(
  connection: ClusterConnection,
  signal: AbortSignal,
  {
    hashes: hashed,
    // An exec that hangs needs time to switch to the direct connection.
    reachWithinMs = connection.openDirect === undefined ? usuallyReachedMs : busyAgentTimeoutMs,
  }: { readonly hashes?: 'all'; readonly reachWithinMs?: number } = {},
): Promise<Inspection> {
  const sessions = new Map<string, AgentSession>();
  try {
    const answers = await Promise.all(
      connection.nodes.map((node) => inspectNode(connection, node, { sessions, signal, reachWithinMs })),
    );
    signal.throwIfAborted();
    const nodes = thoseWith(connection.etcd, answers);
    const [hashes, later] = await Promise.all([
      hashesOf(nodes, sessions, signal, hashed === 'all' ? hashEverything : hashSmall),
      askMembersAgain(nodes, sessions, signal),
    ]);
    return {
      cluster: connection.cluster,
      etcd: connection.etcd,
      nodes: nodes.map((node) => withHash(node, hashes.get(node.name))),
      later,
      apiServerView: connection.apiServerView,
      accessFile: connection.access,
      expectsEnrolment: connection.etcd === undefined && shouldAgentsBeEnrolled(connection),
      nowMs: Date.now(),
      pluginVersion: programBuild,
    };
  } finally {
    for (const session of sessions.values()) session[Symbol.dispose]();
  }
}

/**
 * Fails if no member answers, since nothing can then be said about alarms or data.
 * @throws {Failure} `etcd-silent`, `etcd-wants-user`.
 */
export function assertAnyMemberAnswers(inspection: Inspection): void {
  if (deriveClusterFacts(inspection).answering.some(({ details }) => details.member !== undefined)) return;
  for (const { name, details } of reachableNodes(inspection))
    if (details.silent?.reason === 'etcd-wants-user') throw failureFromRecord(details.silent, name);
  throw new Failure({
    reason: 'etcd-silent',
    what: 'no member of the cluster answers',
    next: advise`$ kubectl etcd doctor`,
  });
}

interface Hashing {
  readonly upToBytes: number;
  readonly withinMs: number;
}

interface InspectOptions {
  readonly reachWithinMs: number;
  readonly sessions: Map<string, AgentSession>;
  readonly signal: AbortSignal;
}

async function inspectNode(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  { sessions, signal, reachWithinMs }: InspectOptions,
): Promise<InspectedNode> {
  const { name, addresses } = node;
  const ask = { timeoutMs: busyAgentTimeoutMs, signal };
  try {
    const session = await openShortRequestSession(
      connection,
      node,
      AbortSignal.any([signal, AbortSignal.timeout(reachWithinMs)]),
    );
    sessions.set(name, session);
    const sentMs = Date.now();
    const [{ details, clock }, seen, access, backups, stores, agentVersion] = await Promise.all([
      session
        .get(nodeDetailsPath, nodeDetails, ask)
        .then((answer) => ({ details: answer, clock: clockOffsetOf(answer, sentMs, Date.now()) })),
      session
        .get(agentApiPath.members, membersReply, ask)
        .catch((thrown: unknown) => noAnswerFailure(thrown, name, reachWithinMs)),
      session.get(accessApiPaths.state, accessState, ask).catch(() => undefined),
      session.get(backupStateWithChecksPath, backupState, ask).catch(() => undefined),
      session.get(storePath.stores, storesReply, ask).then(
        (reply) => reply.stores,
        () => undefined,
      ),
      session.get(agentApiPath.agent, agentReport, ask).then(
        ({ build, version }) => build ?? version,
        () => otherVersionOfPod(node),
      ),
    ]);
    const { etcd } = connection;
    if (etcd === undefined) return { name, addresses, details, clock, seen, access, backups, stores, agentVersion };
    if (details.otherEtcd !== etcd) throw knowsOneEtcd(name);
    return { name, addresses, details, clock, seen, agentVersion };
  } catch (thrown) {
    signal.throwIfAborted();
    return {
      name,
      addresses,
      sshToTry: node.sshToTry,
      details: noAnswerFailure(thrown, name, reachWithinMs),
      agentVersion: otherVersionOfPod(node),
    };
  }
}

/** A pod's label has no build, so it tells us something only if the version differs. */
function otherVersionOfPod({ agent }: ClusterNodeInfo): string | undefined {
  return agent?.version === programVersion ? undefined : agent?.version;
}

/**
 * Drops nodes that don't run the requested etcd.
 * @throws {Failure} `unknown-etcd`, listing the available ones, if no node runs it.
 */
function thoseWith(etcd: string | undefined, nodes: readonly InspectedNode[]): readonly InspectedNode[] {
  if (etcd === undefined) return nodes;
  const missing = nodes.flatMap(({ details }) =>
    !(details instanceof Failure) && details.noEtcd?.reason === 'unknown-etcd' ? [details] : [],
  );
  const [first] = missing;
  if (first?.noEtcd !== undefined && missing.length === nodes.length) throw failureFromRecord(first.noEtcd, first.node);
  return nodes.filter(({ name }) => !missing.some(({ node }) => node === name));
}

/** The failure for an older agent, which ignores --etcd and would answer for the API server's etcd. */
function knowsOneEtcd(node: string): Failure {
  const what = 'this agent is too old for --etcd';
  return new Failure({ reason: 'unknown-request', what, node, next: upgradeAgentsAdvice });
}

/** Estimates the clock offset as NTP does, excluding the agent's processing time from the round trip. */
export function clockOffsetOf(
  { receivedAt, answeredAt }: Pick<NodeDetails, 'receivedAt' | 'answeredAt'>,
  sentMs: number,
  gotMs: number,
): ClockOffset {
  const receivedMs = Date.parse(receivedAt);
  const answeredMs = Date.parse(answeredAt);
  const onTheWayMs = Math.max(0, gotMs - sentMs - (answeredMs - receivedMs));
  return { aheadMs: (receivedMs - sentMs + (answeredMs - gotMs)) / 2, withinMs: onTheWayMs / 2 };
}

/** Fetches the member list again from the first node that saw a member far behind; undefined if none did. */
async function askMembersAgain(
  nodes: readonly InspectedNode[],
  sessions: ReadonlyMap<string, AgentSession>,
  signal: AbortSignal,
): Promise<MembersReply | undefined> {
  const from = nodes.find(
    ({ seen }) => seen !== undefined && !(seen instanceof Failure) && laggingMembers(seen).length > 0,
  );
  const session = from && sessions.get(from.name);
  if (session === undefined) return undefined;
  await sleep(askAgainAfterMs, undefined, { signal });
  return await session
    .get(agentApiPath.members, membersReply, { timeoutMs: busyAgentTimeoutMs, signal })
    .catch(() => undefined);
}

/** An agent checks the database's pages before hashing, so this answer supersedes its earlier damage report. */
function withHash(node: InspectedNode, answer: KeySpaceHash | Failure | undefined): InspectedNode {
  const { backups } = node;
  if (answer === undefined) return node;
  if (!(answer instanceof Failure))
    return { ...node, hash: answer, backups: backups && { ...backups, damage: undefined } };
  const damage = { foundAt: backups?.damage?.foundAt ?? new Date().toISOString(), why: answer.why ?? answer.what };
  return { ...node, backups: backups && { ...backups, damage } };
}

/** Hashes the members of each cluster at the lowest revision among them. */
async function hashesOf(
  nodes: readonly InspectedNode[],
  sessions: ReadonlyMap<string, AgentSession>,
  signal: AbortSignal,
  { upToBytes, withinMs }: Hashing,
): Promise<ReadonlyMap<string, KeySpaceHash | Failure>> {
  const answering = nodes.flatMap(({ name, details }) =>
    details instanceof Failure || details.member === undefined ? [] : [{ name, ...details.member }],
  );
  // A wiped first node keeps the cluster's ID, and its low revision would hide every difference between the others.
  const clusterOf = ({ etcdClusterId, members }: (typeof answering)[number]) =>
    `${etcdClusterId} ${members.length === 1}`;
  const ofCluster = [...Map.groupBy(answering, clusterOf).values()].filter(
    (members) => members.length > 1 && members.every(({ status: { dbInUseBytes } }) => dbInUseBytes <= upToBytes),
  );
  const within = AbortSignal.any([signal, AbortSignal.timeout(withinMs)]);
  const asked = ofCluster.flatMap((members) => {
    const revision = Math.min(...members.map(({ status }) => status.revision));
    return members.map(async ({ name }): Promise<[string, KeySpaceHash | Failure][]> => {
      const target = `${keySpaceHashPath}?revision=${revision}`;
      const hash = await sessions
        .get(name)
        ?.get(target, keySpaceHash, { timeoutMs: withinMs, signal: within })
        // The revision may have been compacted meanwhile, or etcd may be busy. That isn't a fault; there is just
        // nothing to compare.
        .catch((thrown: unknown) => (isMemberDamaged(thrown) ? thrown : undefined));
      return hash === undefined ? [] : [[name, hash]];
    });
  });
  return new Map((await Promise.all(asked)).flat());
}
