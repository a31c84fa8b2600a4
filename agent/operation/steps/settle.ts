import { advise, Failure } from '../../../core/failure.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import { isReadConfirmedByQuorum, MemberClient, type MemberEndpoint } from '../../etcd/member-client.ts';
import { createPeerMemberClient, whyNotServing } from '../../etcd/other-member.ts';
import type { StepContext, StepDriver } from './step.ts';

const settledWithinMs = 90_000;
/**
 * How long a rollback waits for the members. It then continues anyway, so a dead member delays it by at most this long.
 */
const undoneWithinMs = 30_000;
/** How long the remaining members get once a quorum serves. */
const othersWithinMs = scaledDelayMs(20_000);
/** Long enough for an election. */
const ownWithinMs = 5_000;
const pollEveryMs = 150;
const answerWithinMs = 2_000;

/**
 * Waits until each named member responds on its client URL, knows a leader and confirms a read. The cluster is then
 * healthy before the next stop.
 */
export const waitForMembersStep: StepDriver<'settle'> = {
  apply: async ({ endpoints, quorum }, context) => {
    if (quorum !== undefined) return await waitForQuorum(endpoints, quorum, context);
    const why = await waitUntilMembersServe(endpoints, context, settledWithinMs);
    if (why === undefined) return undefined;
    throw new Failure({
      reason: 'members-not-healthy',
      what: `the members are not all ready within ${settledWithinMs / 1000} s`,
      node: context.node,
      why,
      next: advise`see how to bring them back: $ kubectl etcd doctor`,
    });
  },

  undo: async ({ endpoints, whenUndone, neededToUndo }, context) => {
    const why = neededToUndo && (await waitUntilMembersServe(neededToUndo, context, undoneWithinMs));
    if (why !== undefined)
      throw new Failure({
        reason: 'members-not-healthy',
        what: 'the rollback must restart this member, but another is unhealthy, so the cluster could lose quorum',
        node: context.node,
        why,
        next: advise`bring the other member back first: $ kubectl etcd doctor`,
      });
    if (whenUndone !== true) return;
    try {
      await waitUntilMembersServe(endpoints, context, undoneWithinMs);
    } catch (thrown) {
      // Continue the rollback: the restored certificates may have expired, in which case no member can be queried.
      if (!(thrown instanceof Failure)) throw thrown;
    }
  },
};

/** Whether the step can't succeed without this node's member. */
export async function needsOwnMember(
  { endpoints, quorum }: StepOfKind<'settle'>,
  { findEtcd }: StepContext,
): Promise<boolean> {
  const { name } = await findEtcd();
  const isSpare = quorum !== undefined && quorum.size < endpoints.length && !quorum.including.includes(name);
  return !isSpare && endpoints.some((each) => each.name === name);
}

/**
 * Waits for a quorum, and briefly for the other members. Only members that don't serve may stay out: a member that
 * serves with another member list is a second cluster.
 * @returns a warning that names the members that stay out.
 */
async function waitForQuorum(
  endpoints: StepOfKind<'settle'>['endpoints'],
  { size, including }: NonNullable<StepOfKind<'settle'>['quorum']>,
  { etcd, node, progress, signal }: StepContext,
): Promise<{ readonly warning: string } | undefined> {
  let enoughSinceMs: number | undefined;
  return await pollUntil({ timeoutMs: settledWithinMs, intervalMs: pollEveryMs, signal }, async (hasTimedOut) => {
    const out = await findMembersOut(endpoints, await etcd());
    if (out.length === 0) return undefined;
    const why = out.map((each) => `${each.name} ${each.why}`).join('; ');
    const isEnough = endpoints.length - out.length >= size && !out.some(({ name }) => including.includes(name));
    enoughSinceMs = isEnough ? (enoughSinceMs ?? performance.now()) : undefined;
    const isOver = hasTimedOut() || (enoughSinceMs !== undefined && performance.now() - enoughSinceMs > othersWithinMs);
    if (isOver && isEnough && !out.some(({ serves }) => serves))
      return { warning: `quorum is back, but ${why}; to repair the rest: kubectl etcd doctor` };
    if (isOver)
      throw new Failure({
        reason: 'members-not-healthy',
        what: isEnough
          ? 'two clusters may be accepting writes'
          : `too few members are ready within ${settledWithinMs / 1000} s`,
        node,
        why,
        next: advise`see how to bring them back: $ kubectl etcd doctor`,
      });
    progress(`waiting for the members: ${why}`);
    return keepPolling;
  });
}

