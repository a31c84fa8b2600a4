import { messageOf } from '../../core/failure.ts';
import { parseAlarms } from '../../core/protocol/alarm-text.ts';
import type { MemberWithStatus, MembersReply, MemberStatus } from '../../core/protocol/messages.ts';
import {
  isReadConfirmedByQuorum,
  MemberClient,
  type MemberEndpoint,
  type LinearizableReadResult,
} from './member-client.ts';
import type { ListedMember, MemberListReply, StatusReply } from './messages.ts';
import { createPeerMemberClient } from './other-member.ts';
import { memberNotRespondingFailure } from './silent-member.ts';

/** A member that takes longer than this is shown as not answering, so that `status` finishes within 3 s. */
const answerWithinMs = 1_500;

interface Answers {
  readonly status: StatusReply;
  readonly members: MemberListReply;
  readonly confirmRead: LinearizableReadResult;
}

const asked = new WeakMap<MemberEndpoint, Map<keyof Answers, Promise<unknown>>>();

/**
 * Asks this node's member. The facts of one request have the same shared endpoint, so they get the same answer, within
 * the timeout of the first that asks.
 */
export function askMember<Question extends keyof Answers>(
  own: MemberEndpoint,
  question: Question,
  timeoutMs: number = answerWithinMs,
): Promise<Answers[Question]> {
  const ask = async () => {
    using client = new MemberClient(own);
    return await client[question](timeoutMs);
  };
  if (own.isShared !== true) return ask() as Promise<Answers[Question]>;
  const answers = asked.get(own) ?? new Map<keyof Answers, Promise<unknown>>();
  const answer = answers.get(question) ?? ask();
  asked.set(own, answers.set(question, answer));
  return answer as Promise<Answers[Question]>;
}

/**
 * Gets the member list from this node's member, then queries all members in parallel. Needs no quorum.
 * @throws {Failure} `etcd-silent` if this node's member does not answer.
 */
export async function inspectMembers(own: MemberEndpoint, node: string): Promise<MembersReply> {
  const { header, members } = await askMember(own, 'members').catch((thrown: unknown) => {
    throw memberNotRespondingFailure(thrown, node);
  });
  const answers = await Promise.all(members.map((member) => probeMember(member, { own, header, members })));
  return {
    node,
    etcdClusterId: header.clusterId,
    memberId: header.memberId,
    members: answers,
    // Take alarms from the statuses: listing them goes through raft and hangs without a quorum.
    alarms: parseAlarms(answers.flatMap(({ status }) => status?.errors ?? [])),
  };
}

interface AskOptions {
  readonly own: MemberEndpoint;
  /** The header of the local member's list. */
  readonly header: MemberListReply['header'];
  readonly members: readonly ListedMember[];
}

async function probeMember(member: ListedMember, { own, header, members }: AskOptions): Promise<MemberWithStatus> {
  const isOwn = member.id === header.memberId;
  const url = isOwn ? own.url : member.clientUrls[0];
  if (url === undefined) return { ...member, error: 'it was added but never started' };
  try {
    using peer = isOwn ? undefined : createPeerMemberClient(url, own);
    const [status, read, theirs] = await Promise.all([
      peer?.status(answerWithinMs) ?? askMember(own, 'status'),
      peer?.confirmRead(answerWithinMs) ?? askMember(own, 'confirmRead'),
      peer?.membersNow(answerWithinMs).catch(() => undefined),
    ]);
    const { memberId, clusterId } = status.header;
    // If a member advertises only a loopback address, dialling it from here reaches a different member. Don't confuse
    // the two.
    const apart = clusterId === header.clusterId ? {} : { otherCluster: clusterId };
    const isForeign = clusterId !== header.clusterId && !members.some(({ id }) => id === memberId);
    if (memberId !== member.id && !isForeign) {
      const error = `member ${nameOf(memberId, members)} answers at ${url} instead`;
      return { ...member, endpoint: url, error, ...apart };
    }
    // A wiped member whose manifest lists only itself gets its old ID back, since IDs derive from the address.
    // kubeadm's first node even gets the old cluster ID.
    const isAlone = isReadConfirmedByQuorum(read) && theirs?.members.every(({ id }) => id === memberId) === true;
    if (clusterId !== header.clusterId || isAlone)
      return { ...member, endpoint: url, error: 'it answers, but has its own cluster', otherCluster: clusterId };
    return { ...member, endpoint: url, status: toMemberStatus(status, read) };
  } catch (thrown) {
    return { ...member, endpoint: url, error: messageOf(thrown) };
  }
}

function nameOf(id: string, members: readonly ListedMember[]): string {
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
    ...(read !== undefined && isReadConfirmedByQuorum(read) ? { readMs: read.tookMs } : {}),
    ...(read !== undefined && 'refused' in read ? { wantsUser: read.refused } : {}),
  };
}
