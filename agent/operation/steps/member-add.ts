import { readFile, lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { advise, refusalFailure, Failure } from '../../../core/failure.ts';
import type { MemberIdentity } from '../../../core/operation/identity.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { decodeJson } from '../../../core/protocol/decode.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { whyNotServing, createPeerMemberClient } from '../../etcd/other-member.ts';
import { GrpcError } from '../../grpc/session.ts';
import { pathExists, writeDurably } from '../../host/fs/durable.ts';
import { removeMember } from './member-remove.ts';
import {
  membershipChangeTimeoutMs,
  changeMembership,
  listMembersWithRetry,
  findMemberByPeerUrls,
} from './membership.ts';
import { listDirectory } from './move-data.ts';
import type { StepContext, StepDriver, StepDriverWithoutUndo } from './step.ts';

/** The member IDs before the add. A member that has our peer URLs and isn't listed here was added by us. */
const knownBefore = v.array(v.string());

/** Adds a member by its peer URLs. Undo removes it again, but not one that was there before. */
export const memberAddStep: StepDriver<'member-add'> = {
  apply: async ({ name, peerUrls, asLearner }, context) => {
    using client = new MemberClient(await context.etcd());
    const members = await listMembersWithRetry(client, context);
    const found = findMemberByPeerUrls(members, peerUrls);
    // An earlier attempt added this member. It never started, so it has no data.
    if (found?.name === '' && found.learner === asLearner) return { id: found.id };
    if (found !== undefined) throw taken(found.name || found.id, peerUrls, context.node);
    await keepKnown(
      members.map(({ id }) => id),
      peerUrls,
      context,
    );
    await changeMembership(
      {
        what: `adding ${name}${asLearner ? ' as a learner' : ''}`,
        send: (asked) => asked.addMember({ peerUrls, learner: asLearner }, membershipChangeTimeoutMs),
        isDone: (now) => findMemberByPeerUrls(now, peerUrls) !== undefined,
      },
      context,
    );
    const added = findMemberByPeerUrls(await listMembersWithRetry(client, context), peerUrls);
    return { id: added?.id };
  },

  undo: async (step, context) => removeAddedMember(step, context),
};

/**
 * Removes the member that this operation added, but never one that existed before.
 * @throws {Failure} `would-lose-quorum`.
 */
export async function removeAddedMember(
  { name, peerUrls }: { readonly name: string; readonly peerUrls: readonly string[] },
  context: StepContext,
): Promise<void> {
  const known = await readKnown(peerUrls, context);
  if (known === undefined) return;
  using client = new MemberClient(await context.etcd());
  const added = findMemberByPeerUrls(await listMembersWithRetry(client, context), peerUrls);
  if (added === undefined || known.includes(added.id)) return;
  await removeMember({ id: added.id, name }, context);
}

/**
 * Saves the IDs durably before the add. A retry keeps the first list, because a later one would include the added
 * member.
 */
async function keepKnown(ids: readonly string[], peerUrls: readonly string[], context: StepContext): Promise<void> {
  const path = fileOf(peerUrls, context);
  // Write atomically: with a partial file, undo couldn't identify the added member and would leave it in place.
  if (!(await pathExists(path))) await writeDurably(path, JSON.stringify(ids));
}

async function readKnown(peerUrls: readonly string[], context: StepContext): Promise<string[] | undefined> {
  const path = fileOf(peerUrls, context);
  return (await pathExists(path)) ? decodeJson(knownBefore, await readFile(path, 'utf8'), { what: path }) : undefined;
}

/** One file per member, since an operation may add several. */
function fileOf(peerUrls: readonly string[], { folder }: StepContext): string {
  return join(folder, `before-${Buffer.from(peerUrls.join()).toString('hex').slice(-40)}.json`);
}

function taken(by: string, peerUrls: readonly string[], node: string): Failure {
  return refusalFailure({
    reason: 'peer-url-taken',
    what: `the cluster already has a member with the peer URL ${peerUrls.join(', ')}`,
    node,
    why: `that member is ${by}`,
    next: advise`$ kubectl etcd member list; to replace that member: $ kubectl etcd member rejoin NODE`,
  });
}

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

/** Changes a member's peer URLs in the member list. The member keeps its ID and its data. */
export const memberUpdateStep: StepDriver<'member-update'> = {
  apply: async ({ member }, context) => update(member, context),
  undo: async ({ member, before }, context) => update({ ...member, peerUrls: before }, context),
};

async function update({ id, name, peerUrls }: MemberIdentity, context: StepContext): Promise<void> {
  await changeMembership(
    {
      what: `changing the peer URL of ${name} to ${peerUrls.join(', ')}`,
      send: (client) => client.updateMember(id, peerUrls, membershipChangeTimeoutMs),
      isDone: (members) => findMemberByPeerUrls(members, peerUrls)?.id === id,
    },
    context,
  );
}

const answerWithinMs = 2_000;
const catchUpPollMs = 200;
/** The kubelet's crash back-off can exceed a minute. An etcd that is still down after this long won't start. */
const downForMs = 90_000;
/** etcd may recover from being killed by a probe, but repeated exits indicate a real problem. */
const mostRestarts = 3;
const stalledAfterMs = 600_000;

/** Waits until this node's etcd has caught up with another member. While a new member copies the database, only its files show progress. */
export const waitForMemberCatchUpStep: StepDriverWithoutUndo<'catch-up'> = {
  apply: async (step, context) => {
    const { node, signal, progress } = context;
    const begunMs = performance.now();
    let movedAtMs = begunMs;
    let runningAtMs = begunMs;
    let last = '';
    const restartsBefore = (await context.etcdProcess()).restarts ?? 0;
    for (;;) {
      const goal = await statusOf(context, step.ahead.url);
      const own = await statusOf(context);
      if (own !== undefined && goal !== undefined && own.raftAppliedIndex >= goal.raftAppliedIndex)
        return { revision: own.header.revision, tookMs: Math.round(performance.now() - begunMs) };
      const nowMs = performance.now();
      const takenBytes = own === undefined ? await bytesTaken(step, context) : own.dbSize;
      const state = `${own?.raftAppliedIndex ?? 0} ${takenBytes}`;
      if (state !== last) movedAtMs = nowMs;
      last = state;
      const { state: process, restarts = 0, lastError } = await context.etcdProcess();
      const running = own !== undefined || process === 'running';
      if (running) runningAtMs = nowMs;
      const isDown = nowMs - runningAtMs > downForMs || restarts - restartsBefore > mostRestarts;
      if (isDown || nowMs - movedAtMs > stalledAfterMs)
        throw new Failure({
          reason: 'member-not-in-sync',
          what: `etcd is not catching up with ${step.ahead.name}`,
          node,
          why: isDown ? (lastError ?? `it is ${process}`) : `no progress for ${stalledAfterMs / 60_000} min`,
          next: advise`$ kubectl etcd logs ${node}; then resume the operation`,
        });
      if (own === undefined || goal === undefined)
        progress(
          running ? 'copying the data from the others' : 'waiting for etcd to start',
          takenBytes,
          step.sizeBytes,
        );
      else progress(`catching up: ${own.raftAppliedIndex} of ${goal.raftAppliedIndex} entries`);
      await sleep(catchUpPollMs, undefined, { signal });
    }
  },
};

/** The status of the local member, or of the member at `url`. Undefined if the member doesn't respond. */
async function statusOf(context: StepContext, url?: string) {
  try {
    const own = await context.etcd();
    using client = url === undefined ? new MemberClient(own) : createPeerMemberClient(url, own);
    return await client.status(answerWithinMs);
  } catch (thrown) {
    if (!(thrown instanceof GrpcError)) throw thrown;
    return undefined;
  }
}

/**
 * How much of the database this member has received. A snapshot is written to a temporary file, which is then renamed
 * to become the database.
 */
async function bytesTaken({ places, sizeBytes }: StepOfKind<'catch-up'>, { root }: StepContext): Promise<number> {
  const folder = await root.here(`${places.dataDir}/member/snap`);
  const sizes = await Promise.all(
    (await listDirectory(folder)).map(
      async (name) => (await lstat(join(folder, name)).catch(() => undefined))?.size ?? 0,
    ),
  );
  return Math.min(Math.max(0, ...sizes), sizeBytes);
}
