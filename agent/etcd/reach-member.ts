/**
 * The one way in which an operation reaches a member by name, in its steps and in their rehearsal: at the member's
 * advertised URL, or else through the agent on the member's node. A cluster works even if no client can use those URLs,
 * because an API server may connect only to its local member.
 */
import { advise, Failure, messageOf, refusalFailure } from '../../core/base/errors/failure.ts';
import { MemberClient, type MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import { ClassifiedError } from '../../core/cluster/etcd/member-wait.ts';
import { peerMemberEndpoint } from '../../core/cluster/etcd/other-member.ts';
import { GrpcError, grpcStatus, type GrpcTarget } from '../../core/cluster/grpc/session.ts';
import type {
  ConnectionError,
  MemberAddress,
  RelayReply,
  RelayRequest,
} from '../../core/cluster/operation/member-requests.ts';
import type { RequirementOfKind } from '../../core/cluster/operation/needs.ts';
import { authRequiredDetails, isAuthErrorText } from '../../core/base/protocol/auth-required.ts';
import { connectionFault } from './ask-peer.ts';
import {
  classifyProbeError,
  ownEndpointOf,
  probeTimeoutMs,
  relayToOwnMember,
  tryOwnConnection,
  type OwnMember,
  type ProbeOptions,
} from './own-connection.ts';

export interface MemberNetwork extends OwnMember {
  readonly node: string;
  /** The nodes whose agents may relay. */
  readonly nodes: readonly string[];
  /** Asks another node's agent. @throws if it is unreachable. */
  readonly askAgent: (node: string, request: RelayRequest, signal: AbortSignal) => Promise<RelayReply>;
}

/** @throws {GrpcError} if no way works now; {Failure} if this node has no usable certificate. */
export type ReachMember = (member: MemberAddress) => Promise<MemberEndpoint>;

/** The time that an agent gets on top of its call to etcd. */
const agentTimeoutMs = 2_000;
/** A wait polls ten times a second, which would keep the agents busy while etcd starts. */
const askAgentsEveryMs = 1_000;

/** Remembers each way that has worked, so make a new one for every step. */
export function createMemberReach(network: MemberNetwork): ReachMember {
  const endpoints = new Map<string, MemberEndpoint>();
  const lastSearches = new Map<string, { readonly atMs: number; readonly agent: MemberAgent | undefined }>();
  const findAgent = async (name: string) => {
    const last = lastSearches.get(name);
    if (last !== undefined && performance.now() - last.atMs < askAgentsEveryMs) return last.agent;
    const agent = await findAgentOf(name, network, {});
    lastSearches.set(name, { atMs: performance.now(), agent });
    return agent;
  };
  return async (member) => {
    const key = `${member.name} ${member.url}`;
    const knownEndpoint = endpoints.get(key);
    if (knownEndpoint !== undefined) return knownEndpoint;
    const way = await findWay(member, network, { findAgent });
    if ('error' in way) throw new ClassifiedError(way.error.code, way.error);
    if (way.isIdentified) endpoints.set(key, way.endpoint);
    return way.endpoint;
  };
}

/** The agent on a member's node, and the error of its own connection, if any. */
interface MemberAgent {
  readonly node: string;
  readonly error: ConnectionError | undefined;
}

type Way =
  /** Without `isIdentified`, something answers at the URL, and the caller must check who. */
  | { readonly endpoint: MemberEndpoint; readonly isIdentified: boolean }
  | { readonly error: ConnectionError; readonly agent: MemberAgent | undefined };

async function findWay(
  { name, url }: MemberAddress,
  network: MemberNetwork,
  { findAgent, ...options }: ProbeOptions & { readonly findAgent: (name: string) => Promise<MemberAgent | undefined> },
): Promise<Way> {
  const ownEndpoint = await ownEndpointOf(network);
  const direct = await tryUrl(name, url === undefined ? undefined : peerMemberEndpoint(url, ownEndpoint), options);
  if ('endpoint' in direct && direct.isIdentified) return direct;
  const agent = await findAgent(name);
  if (agent === undefined) return direct;
  if (agent.error === undefined) {
    const relayed = { url: url ?? ownEndpoint.url, credentials: {}, relay: relayThrough(agent.node, name, network) };
    return { endpoint: agent.node === network.node ? ownEndpoint : relayed, isIdentified: true };
  }
  if ('endpoint' in direct) return { error: agent.error, agent };
  // The agent's verdict counts: its connection may work later even if ours never will, and it has seen the certificates.
  const isSameError = agent.error.isDown && direct.error.isDown;
  const text = isSameError ? direct.error.text : `${direct.error.text}; on ${agent.node} itself: ${agent.error.text}`;
  return { error: { ...agent.error, text }, agent };
}

async function tryUrl(name: string, endpoint: MemberEndpoint | undefined, options: ProbeOptions): Promise<Way> {
  if (endpoint === undefined) {
    const error = { code: grpcStatus.unavailable, text: 'it has no client URL', isFinal: false, isDown: true };
    return { error, agent: undefined };
  }
  try {
    using client = new MemberClient(endpoint);
    const [{ header }, list] = await Promise.all([
      client.status(2 * probeTimeoutMs),
      // A learner doesn't list the members.
      client.members(2 * probeTimeoutMs).catch(() => undefined),
    ]);
    return { endpoint, isIdentified: list?.members.find(({ id }) => id === header.memberId)?.name === name };
  } catch (cause) {
    const error = classifyProbeError(cause, options);
    return error === undefined ? { endpoint, isIdentified: true } : { error, agent: undefined };
  }
}

/** Asks all agents, because a member's name may differ from its node's. Undefined if none that answers has the member. */
async function findAgentOf(
  member: string,
  network: MemberNetwork,
  { getsNewData }: ProbeOptions,
): Promise<MemberAgent | undefined> {
  const ask = async (node: string) => {
    const request = { member, getsNewData };
    const { isHere, error } = await (node === network.node
      ? relayToOwnMember(request, network)
      : network.askAgent(node, request, AbortSignal.timeout(probeTimeoutMs + agentTimeoutMs)));
    if (!isHere) throw new Error(`${member} is not on ${node}`);
    return { node, error };
  };
  return await Promise.any([...new Set([network.node, ...network.nodes])].map(ask)).catch(() => undefined);
}

function relayThrough(node: string, member: string, { askAgent }: MemberNetwork): NonNullable<GrpcTarget['relay']> {
  return async (path, message, timeoutMs) => {
    const call = { path, message: Buffer.from(message).toString('base64'), timeoutMs };
    const reply = await askAgent(node, { member, call }, AbortSignal.timeout(timeoutMs + agentTimeoutMs)).catch(
      (error: unknown) => {
        throw new GrpcError(grpcStatus.unavailable, `through the agent on ${node}: ${messageOf(error)}`);
      },
    );
    if (reply.error !== undefined) throw new ClassifiedError(reply.error.code, reply.error);
    if (reply.message === undefined) throw new GrpcError(grpcStatus.unavailable, `${node} no longer has ${member}`);
    return Buffer.from(reply.message, 'base64');
  };
}

/**
 * Tries the connections that an operation's steps will make from this node.
 * @returns a refusal for each that can never work, and a warning for each that fails although etcd isn't down.
 */
export async function rehearseConnections(
  { own, members, getsNewData, needsUser }: RequirementOfKind<'connections'>,
  network: MemberNetwork,
): Promise<(Failure | string)[]> {
  const { node } = network;
  const rehearseMember = async ({ name, url: plannedUrl }: MemberAddress) => {
    const url = plannedUrl ?? (await listedUrlOf(name, network));
    // Ask the agents right away, so that a hung member costs one timeout and not two.
    const agent = findAgentOf(name, network, { getsNewData });
    const way = await findWay({ name, url }, network, { getsNewData, findAgent: () => agent });
    if ('endpoint' in way) return [];
    // A machine that accepts no connection, for etcd or for its agent, is off or behind a firewall. Time cures neither.
    const isCutOff =
      way.agent === undefined &&
      plannedUrl !== undefined &&
      (await connectionFault(plannedUrl))?.result === 'unreachable';
    const subject = url === undefined ? name : `${name} at ${url}`;
    const error = { ...way.error, isFinal: way.error.isFinal || isCutOff };
    return toFindings(error, { node, subject, faultyNode: way.agent?.node });
  };
  const rehearseOwn = async () => {
    const error = await tryOwnConnection(network, { getsNewData, needsUser });
    return error === undefined ? [] : toFindings(error, { node, subject: 'its own member', faultyNode: node });
  };
  try {
    return (await Promise.all([own ? rehearseOwn() : [], ...members.map(rehearseMember)])).flat();
  } catch (error) {
    if (error instanceof Failure && error.reason.startsWith('certificate-')) return [error];
    throw error;
  }
}

async function listedUrlOf(name: string, network: MemberNetwork): Promise<string | undefined> {
  using client = new MemberClient(await ownEndpointOf(network));
  const list = await client.members(probeTimeoutMs).catch(() => undefined);
  return list?.members.find((member) => member.name === name)?.clientUrls[0];
}

/** @param faultyNode the member's node. Undefined if its agent can't be asked. */
function toFindings(
  { text, isFinal, isDown }: ConnectionError,
  { node, subject, faultyNode }: { node: string; subject: string; faultyNode: string | undefined },
): (Failure | string)[] {
  if (!isFinal) return isDown ? [] : [`it cannot query ${subject} now, and the operation will need to: ${text}`];
  if (isAuthErrorText(text)) return [refusalFailure(authRequiredDetails(text, faultyNode ?? node))];
  return [
    refusalFailure({
      reason: 'result-not-checkable',
      what: `this node cannot query ${subject}, so the operation could not check its result`,
      node,
      why: faultyNode === undefined ? `${text}; that member's agent is unreachable from here` : text,
      next:
        faultyNode === undefined
          ? advise`make that URL work from ${node}; or let the agents reach each other`
          : advise`find the certificate that etcd or the agent rejects: $ kubectl etcd certs check; if you have replaced etcd's CA on ${faultyNode}, restart etcd there`,
    }),
  ];
}
