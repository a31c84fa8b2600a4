/** Finds out the health of every member, and not only of those in --endpoints. See DESIGN.md. */
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import { advise, messageOf, nothingTouched, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import { askMember, inspectMembers } from '../../../core/cluster/etcd/inspect-member.ts';
import {
  isReadConfirmedByQuorum,
  type GivenMember,
  type MemberEndpoint,
} from '../../../core/cluster/etcd/member-client.ts';
import type { ListedMember } from '../../../core/cluster/etcd/messages.ts';
import { readMemberMetrics } from '../../../core/cluster/etcd/metrics.ts';
import { memberNotRespondingFailure } from '../../../core/cluster/etcd/silent-member.ts';
import { GrpcError, grpcStatus } from '../../../core/cluster/grpc/session.ts';
import { isMemberHealthy, type MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { GivenEndpoint } from '../agent/connection.ts';
import { MemberDialer } from './member-dialer.ts';

/** If `isUnreached` is still set, the member's health is unknown, and `isHealthy` is false. */
export interface SurveyedMember extends MemberWithStatus {
  readonly isHealthy: boolean;
}

export interface MemberSurvey {
  readonly clusterId: string;
  /** The member that supplied the list: a given one that has a quorum. */
  readonly viaId: string;
  readonly leaderId: string;
  readonly members: readonly SurveyedMember[];
  /** The members that we can call, by ID. */
  readonly endpoints: ReadonlyMap<string, MemberEndpoint>;
}

/** Longer than an election. */
export const quorumTimeoutMs = 5_000;
const metricsTimeoutMs = 2_000;
/** Several heartbeats, even with the longer intervals that are used between data centers. */
const heartbeatTimeoutMs = 1_500;

/**
 * @param connections owns the connections to the members that weren't given.
 * @throws {Failure} `no-quorum`, exit code 5; `etcd-silent`.
 */
export async function surveyMembers(
  givenEndpoints: readonly GivenEndpoint[],
  connections: DisposableStack,
): Promise<MemberSurvey> {
  const { node, member: via } = await findMemberWithQuorum(givenEndpoints);
  const { header, members: listedMembers } = await askMember(via, 'members', quorumTimeoutMs).catch(
    (error: unknown) => {
      throw memberNotRespondingFailure(error, node);
    },
  );
  const reach = async (member: ListedMember) =>
    via.given?.findPeer(member) ?? (await dialAdvertised(member, { via, clusterId: header.clusterId, connections }));
  const peers = new Map(await Promise.all(listedMembers.map(async (each) => [each.id, await reach(each)] as const)));
  const given = via.given && { ...via.given, findPeer: ({ id }: ListedMember) => peers.get(id) };
  const { members } = await inspectMembers({ ...via, ...(given && { given }) }, node);
  const endpoints = new Map(
    [...peers].flatMap(([id, peer]) => (peer === undefined || peer instanceof Error ? [] : [[id, peer] as const])),
  );
  const leaderId = members.find(({ id }) => id === header.memberId)?.status?.leader ?? '0';
  const unreachedIds = members.flatMap(({ id, isUnreached }) => (isUnreached === true && id !== leaderId ? id : []));
  // Metrics need no password, so we can read the leader's even if we may not log in there.
  const leader = endpoints.get(leaderId) ?? {
    url: members.find(({ id }) => id === leaderId)?.clientUrls[0] ?? '',
    credentials: via.credentials,
    given: givenMember(leaderId),
  };
  const liveIds =
    unreachedIds.length === 0
      ? []
      : ((await readAnsweringPeers(leader, unreachedIds)) ?? (await readConnectedPeers(via)));
  return {
    clusterId: header.clusterId,
    viaId: header.memberId,
    leaderId,
    members: judgeMembers(members, leaderId, liveIds),
    endpoints,
  };
}

/**
 * Judges the members of a cluster that has just confirmed a read. Pure.
 * @param liveIds the peers that etcd is in contact with; undefined if its metrics can't be read.
 */
export function judgeMembers(
  members: readonly MemberWithStatus[],
  leaderId: string,
  liveIds: readonly string[] | undefined,
): SurveyedMember[] {
  const voters = members.filter(({ learner }) => !learner);
  return members.map((member) => {
    if (member.isUnreached !== true) return { ...member, isHealthy: isMemberHealthy(member) };
    const listed = { ...member, isUnreached: false, error: undefined };
    const hasConfirmedRead = member.id === leaderId || (!member.learner && quorumSize(voters.length) === voters.length);
    if (hasConfirmedRead || liveIds?.includes(member.id) === true) return { ...listed, isHealthy: true };
    return liveIds === undefined
      ? { ...member, isHealthy: false, error: `cannot be queried at ${member.clientUrls.join(', ')}` }
      : { ...listed, isHealthy: false, error: 'etcd has lost contact with it' };
  });
}

/** Refuses something that is safe only if members of unknown health are healthy. @param subject such as `removing n3`. */
export function unknownHealthRefusal(subject: string, members: readonly SurveyedMember[]): Failure {
  const unknownMembers = members.filter(({ isUnreached }) => isUnreached === true);
  return refusalFailure({
    reason: 'member-health-unknown',
    what: `cannot tell whether ${subject} would cost the quorum`,
    why: [...unknownMembers.map(({ name, error = '' }) => `${name}: ${error}`), "etcd's metrics cannot be read"].join(
      '\n',
    ),
    next: advise`${nothingTouched}; add an address of each of these members to --endpoints, such as a forwarded port`,
  });
}

async function findMemberWithQuorum(endpoints: readonly GivenEndpoint[]) {
  const attempts = endpoints.map(async ({ url, node = '', member, failure }) => {
    if (member === undefined) throw new Error(failure?.what ?? url);
    const read = await askMember(member, 'confirmRead', quorumTimeoutMs);
    if (!isReadConfirmedByQuorum(read)) throw new Error(`${node}: ${read.unconfirmed}`);
    return { node, member };
  });
  return await Promise.any(attempts).catch((error: unknown) => {
    throw refusalFailure({
      reason: 'no-quorum',
      what: 'this requires a quorum, but none of the endpoints serves consistent reads',
      why: error instanceof AggregateError ? error.errors.map(messageOf).join('\n') : undefined,
      next: advise`${nothingTouched}; start the members that are down or were never started: $ kubectl etcd member list`,
    });
  });
}

/**
 * @returns an Error if etcd hangs at the member's URL. Undefined if the URL says nothing about the member: it may be a
 * loopback address, or behind a firewall.
 */
async function dialAdvertised(
  { id, clientUrls }: ListedMember,
  options: { readonly via: MemberEndpoint; readonly clusterId: string; readonly connections: DisposableStack },
): Promise<MemberEndpoint | Error | undefined> {
  const { credentials, dialer: viaDialer } = options.via;
  if (!(viaDialer instanceof MemberDialer)) return undefined;
  for (const url of clientUrls.filter((each) => /^https?:/.test(each))) {
    const dialer = options.connections.use(viaDialer.forAdvertisedUrl(url));
    if (dialer === undefined) continue;
    try {
      const { clusterId, memberId, isBalancedPerCall } = await dialer.identify();
      if (clusterId !== options.clusterId || memberId !== id || isBalancedPerCall) continue;
      return { url, credentials, dialer, given: givenMember(id) };
    } catch (error) {
      // A member that serves nothing, as during a defragmentation, may still answer heartbeats.
      if (error instanceof GrpcError && error.code === grpcStatus.deadlineExceeded) return error;
    }
  }
  return undefined;
}

function givenMember(memberId: string): GivenMember {
  return { memberId, isBalancedPerCall: false, findPeer: () => undefined };
}

/**
 * The peers that answer the leader's heartbeats. Undefined if the leader's metrics can't be read.
 * @param awaitedIds the peers that are worth waiting for.
 */
async function readAnsweringPeers(
  leader: MemberEndpoint,
  awaitedIds: readonly string[],
): Promise<string[] | undefined> {
  const readReceivedBytes = () => readPeerMetric(leader, 'etcd_network_peer_received_bytes_total', 'From');
  const before = await readReceivedBytes();
  if (before === undefined) return undefined;
  return await pollUntil({ timeoutMs: heartbeatTimeoutMs, intervalMs: 100 }, async (hasTimedOut) => {
    const after = await readReceivedBytes();
    const ids = after && [...after].flatMap(([id, bytes]) => (bytes > (before.get(id) ?? 0) ? id : []));
    return ids === undefined || hasTimedOut() || awaitedIds.every((id) => ids.includes(id)) ? ids : keepPolling;
  });
}

/** The peers that a follower is connected to, which etcd's own check uses too. A frozen peer stays connected. */
async function readConnectedPeers(member: MemberEndpoint): Promise<string[] | undefined> {
  const connections = await readPeerMetric(member, 'etcd_network_active_peers', 'Remote');
  return connections && [...connections].flatMap(([id, count]) => (count > 0 ? id : []));
}

/** A metric's values, by the member ID in `label`. Undefined if the member's metrics can't be read. */
async function readPeerMetric(
  member: MemberEndpoint,
  name: string,
  label: string,
): Promise<Map<string, number> | undefined> {
  const metrics = await readMemberMetrics(member, member.url, AbortSignal.timeout(metricsTimeoutMs)).catch(
    () => undefined,
  );
  const lines = metrics?.matchAll(new RegExp(String.raw`^${name}\{[^}]*${label}="([0-9a-f]+)"[^}]*\} (\S+)`, 'gm'));
  return lines && new Map([...lines].map(([, id = '', value]) => [id, Number(value)]));
}
