import { advise, Failure } from '../../../core/errors/failure.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/time/poll.ts';
import { connectionCauseOf } from '../../../core/errors/system-errors.ts';
import { scaledDelayMs } from '../../../core/time/time-scale.ts';
import { isReadConfirmedByQuorum, MemberClient, type MemberEndpoint } from '../../../core/etcd/member-client.ts';
import { createPeerMemberClient, whyNotServing } from '../../../core/etcd/other-member.ts';
import type { StepContext, StepDriver } from './step.ts';

const settleTimeoutMs = 90_000;
/**
 * How long a rollback waits for the members. It then continues anyway, so a dead member delays it by at most this long.
 */
const rollbackTimeoutMs = 30_000;
/** How long to wait for the remaining members once a quorum is serving. */
const remainingMembersTimeoutMs = scaledDelayMs(20_000);
/** Long enough for an election. */
const ownMemberTimeoutMs = 5_000;
const pollIntervalMs = 150;
const requestTimeoutMs = 2_000;

/**
 * Waits until each named member responds on its client URL, knows a leader and confirms a read. This ensures that the
 * cluster is healthy before the next member is stopped.
 */
export const waitForMembersStep: StepDriver<'settle'> = {
  apply: async ({ endpoints, quorum }, context) => {
    if (quorum !== undefined) return await waitForQuorum(endpoints, quorum, context);
    const why = await waitUntilMembersServe(endpoints, context, settleTimeoutMs);
    if (why === undefined) return undefined;
    throw new Failure({
      reason: 'members-not-healthy',
      what: `the members are not all ready within ${settleTimeoutMs / 1000} s`,
      node: context.node,
      why,
      next: advise`see how to bring them back: $ kubectl etcd doctor`,
    });
  },

  undo: async ({ endpoints, whenUndone, neededToUndo }, context) => {
    const why = neededToUndo && (await waitUntilMembersServe(neededToUndo, context, rollbackTimeoutMs));
    if (why !== undefined) {
      throw new Failure({
        reason: 'members-not-healthy',
        what: 'the rollback must restart this member, but another is unhealthy, so the cluster could lose quorum',
        node: context.node,
        why,
        next: advise`bring the other member back first: $ kubectl etcd doctor`,
      });
    }
    if (whenUndone !== true) return;
    try {
      await waitUntilMembersServe(endpoints, context, rollbackTimeoutMs);
    } catch (error) {
      // Continue the rollback: the restored certificates may have expired, in which case no member can be queried.
      if (!(error instanceof Failure)) throw error;
    }
  },
};

/** Whether the step can't succeed without this node's member. */
export async function needsOwnMember(
  { endpoints, quorum }: StepOfKind<'settle'>,
  { findEtcd }: StepContext,
): Promise<boolean> {
  const { name } = await findEtcd();
  const isOptionalForQuorum =
    quorum !== undefined && quorum.size < endpoints.length && !quorum.including.includes(name);
  return !isOptionalForQuorum && endpoints.some((endpoint) => endpoint.name === name);
}

/**
 * Waits for a quorum that contains the members in `including`, and then briefly for the others. Those others may fail
 * to serve, but must not serve with a different member list, because that would be a second cluster.
 * @returns a warning that names the members that still aren't serving.
 */
async function waitForQuorum(
  endpoints: StepOfKind<'settle'>['endpoints'],
  { size, including }: NonNullable<StepOfKind<'settle'>['quorum']>,
  { etcd, node, progress, signal }: StepContext,
): Promise<{ readonly warning: string } | undefined> {
  let quorumSinceMs: number | undefined;
  return await pollUntil({ timeoutMs: settleTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    const unhealthyMembers = await findUnhealthyMembers(endpoints, await etcd());
    if (unhealthyMembers.length === 0) return undefined;
    const why = unhealthyMembers.map((member) => `${member.name} ${member.why}`).join('; ');
    const hasQuorum =
      endpoints.length - unhealthyMembers.length >= size &&
      !unhealthyMembers.some(({ name }) => including.includes(name));
    quorumSinceMs = hasQuorum ? (quorumSinceMs ?? performance.now()) : undefined;
    const isWaitOver =
      hasTimedOut() || (quorumSinceMs !== undefined && performance.now() - quorumSinceMs > remainingMembersTimeoutMs);
    if (isWaitOver && hasQuorum && !unhealthyMembers.some(({ isServing }) => isServing)) {
      return { warning: `quorum is back, but ${why}; to repair the rest: kubectl etcd doctor` };
    }
    if (isWaitOver) {
      throw new Failure({
        reason: 'members-not-healthy',
        what: hasQuorum
          ? 'two clusters may be accepting writes'
          : `too few members are ready within ${settleTimeoutMs / 1000} s`,
        node,
        why,
        next: advise`see how to bring them back: $ kubectl etcd doctor`,
      });
    }
    progress(`waiting for the members: ${why}`);
    return keepPolling;
  });
}