/** The members that don't serve, or that aren't in the largest group of serving members with the same member list. */
async function findMembersOut(endpoints: StepOfKind<'settle'>['endpoints'], own: MemberEndpoint) {
  const asked = await Promise.all(
    endpoints.map(async ({ name, url }) => {
      const why = await whyNotServing(url, own);
      const ids = why === undefined ? await idsListed(createPeerMemberClient(url, own)) : undefined;
      return {
        name,
        serves: why === undefined,
        why: why ?? (ids === undefined ? 'does not list its members' : undefined),
        list: ids?.join(),
      };
    }),
  );
  const groups = Map.groupBy(
    asked.filter(({ why }) => why === undefined),
    ({ list }) => list,
  );
  const [largest = []] = [...groups.values()].sort((one, other) => other.length - one.length);
  return asked
    .filter((each) => !largest.includes(each))
    .map(({ name, serves, why = 'has a different member list: it may have its own cluster' }) => ({
      name,
      serves,
      why,
    }));
}

/** Whether this node's member fails to confirm a read for several seconds. */
export async function isOwnMemberOut({ etcd, signal }: Pick<StepContext, 'etcd' | 'signal'>): Promise<boolean> {
  return await pollUntil({ timeoutMs: ownWithinMs, intervalMs: pollEveryMs, signal }, async (hasTimedOut) => {
    using client = new MemberClient(await etcd());
    if (await client.confirmRead(answerWithinMs).then(isReadConfirmedByQuorum, () => false)) return false;
    return hasTimedOut() ? true : keepPolling;
  });
}

/** @returns undefined as soon as all members serve; on timeout, which member doesn't and why. */
export async function waitUntilMembersServe(
  endpoints: StepOfKind<'settle'>['endpoints'],
  context: Pick<StepContext, 'etcd' | 'progress' | 'signal'>,
  withinMs: number,
): Promise<string | undefined> {
  const polling = { timeoutMs: withinMs, intervalMs: pollEveryMs, signal: context.signal };
  return await pollUntil(polling, async (hasTimedOut) => {
    const own = await context.etcd();
    const reasons = await Promise.all(
      endpoints.map(async ({ name, url }) => ({ name, why: await whyNotServing(url, own) })),
    );
    const ailing = reasons.find(({ why }) => why !== undefined) ?? (await findDivided(endpoints, own));
    if (ailing === undefined) return undefined;
    const why = `${ailing.name} ${ailing.why ?? ''}`;
    if (hasTimedOut()) return why;
    context.progress(`waiting for the members: ${why}`);
    return keepPolling;
  });
}

/**
 * Finds a member whose member list differs. A wiped node may run an empty cluster at its old address and with its old
 * ID.
 */
async function findDivided(
  endpoints: StepOfKind<'settle'>['endpoints'],
  own: MemberEndpoint,
): Promise<{ readonly name: string; readonly why: string } | undefined> {
  const lists = await Promise.all([
    ...endpoints.map(async ({ name, url }) => ({ name, ids: await idsListed(createPeerMemberClient(url, own)) })),
    // Include the local member, which may be the one that was stopped.
    idsListed(new MemberClient(own)).then((ids) => ({ name: 'the member on this node', ids })),
  ]);
  const known = lists.flatMap(({ name, ids }) => (ids === undefined ? [] : [{ name, ids }]));
  const most = known.toSorted((one, other) => other.ids.length - one.ids.length)[0];
  const other = known.find(({ ids }) => ids.join() !== most?.ids.join());
  if (most === undefined || other === undefined) return undefined;
  return { name: other.name, why: `has a different member list from ${most.name}: it may have its own cluster` };
}

async function idsListed(client: MemberClient): Promise<string[] | undefined> {
  using asked = client;
  try {
    return (await asked.members(answerWithinMs)).members.map(({ id }) => id).sort();
  } catch {
    return undefined;
  }
}
