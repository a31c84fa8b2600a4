import { advise, Failure, refusalFailure, isOneOf } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { keepsQuorum } from '../../../core/quorum.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import type { ListedMember } from '../../etcd/messages.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import { GrpcError } from '../../grpc/session.ts';
import { memberRequestTimeoutMs, membershipChangeTimeoutMs, changeMembership, listMembers } from './membership.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

const ledAnewWithinMs = 15_000;
/** The same timeout that the `check` step allows a newly started cluster. */
const quorumWithinMs = 90_000;
const pollEveryMs = 100;
const quorumAgainMs = 300;

/**
 * Removes a member permanently, but only if the remaining members keep quorum. If it is the leader, transfers
 * leadership first. Cannot be undone. Waits for a quorum that is about to form.
 */
export const memberRemoveStep: StepDriverWithoutUndo<'member-remove'> = {
  apply: async ({ member: { id, name } }, context) => {
    const polling = { timeoutMs: quorumWithinMs, intervalMs: quorumAgainMs, signal: context.signal };
    return await pollUntil(polling, async (hasTimedOut) => {
      try {
        const removed = await removeMember({ id, name }, context);
        await disarmAlarmsOf(id, context);
        return { id, removed };
      } catch (thrown) {
        const mayCome = thrown instanceof Failure && isOneOf(thrown.reason, 'no-quorum', 'would-lose-quorum');
        if (!mayCome || hasTimedOut()) throw thrown;
        context.progress(`waiting for quorum: ${thrown.why ?? thrown.what}`);
        return keepPolling;
      }
    });
  },
};

/** An alarm outlives its member, and CORRUPT blocks writes on all other members. Nothing else would clear it. */
async function disarmAlarmsOf(id: string, context: Context): Promise<void> {
  using client = new MemberClient(await context.etcd());
  // Listing alarms goes through raft, so first check the local status for any.
  if (!(await client.status(memberRequestTimeoutMs)).errors.some((error) => error.includes('alarm:'))) return;
  for (const { memberId, alarm } of await client.alarms(membershipChangeTimeoutMs))
    if (memberId === id) await client.disarm(id, alarm, membershipChangeTimeoutMs);
}

type Context = Pick<StepContext, 'node' | 'etcd' | 'signal' | 'progress'>;

/**
 * @returns whether the member existed.
 * @throws {Failure} `would-lose-quorum`, `leader-not-moved`, or any failure of `changeMembership`.
 */
export async function removeMember(
  { id, name }: { readonly id: string; readonly name: string },
  context: Context,
): Promise<boolean> {
  using client = new MemberClient(await context.etcd());
  const members = await listMembers(client, context);
  const leaving = members.find((member) => member.id === id);
  if (leaving === undefined) return false;
  if (!leaving.learner) {
    await assertQuorumWithout(leaving, members, context);
    await moveLeaderAway(leaving, client, context);
  }
  await changeMembership(
    {
      what: `removing member ${name || id}`,
      send: (asked) => asked.removeMember(id, membershipChangeTimeoutMs),
      isDone: (now) => !now.some((member) => member.id === id),
    },
    context,
  );
  return true;
}

/**
 * Refuses if the cluster would lose quorum without this member. etcd checks this too, but not when it sees the member
 * as down or when --strict-reconfig-check is off.
 */
async function assertQuorumWithout(leaving: ListedMember, members: readonly ListedMember[], context: Context) {
  const voters = await Promise.all(
    members
      .filter(({ learner }) => !learner)
      .map(async (member) => ({ id: member.id, isWell: (await statusOf(member, context)) !== undefined })),
  );
  if (keepsQuorum(voters, leaving.id)) return;
  throw refusalFailure({
    reason: 'would-lose-quorum',
    what: `without ${leaving.name || leaving.id} the others would lose quorum`,
    node: context.node,
    why: `${voters.filter(({ isWell, id }) => isWell && id !== leaving.id).length} of the ${voters.length - 1} remaining members answer`,
    next: advise`see which members are down: $ kubectl etcd status; bring one of them back first`,
  });
}

async function moveLeaderAway(leaving: ListedMember, client: MemberClient, context: Context): Promise<void> {
  let why = '';
  const polling = { timeoutMs: ledAnewWithinMs, intervalMs: pollEveryMs, signal: context.signal };
  await pollUntil(polling, async (hasTimedOut) => {
    const [{ leader }, { members }] = await Promise.all([
      client.status(memberRequestTimeoutMs),
      client.members(memberRequestTimeoutMs),
    ]);
    if (leader !== leaving.id && leader !== '0') return undefined;
    if (hasTimedOut())
      throw new Failure({
        reason: 'leader-not-moved',
        what: `${leaving.name} does not hand over leadership`,
        node: context.node,
        why,
        next: advise`$ kubectl etcd status; then resume the operation`,
      });
    context.progress(`moving leadership away from ${leaving.name}`);
    if (leader === leaving.id)
      try {
        const heir = await mostAdvanced(
          members.filter(({ id, learner }) => id !== leaving.id && !learner),
          context,
        );
        using asked = await clientOf(leaving, context);
        if (heir !== undefined) await asked.moveLeader(heir.id, membershipChangeTimeoutMs);
      } catch (thrown) {
        // Retry while the member is still the leader: moving leadership twice is harmless.
        if (!(thrown instanceof GrpcError)) throw thrown;
        why = thrown.message;
      }
    return keepPolling;
  });
}

async function mostAdvanced(members: readonly ListedMember[], context: Context): Promise<ListedMember | undefined> {
  const asked = await Promise.all(
    members.map(async (member) => ({ member, applied: (await statusOf(member, context))?.raftAppliedIndex ?? -1 })),
  );
  return asked.filter(({ applied }) => applied >= 0).sort((one, other) => other.applied - one.applied)[0]?.member;
}

/** Undefined if the member doesn't respond or has no leader. */
async function statusOf(member: ListedMember, context: Context) {
  try {
    using client = await clientOf(member, context);
    const status = await client.status(memberRequestTimeoutMs);
    return status.leader === '0' || status.header.memberId !== member.id ? undefined : status;
  } catch (thrown) {
    if (!(thrown instanceof GrpcError)) throw thrown;
    return undefined;
  }
}

async function clientOf({ clientUrls, name, id }: ListedMember, context: Context): Promise<MemberClient> {
  const [url] = clientUrls;
  if (url === undefined) throw new GrpcError(0, `${name || id} was never started`);
  return createPeerMemberClient(url, await context.etcd());
}
