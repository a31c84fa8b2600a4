import { messageOf } from '../../base/errors/failure.ts';
import { parseAlarms } from '../../base/protocol/alarm-text.ts';
import type { MemberWithStatus, MembersReply, MemberStatus } from '../../base/protocol/messages.ts';
import {
  isReadConfirmedByQuorum,
  MemberClient,
  type MemberEndpoint,
  type LinearizableReadResult,
} from './member-client.ts';
import type { ListedMember, MemberListReply, StatusReply } from './messages.ts';
import { peerMemberEndpoint } from './other-member.ts';
import { memberNotRespondingFailure } from './silent-member.ts';

/** A member that takes longer than this is shown as not answering, so that `status` finishes within 3 s. */
const requestTimeoutMs = 1_500;

interface MemberReplies {
  readonly status: StatusReply;
  readonly members: MemberListReply;
  readonly confirmRead: LinearizableReadResult;
}

const replyCache = new WeakMap<MemberEndpoint, Map<keyof MemberReplies, Promise<unknown>>>();

/**
 * Queries this node's member. Replies are cached per shared endpoint, so all collectors of one request get the same
 * reply, and only the first caller's timeout applies.
 */
export function askMember<Method extends keyof MemberReplies>(
  endpoint: MemberEndpoint,
  method: Method,
  timeoutMs: number = requestTimeoutMs,
): Promise<MemberReplies[Method]> {
  const ask = async () => {
    using client = new MemberClient(endpoint);
    return await client[method](timeoutMs);
  };
  if (endpoint.isShared !== true) return ask() as Promise<MemberReplies[Method]>;
  const replies = replyCache.get(endpoint) ?? new Map<keyof MemberReplies, Promise<unknown>>();
  const reply = replies.get(method) ?? ask();
  replyCache.set(endpoint, replies.set(method, reply));
  return reply as Promise<MemberReplies[Method]>;
}

/**
 * Gets the member list from this node's member, then queries all members in parallel. Needs no quorum.
 * @throws {Failure} `etcd-silent` if this node's member does not answer.
 */
export async function inspectMembers(ownEndpoint: MemberEndpoint, node: string): Promise<MembersReply> {
  const { header, members } = await askMember(ownEndpoint, 'members').catch((error: unknown) => {
    throw memberNotRespondingFailure(error, node);
  });
  const probedMembers = await Promise.all(
    members.map((member) => probeMember(member, { ownEndpoint, header, members })),
  );
  return {
    node,
    etcdClusterId: header.clusterId,
    memberId: header.memberId,
    members: probedMembers,
    // Take alarms from the statuses: listing them goes through raft and hangs without a quorum.
    alarms: parseAlarms(probedMembers.flatMap(({ status }) => status?.errors ?? [])),
  };
}

interface ProbeOptions {
  readonly ownEndpoint: MemberEndpoint;
  /** The response header of the member list that this node's member returned. */
  readonly header: MemberListReply['header'];
  readonly members: readonly ListedMember[];
}

async function probeMember(
  member: ListedMember,
  { ownEndpoint: endpoint, header, members }: ProbeOptions,
): Promise<MemberWithStatus> {
  const isLocalMember = member.id === header.memberId;
  const [advertisedUrl] = member.clientUrls;
  if (!isLocalMember && advertisedUrl === undefined) return { ...member, error: 'it was added but never started' };
  const target = isLocalMember ? endpoint : findPeer(member, advertisedUrl ?? '', endpoint);
  if (target === undefined) return { ...member, error: 'no given endpoint reached it', isUnreached: true };
  if (target instanceof Error) return { ...member, error: target.message };
  const { url } = target;
  try {
    using peerClient = isLocalMember ? undefined : new MemberClient(target);
    const [status, readCheck, peerMemberList] = await Promise.all([
      peerClient?.status(requestTimeoutMs) ?? askMember(endpoint, 'status'),
      peerClient?.confirmRead(requestTimeoutMs) ?? askMember(endpoint, 'confirmRead'),
      peerClient?.confirmedMembers(requestTimeoutMs).catch(() => undefined),
    ]);
    const { memberId, clusterId } = status.header;
    // Check that the expected member answered. If a member advertises only a loopback address, connecting to that
    // address from this node reaches a different member.
    const clusterMismatch = clusterId === header.clusterId ? {} : { otherCluster: clusterId };
    const isForeign = clusterId !== header.clusterId && !members.some(({ id }) => id === memberId);
    if (memberId !== member.id && !isForeign) {
      const error = `member ${memberNameOf(memberId, members)} answers at ${url} instead`;
      return { ...member, endpoint: url, error, ...clusterMismatch };
    }
    // Matching IDs don't prove that the member is in our cluster, so also check whether it is running alone. IDs derive
    // from the address, so a wiped member whose manifest lists only itself gets its old member ID back. kubeadm's first
    // node even gets the old cluster ID.
    const isAlone =
      isReadConfirmedByQuorum(readCheck) && peerMemberList?.members.every(({ id }) => id === memberId) === true;
    if (clusterId !== header.clusterId || isAlone) {
      return { ...member, endpoint: url, error: 'it answers, but has its own cluster', otherCluster: clusterId };
    }
    return { ...member, endpoint: url, status: toMemberStatus(status, readCheck) };
  } catch (error) {
    return { ...member, endpoint: url, error: messageOf(error) };
  }
}

function findPeer(member: ListedMember, url: string, ownEndpoint: MemberEndpoint): MemberEndpoint | Error | undefined {
  return ownEndpoint.given === undefined ? peerMemberEndpoint(url, ownEndpoint) : ownEndpoint.given.findPeer(member);
}

function memberNameOf(id: string, members: readonly ListedMember[]): string {
  return members.find((member) => member.id === id)?.name || id;
}

/** @param read the result of a linearizable read, if one was tried. */
export function toMemberStatus(reply: StatusReply, read: LinearizableReadResult | undefined): MemberStatus {
  return {
    version: reply.version,
    dbSizeBytes: reply.dbSize,
    dbInUseBytes: reply.dbSizeInUse,
    leader: reply.leader,
    raftTerm: reply.raftTerm,
    raftIndex: reply.raftIndex,
    raftAppliedIndex: reply.raftAppliedIndex,
    revision: reply.header.revision,
    learner: reply.learner,
    errors: reply.errors,
    ...(reply.storageVersion ? { storageVersion: reply.storageVersion } : {}),
    ...(reply.dbSizeQuota ? { reportedQuotaBytes: reply.dbSizeQuota } : {}),
    ...(reply.downgradeInfo ? { downgrade: reply.downgradeInfo } : {}),
    ...(read !== undefined && isReadConfirmedByQuorum(read) ? { readMs: read.tookMs } : {}),
    ...(read !== undefined && 'refused' in read ? { wantsUser: read.refused } : {}),
  };
}
