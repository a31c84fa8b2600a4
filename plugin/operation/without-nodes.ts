/**
 * Runs a plan from this process, for members without a node. There is nowhere to keep a journal, so it supports only
 * steps that need no undo, and that are safe to repeat by running the command again.
 */
import { raceAbort } from '../../core/base/async/abort.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { askMember } from '../../core/cluster/etcd/inspect-member.ts';
import type { MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import { waitForMembers, withMemberName } from '../../core/cluster/etcd/member-wait.ts';
import { findServingProblem } from '../../core/cluster/etcd/other-member.ts';
import { memberNotRespondingFailure } from '../../core/cluster/etcd/silent-member.ts';
import { advise, Failure, messageOf, nothingTouched, refusalFailure } from '../../core/base/errors/failure.ts';
import { defragmentMember, type DefragContext } from '../../core/api/member/defragment.ts';
import { clearAlarms, compactAllHistory } from '../../core/api/member/free-space.ts';
import type { DefragResult, JournalRecord } from '../../core/cluster/operation/journal.ts';
import { allSteps, type NodeStep, type Plan } from '../../core/cluster/operation/plan.ts';
import { isAuthErrorText } from '../../core/base/protocol/auth-required.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import type { GivenEndpoint } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { needsNodeFailure } from '../connect/endpoints/selection.ts';
import { Progress } from '../report/progress.ts';

const settleTimeoutMs = scaledDelayMs(90_000);

interface StepContext {
  /** The members of the plan, by node. */
  readonly members: ReadonlyMap<string, MemberEndpoint>;
  /** The members that must serve before each pause. */
  readonly voters: readonly { readonly node: string; readonly member: MemberEndpoint }[];
  /** Checks the other members. @throws {Failure} if the quorum can't spare a member. */
  readonly reinspect: (() => Promise<unknown>) | undefined;
  readonly progress: (text: string) => void;
  readonly signal: AbortSignal;
}

/** @throws {Failure} `endpoint-is-balanced`, exit code 5, if we can't choose the member that a call reaches. */
export function assertCanAddressMembers(plan: Plan, endpoints: readonly GivenEndpoint[]): void {
  const balanced = endpoints.find(
    ({ node, member }) =>
      member?.given?.isBalancedPerCall === true && allSteps(plan).some((step) => step.node === node),
  );
  if (balanced === undefined) return;
  throw refusalFailure({
    reason: 'endpoint-is-balanced',
    what: `${balanced.url} sends each call to another member, so we cannot choose which one pauses`,
    next: advise`${nothingTouched}; give the members' own client URLs in --endpoints`,
  });
}

/** @returns the records that the nodes' journals would have. @throws {Failure} of the first step that fails. */
export async function runPlanWithoutNodes(
  { plan, reinspect }: { readonly plan: Plan; readonly reinspect?: StepContext['reinspect'] },
  endpoints: readonly GivenEndpoint[],
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<JournalRecord[]> {
  using progress = new Progress(terminal, plan.title);
  const members = new Map(
    endpoints.flatMap(({ node = '', member }) => (member && plan.nodes.includes(node) ? [[node, member]] : [])),
  );
  const voters = await findVoters(members);
  const context = { members, voters, reinspect, signal, progress: (text: string) => progress.wait(text) };
  const records: JournalRecord[] = [];
  for (const step of allSteps(plan)) {
    signal.throwIfAborted();
    const start = new Date();
    records.push({ event: 'begun', step: step.id, at: start.toISOString() });
    const result = await raceAbort(runStep(step, context), signal).catch((error: unknown) => {
      throw memberNotRespondingFailure(error, step.node);
    });
    records.push({ event: 'done', step: step.id, at: new Date().toISOString(), tookMs: Date.now() - +start, result });
  }
  return records;
}

/** Leaves out only the members that say they are learners. One that no longer answers must come back first. */
async function findVoters(members: StepContext['members']): Promise<StepContext['voters']> {
  const voters = await Promise.all(
    [...members].map(async ([node, member]) => {
      const status = await askMember(member, 'status').catch(() => undefined);
      return status?.learner === true ? [] : { node, member };
    }),
  );
  return voters.flat();
}

async function runStep({ node, does }: NodeStep, context: StepContext): Promise<unknown> {
  const member = context.members.get(node);
  if (member === undefined) throw needsNodeFailure(`a step on ${node}`);
  if (does.kind === 'compact') {
    await compactAllHistory(member, context.progress);
    return undefined;
  }
  if (does.kind === 'disarm') return await clearAlarms(member, does);
  if (does.kind === 'settle') {
    await waitUntilVotersServe(context);
    return undefined;
  }
  if (does.kind !== 'defragment') throw needsNodeFailure(`the step ${does.kind}`);
  const verifyAgain = async () => {
    await waitUntilVotersServe(context);
    await context.reinspect?.();
  };
  const sizes = await defragmentWithoutNode(member, { ...context, node, verifyAgain });
  // Nothing else checks the last member, and success must mean that the cluster is healthy.
  await waitUntilVotersServe(context, `${node} was defragmented, but the members are not all ready`);
  const quotaBytes = does.endpoints[0]?.quotaBytes;
  return { members: [{ name: node, ...sizes, ...omitUndefined({ quotaBytes }) }] } satisfies DefragResult;
}

export function defragmentWithoutNode(
  member: MemberEndpoint,
  context: Omit<DefragContext, 'describeFailure'>,
): ReturnType<typeof defragmentMember> {
  const describeFailure = (cause: unknown) => Promise.resolve(defragmentationFailure(cause, context.node));
  return defragmentMember({ name: context.node, member, isOwn: false }, { ...context, describeFailure });
}

/** Waits until every voter that has answered serves reads. @throws {Failure} `members-not-healthy`. */
async function waitUntilVotersServe(
  { voters, progress, signal }: StepContext,
  what = 'the members are not all ready',
): Promise<void> {
  const why = await waitForMembers({ subject: 'the members', timeoutMs: settleTimeoutMs, progress, signal }, () =>
    Promise.all(
      voters.map(async ({ node, member }) =>
        withMemberName(node, await findServingProblem(() => member, { id: member.given?.memberId })),
      ),
    ),
  );
  if (why === undefined) return;
  throw new Failure({
    reason: 'members-not-healthy',
    what,
    why,
    next: advise`run the command again once they are healthy: $ kubectl etcd status`,
  });
}

function defragmentationFailure(cause: unknown, node: string): Failure {
  if (isAuthErrorText(messageOf(cause))) {
    const [what, next] = [`etcd refuses to defragment ${node}`, 'give --user with a user who has the role root'];
    return new Failure({ reason: 'defragment-failed', what, why: messageOf(cause), next, cause });
  }
  return new Failure({
    reason: 'defragment-failed',
    what: `etcd did not confirm the defragmentation of ${node}`,
    why: messageOf(cause),
    next: advise`etcd may still be defragmenting; check the member before you try again: $ kubectl etcd status`,
    cause,
  });
}
