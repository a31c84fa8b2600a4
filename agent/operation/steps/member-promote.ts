import { advise, Failure } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { whyNotServing } from '../../etcd/other-member.ts';
import { removeAddedMember } from './member-add.ts';
import {
  membershipChangeTimeoutMs,
  changeMembership,
  listMembersWithRetry,
  findMemberByPeerUrls,
} from './membership.ts';
import type { StepContext, StepDriver } from './step.ts';

const votesWithinMs = 60_000;
const pollEveryMs = 150;

/** Promotes a learner, and waits until it confirms reads. Retries while etcd says that it is not in sync. */
export const memberPromoteStep: StepDriver<'member-promote'> = {
  apply: async ({ name, peerUrls }, context) => {
    using client = new MemberClient(await context.etcd());
    const found = findMemberByPeerUrls(await listMembersWithRetry(client, context), peerUrls);
    if (found === undefined) throw gone(name, context.node);
    const { id } = found;
    await changeMembership(
      {
        what: `promoting ${name}`,
        send: (asked) => asked.promoteMember(id, membershipChangeTimeoutMs),
        isDone: (now) => now.some((member) => member.id === id && !member.learner),
      },
      context,
    );
    await waitUntilVoting(id, name, client, context);
    return { id };
  },

  // Remove a voter while it is still running. If it were stopped first, a two-member cluster would lack the quorum to
  // remove it.
  undo: async (step, context) => removeAddedMember(step, context),
};

async function waitUntilVoting(id: string, name: string, client: MemberClient, context: StepContext): Promise<void> {
  const own = await context.etcd();
  const polling = { timeoutMs: votesWithinMs, intervalMs: pollEveryMs, signal: context.signal };
  await pollUntil(polling, async (hasTimedOut) => {
    const member = (await listMembersWithRetry(client, context)).find((each) => each.id === id);
    if (member === undefined) throw gone(name, context.node);
    const [url] = member.clientUrls;
    const why = member.learner
      ? 'is still listed as a learner'
      : url === undefined
        ? 'has not published its client URLs'
        : await whyNotServing(url, own, id);
    if (why === undefined) return undefined;
    if (hasTimedOut())
      throw new Failure({
        reason: 'member-not-well',
        what: `${name} is now a voting member, but does not serve consistent reads`,
        node: context.node,
        why: `it ${why}`,
        next: advise`$ kubectl etcd logs ${name}; then resume the operation`,
      });
    context.progress(`waiting for ${name}: it ${why}`);
    return keepPolling;
  });
}

function gone(name: string, node: string): Failure {
  return new Failure({
    reason: 'member-gone',
    what: `${name} is no longer a member`,
    node,
    why: 'someone has removed it in the meantime',
    next: advise`$ kubectl etcd member list; then roll the operation back, and run the original command again`,
  });
}