/** The members that don't serve, or that aren't in the largest group of serving members with the same member list. */
async function findUnhealthyMembers(endpoints: StepOfKind<'settle'>['endpoints'], ownEndpoint: MemberEndpoint) {
  const probes = await Promise.all(
    endpoints.map(async ({ name, url }) => {
      const why = await whyNotServing(url, ownEndpoint, { name });
      const ids = why === undefined ? await listMemberIds(createPeerMemberClient(url, ownEndpoint)) : undefined;
      return {
        name,
        isServing: why === undefined,
        why: why ?? (ids === undefined ? 'does not list its members' : undefined),
        list: ids?.join(),
      };
    }),
  );
  const groups = Map.groupBy(
    probes.filter(({ why }) => why === undefined),
    ({ list }) => list,
  );
  const [largestGroup = []] = [...groups.values()].sort((a, b) => b.length - a.length);
  return probes
    .filter((probe) => !largestGroup.includes(probe))
    .map(({ name, isServing, why = 'has a different member list: it may have its own cluster' }) => ({
      name,
      isServing,
      why,
    }));
}

/** Whether this node's member fails to confirm a read for several seconds. */
export async function isOwnMemberOut({ etcd, signal }: Pick<StepContext, 'etcd' | 'signal'>): Promise<boolean> {
  return await pollUntil({ timeoutMs: ownMemberTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    using client = new MemberClient(await etcd());
    if (await client.confirmRead(requestTimeoutMs).then(isReadConfirmedByQuorum, hasWrongName)) return false;
    return hasTimedOut() ? true : keepPolling;
  });
}

/** A member whose certificate lacks our address is up. Counting it as out would skip the check of its API server. */
function hasWrongName(error: unknown): boolean {
  return error instanceof Error && connectionCauseOf(error.cause) === 'tls-wrong-name';
}

/** @returns undefined as soon as all members serve; on timeout, which member doesn't and why. */
export async function waitUntilMembersServe(
  endpoints: StepOfKind<'settle'>['endpoints'],
  context: Pick<StepContext, 'etcd' | 'progress' | 'signal'>,
  timeoutMs: number,
): Promise<string | undefined> {
  const pollOptions = { timeoutMs, intervalMs: pollIntervalMs, signal: context.signal };
  return await pollUntil(pollOptions, async (hasTimedOut) => {
    const ownEndpoint = await context.etcd();
    const reasons = await Promise.all(
      endpoints.map(async ({ name, url }) => ({ name, why: await whyNotServing(url, ownEndpoint, { name }) })),
    );
    const unhealthyMember =
      reasons.find(({ why }) => why !== undefined) ?? (await findDivergentMember(endpoints, ownEndpoint));
    if (unhealthyMember === undefined) return undefined;
    const why = `${unhealthyMember.name} ${unhealthyMember.why ?? ''}`;
    if (hasTimedOut()) return why;
    context.progress(`waiting for the members: ${why}`);
    return keepPolling;
  });
}

/**
 * Finds a member whose member list differs. A wiped node may run an empty cluster at its old address and with its old
 * ID.
 */
async function findDivergentMember(
  endpoints: StepOfKind<'settle'>['endpoints'],
  ownEndpoint: MemberEndpoint,
): Promise<{ readonly name: string; readonly why: string } | undefined> {
  const memberLists = await Promise.all([
    ...endpoints.map(async ({ name, url }) => ({
      name,
      ids: await listMemberIds(createPeerMemberClient(url, ownEndpoint)),
    })),
    // Include the local member, which may be the one that was stopped.
    listMemberIds(new MemberClient(ownEndpoint)).then((ids) => ({ name: 'the member on this node', ids })),
  ]);
  const knownLists = memberLists.flatMap(({ name, ids }) => (ids === undefined ? [] : [{ name, ids }]));
  const longestList = knownLists.toSorted((a, b) => b.ids.length - a.ids.length)[0];
  const divergentList = knownLists.find(({ ids }) => ids.join() !== longestList?.ids.join());
  if (longestList === undefined || divergentList === undefined) return undefined;
  return {
    name: divergentList.name,
    why: `has a different member list from ${longestList.name}: it may have its own cluster`,
  };
}

async function listMemberIds(client: MemberClient): Promise<string[] | undefined> {
  using ownedClient = client;
  try {
    return (await ownedClient.members(requestTimeoutMs)).members.map(({ id }) => id).sort();
  } catch {
    return undefined;
  }
}
