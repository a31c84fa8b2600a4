/** Reads and changes the membership through one healthy member. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Message } from '../../base/errors/advice.ts';
import { advise, Failure, refusalFailure } from '../../base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../base/time/poll.ts';
import { isReadConfirmedByQuorum, MemberClient, type MemberEndpoint } from '../../cluster/etcd/member-client.ts';
import { ClassifiedError, isFinalError } from '../../cluster/etcd/member-wait.ts';
import type { ListedMember } from '../../cluster/etcd/messages.ts';
import { memberNotRespondingFailure } from '../../cluster/etcd/silent-member.ts';
import { GrpcError } from '../../cluster/grpc/session.ts';

interface MembershipContext {
  readonly node: string;
  readonly etcd: () => Promise<MemberEndpoint>;
  readonly signal: AbortSignal;
  readonly progress: (text: string) => void;
  /** What to do after a failure, if there is no operation to resume. */
  readonly retryAdvice?: Message;
}

export const memberRequestTimeoutMs = 2_000;
/** Longer than the 7 s after which etcd itself times out a proposal. */
export const membershipChangeTimeoutMs = 10_000;
const retryTimeoutMs = 60_000;
const retryIntervalMs = 300;
/** An election usually takes a second or two, but sometimes needs several rounds. */
const electionTimeoutMs = 20_000;

/** The member list, confirmed by a quorum. @throws {Failure} `no-quorum`, or another if waiting is useless. */
export async function listMembers(
  client: MemberClient,
  { node, retryAdvice }: Pick<MembershipContext, 'node' | 'retryAdvice'>,
): Promise<ListedMember[]> {
  try {
    // A lagging member returns a stale list (3.4 answers from local state), so first confirm with a quorum read that it
    // is current.
    const readResult = await client.confirmRead(membershipChangeTimeoutMs);
    if (!isReadConfirmedByQuorum(readResult)) {
      throw new ClassifiedError(0, { text: readResult.unconfirmed, isFinal: readResult.isFinal === true });
    }
    return (await client.confirmedMembers(membershipChangeTimeoutMs)).members;
  } catch (error) {
    if (!(error instanceof GrpcError)) throw error;
    if (isFinalError(error)) throw memberNotRespondingFailure(error, node);
    throw new Failure({
      reason: 'no-quorum',
      what: 'too few members are healthy for quorum',
      node,
      why: error.message,
      next: retryAdvice ?? advise`$ kubectl etcd status; then $ kubectl etcd operation resume`,
      cause: error,
    });
  }
}

/**
 * Like `listMembers`, but waits out an election: on busy machines, newly started members hold repeated elections.
 * @throws {Failure} `no-quorum` after 20 s.
 */
export async function listMembersWithRetry(
  client: MemberClient,
  context: Omit<MembershipContext, 'etcd'>,
): Promise<ListedMember[]> {
  const pollOptions = { timeoutMs: electionTimeoutMs, intervalMs: retryIntervalMs, signal: context.signal };
  return await pollUntil(pollOptions, async (hasTimedOut) => {
    try {
      return await listMembers(client, context);
    } catch (error) {
      if (!(error instanceof Failure) || error.reason !== 'no-quorum' || hasTimedOut()) throw error;
      context.progress(`waiting for quorum: ${error.why ?? error.what}`);
      return keepPolling;
    }
  });
}

/** The member with exactly these peer URLs, in any order. */
export function findMemberByPeerUrls(
  members: readonly ListedMember[],
  peerUrls: readonly string[],
): ListedMember | undefined {
  const expectedUrls = [...peerUrls].sort().join();
  return members.find((member) => [...member.peerUrls].sort().join() === expectedUrls);
}

/**
 * Changes the membership. Retries only if etcd refuses for a reason that may be temporary. If etcd doesn't answer,
 * checks the member list to see whether the change was applied.
 * @throws {Failure} `membership-refused`, `membership-unclear`, `no-quorum`.
 */
