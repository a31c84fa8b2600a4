import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure } from '../../base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../base/time/poll.ts';
import { scaledDelayMs } from '../../base/time/time-scale.ts';
import { readDeadlineMs } from '../../cluster/etcd/admission.ts';
import { MemberClient, type MemberEndpoint } from '../../cluster/etcd/member-client.ts';
import { findLongRead, forceCommit } from '../../cluster/etcd/watch-member.ts';
import { openSession } from '../../cluster/grpc/session.ts';

const requestTimeoutMs = 10_000;
/** Allows for a database at its quota on a slow disk. */
const defragmentTimeoutMs = 30 * 60_000;
/**
 * How long to wait for a member's background compaction. Defragmenting before it finishes would copy the uncompacted
 * data into the new file.
 */
const compactTimeoutMs = 60_000;
const pollIntervalMs = 250;
const requiredStablePolls = 4;
const readersTimeoutMs = scaledDelayMs(2 * 60_000);
const readersPollIntervalMs = 1_000;
const maxMissedProbes = 6;

export interface DefragTarget {
  readonly name: string;
  readonly member: MemberEndpoint;
  /** Whether the member runs on this machine. */
  readonly isOwn: boolean;
  readonly metricsUrl?: string | undefined;
}

export interface DefragContext {
  readonly node: string;
  readonly signal: AbortSignal;
  /** Set for a schedule's defragmentation. */
  readonly isRoutine?: boolean | undefined;
  readonly progress: (text: string) => void;
  /** Checks again that the cluster can spare the member. @throws {Failure} if it can't. */
  readonly verifyAgain: () => Promise<void>;
  /** Checks the member's disk. Absent if that is out of reach. @throws {Failure} if the new file wouldn't fit. */
  readonly requireSpace?: () => Promise<void>;
  /** Explains an error of etcd's. */
  readonly describeFailure: (cause: unknown) => Promise<Failure>;
}

/**
 * Defragments a member, once it has compacted and nobody reads its database. Can be repeated at any time.
 * @throws {Failure} `member-busy`; the failures of `context`.
 */
export async function defragmentMember(
  target: DefragTarget,
  context: DefragContext,
): Promise<{ readonly beforeBytes: number; readonly afterBytes: number }> {
  const { name, member, isOwn } = target;
  using client = new MemberClient(member);
  context.progress(`waiting until ${name} has compacted`);
  await waitUntilCompacted(client, context.signal);
  const beforeBytes = (await client.status(requestTimeoutMs)).dbSize;
  using _exclusiveLock = await waitForReaders(target, beforeBytes, context);
  context.progress(`defragmenting ${name}`);
  const probeController = new AbortController();
  try {
    await Promise.race([
      client.defragment(defragmentTimeoutMs),
      // A relaying agent is pinged, so its loss ends the call.
      ...(isOwn || member.relay !== undefined ? [] : [rejectWhenUnreachable(member, probeController.signal)]),
    ]);
  } catch (error) {
    throw await context.describeFailure(error);
  } finally {
    probeController.abort();
  }
  return { beforeBytes, afterBytes: (await client.status(requestTimeoutMs)).dbSize };
}

/**
 * Waits until no client is reading the member's database. Otherwise, etcd's defragmentation would wait for the readers
 * while holding its locks. A repair asks this agent's readers to leave. A schedule's defragmentation isn't worth a
 * backup, so it only waits: readers with room for a copy leave at their deadline.
 * @returns a lock that blocks new readers in this agent.
 * @throws {Failure} `member-busy`, `cluster-changed`, or the failure for an unmet requirement.
 */
async function waitForReaders(
  { name, member, metricsUrl }: DefragTarget,
  sizeBytes: number,
  context: DefragContext,
): Promise<Disposable> {
  const { admission } = member;
  const timeoutMs = readersTimeoutMs + readDeadlineMs(sizeBytes);
  return await pollUntil(
    { timeoutMs, intervalMs: readersPollIntervalMs, signal: context.signal },
    async (hasTimedOut) => {
      // Recheck the plan's assumptions: another member may have gone down during this wait or the compaction.
      await context.verifyAgain();
      if (context.isRoutine !== true) admission?.askReadersToLeave();
      using lock = new DisposableStack();
      const hasOwnReaders = admission !== undefined && lock.use(admission.tryExclusive()) === undefined;
      const why = hasOwnReaders
        ? 'a backup or another command is reading the database'
        : await findLongRead(member, metricsUrl);
      if (why === undefined) {
        if (context.requireSpace !== undefined) await checkSpace(member, context.requireSpace);
        return lock.move();
      }
      context.progress(`waiting to defragment ${name}: ${why}`);
      if (!hasTimedOut()) return keepPolling;
      throw new Failure({
        reason: 'member-busy',
        what: `${name} was not defragmented, because it would serve nothing until a long read has ended`,
        node: context.node,
        why,
        next: 'wait for the read to end, or stop the program that is reading, such as a backup job',
      });
    },
  );
}

/**
 * Call this after the readers have left: their copies take disk space, and the pages that a compaction freed during a
 * read count as in use until etcd has committed twice more.
 */
async function checkSpace(member: MemberEndpoint, check: () => Promise<void>): Promise<void> {
  await check().catch(async () => {
    for (let commit = 0; commit < 2; commit += 1) await forceCommit(member).catch(() => undefined);
    await check();
  });
}

/**
 * Rejects once the member stops accepting connections, which defragmentation alone never causes. A machine that loses
 * power doesn't close its connections. Without this probe, the operation would hang for half an hour, and block repairs
 * of that machine.
 */
async function rejectWhenUnreachable(member: MemberEndpoint, signal: AbortSignal): Promise<never> {
  for (let missedProbes = 0; missedProbes < maxMissedProbes;) {
    await sleep(scaledDelayMs(requestTimeoutMs), undefined, { signal });
    const session = openSession(member, 64 * 1024);
    try {
      await once(session, 'connect', { signal: AbortSignal.timeout(requestTimeoutMs) });
      missedProbes = 0;
    } catch {
      missedProbes += 1;
    } finally {
      session.destroy();
    }
  }
  throw new Error('the member no longer accepts connections');
}

/** Waits until the space in use has not shrunk for a second. */
async function waitUntilCompacted(client: MemberClient, signal: AbortSignal): Promise<void> {
  const deadlineMs = performance.now() + compactTimeoutMs;
  let lastBytes = Infinity;
  for (let stablePolls = 0; stablePolls < requiredStablePolls && performance.now() < deadlineMs;) {
    const { dbSizeInUse } = await client.status(requestTimeoutMs);
    stablePolls = dbSizeInUse < lastBytes ? 0 : stablePolls + 1;
    lastBytes = dbSizeInUse;
    await sleep(pollIntervalMs, undefined, { signal });
  }
}