export async function changeMembership(
  options: {
    /** Shown to the user, such as `removing n3`. */
    readonly what: string;
    readonly send: (client: MemberClient) => Promise<unknown>;
    readonly isDone: (members: readonly ListedMember[]) => boolean;
    /** Replaces the general advice for a refusal, unless it is empty. */
    readonly adviceFor?: (refusal: GrpcError) => readonly Message[];
  },
  context: MembershipContext,
): Promise<void> {
  const { what, send, isDone } = options;
  const { node, signal, progress } = context;
  using client = new MemberClient(await context.etcd());
  await pollUntil({ timeoutMs: retryTimeoutMs, intervalMs: retryIntervalMs, signal }, async (hasTimedOut) => {
    if (isDone(await listMembersWithRetry(client, context))) return undefined;
    progress(what);
    try {
      await send(client);
      return undefined;
    } catch (error) {
      if (!(error instanceof GrpcError)) throw error;
      if (!isRefusal(error)) {
        await awaitChange(client, isDone, { error, what }, context);
        return undefined;
      }
      if (!isWorthRetrying(error) || hasTimedOut()) {
        const advice = options.adviceFor?.(error) ?? [];
        throw new Failure({
          reason: 'membership-refused',
          what: `${what}: etcd refuses this change`,
          node,
          why: error.message,
          next: advice.length > 0 ? advice : advise`$ kubectl etcd member list; $ kubectl etcd status`,
          cause: error,
        });
      }
      progress(`${what}: ${error.message}`);
      return keepPolling;
    }
  });
}

/** The request may or may not have been applied, so poll the member list instead of sending it again. */
async function awaitChange(
  client: MemberClient,
  isDone: (members: readonly ListedMember[]) => boolean,
  { error, what }: { readonly error: GrpcError; readonly what: string },
  context: Omit<MembershipContext, 'etcd'>,
): Promise<void> {
  const deadlineMs = performance.now() + membershipChangeTimeoutMs;
  do {
    context.progress(`${what}: ${error.message}; checking the result`);
    await sleep(retryIntervalMs, undefined, { signal: context.signal });
    if (isDone(await listMembersWithRetry(client, context))) return;
  } while (performance.now() < deadlineMs);
  throw new Failure({
    reason: 'membership-unclear',
    what: `${what}: etcd did not answer, and the members are unchanged`,
    node: context.node,
    why: error.message,
    next:
      context.retryAdvice ??
      advise`$ kubectl etcd status; then resume the operation, which skips the change if etcd has already made it`,
    cause: error,
  });
}

/**
 * Clears the alarms of a removed member. etcd would keep them forever, and a CORRUPT alarm blocks writes on all other
 * members.
 * @returns the cleared alarms.
 */
export async function disarmAlarmsOf(id: string, context: Pick<MembershipContext, 'etcd'>): Promise<string[]> {
  using client = new MemberClient(await context.etcd());
  // Return early if the local status shows no alarms, to avoid listing them through raft.
  if (!(await client.status(memberRequestTimeoutMs)).errors.some((error) => error.includes('alarm:'))) return [];
  const alarms = (await client.alarms(membershipChangeTimeoutMs)).filter(({ memberId }) => memberId === id);
  for (const { alarm } of alarms) await client.disarm(id, alarm, membershipChangeTimeoutMs);
  return alarms.map(({ alarm }) => alarm);
}

/** Only the leader can transfer leadership. @throws {Failure} `membership-refused`, exit code 5. */
export async function transferLeadership(
  leader: MemberEndpoint,
  { id, name }: Pick<ListedMember, 'id' | 'name'>,
  node: string,
): Promise<void> {
  try {
    using client = new MemberClient(leader);
    await client.moveLeader(id, membershipChangeTimeoutMs);
  } catch (error) {
    if (!(error instanceof GrpcError)) throw error;
    throw membershipRefusal(`leadership did not move to ${name}`, node, error.message);
  }
}

export function membershipRefusal(what: string, node: string, why: string): Failure {
  return refusalFailure({ reason: 'membership-refused', what, node, why, next: advise`$ kubectl etcd member list` });
}

const rejectionCodes: ReadonlySet<number> = new Set([3, 5, 7, 9, 12, 16]);

/**
 * Whether etcd definitely rejected the request (api/v3rpc/rpctypes/error.go). After any other error it may still be
 * applied.
 */
function isRefusal({ code, message }: GrpcError): boolean {
  return rejectionCodes.has(code) || /unhealthy cluster/.test(message);
}

function isWorthRetrying({ message }: GrpcError): boolean {
  return /unhealthy cluster|not enough started members|in sync with leader/.test(message);
}
