/**
 * The reasons not to resume or roll back an operation. The commands throw them, and the report offers only the commands
 * that none of them applies to.
 */
import { hasQuorumNow } from '../../../core/cluster/view/view.ts';
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { advise, type Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { operationKinds, type OperationKind } from '../../../core/cluster/operation/kinds.ts';
import { allSteps, hadNoData, isUpload, type Plan } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { formatAge } from '../../report/units.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { isPastPreparation } from './find-operation.ts';
import type { MergedOperation } from './merged-operation.ts';
import { mayHaveServedNewData } from './without-dead.ts';

/**
 * How long a plan that has stopped nothing can be resumed. A resume doesn't run the guards again, and takes no new safety
 * snapshot. This leaves time to boot a coordinator that lost power just as stopping began.
 */
const preparedPlanValidMs = 2 * 3_600_000;

/** The time since a step last began or ended, or since the plan was made. */
function idleMsOf({ plan, journals }: MergedOperation): number {
  const stepTimes = [...journals.values()].flat().flatMap((record) => ('step' in record ? record.at : []));
  return Date.now() - Math.max(...[plan.createdAt, ...stepTimes].map((time) => Date.parse(time)));
}

interface ResumeConditions {
  /** The nodes in `--dead`, which the advice repeats. */
  readonly deadNodes?: readonly string[];
  /** Set if nothing was written since the safety snapshot, so that the plan can't be outdated. */
  readonly isUnchanged?: boolean;
}

/** The reason why the journals rule out a resume, whichever nodes answer. Undefined if they allow it. */
export function resumeRefusal(
  operation: MergedOperation,
  { deadNodes = [], isUnchanged = false }: ResumeConditions = {},
): Failure | undefined {
  const { plan, state, unreached } = operation;
  if (state.undoing) {
    return refusalFailure({
      reason: 'being-rolled-back',
      what: `operation ${plan.id} is being rolled back`,
      next: advise`continue the rollback: $ kubectl etcd operation rollback ${plan.id}`,
    });
  }
  const nodesClosedAs = (wanted: string) =>
    [...state.closed].flatMap(([node, outcome]) => (outcome === wanted ? [node] : []));
  if (nodesClosedAs('abandoned').length > 0) return abandonedRefusal(plan, nodesClosedAs('abandoned'));
  if (isPastPreparation(operation)) return undefined;
  // Only the command that made the plan has the file to upload.
  const lacksUpload = allSteps(plan).some(
    (step) => isUpload(step) && !unreached.has(step.node) && state.steps.get(step.id) !== 'done',
  );
  const isOutdated = !isUnchanged && idleMsOf(operation) > preparedPlanValidMs;
  const isWithdrawn = nodesClosedAs('withdrawn').length > 0;
  return isOutdated || lacksUpload || isWithdrawn ? nothingToResumeRefusal(plan, deadNodes) : undefined;
}

/**
 * How long a confirmation stays valid. The user agreed to lose any writes made until etcd stops, but expected etcd to
 * stop within seconds.
 */
const consentValidMs = 10 * 60_000;

/**
 * @returns a warning if a resume needs a new confirmation: the operation has stopped nothing, so that the cluster went
 * on as usual, or it is a restore, and etcd may have accepted writes for longer than `consentValidMs`.
 */
export function lostConsentWarning(operation: MergedOperation, deadNodes: readonly string[] = []): Message | undefined {
  const { plan, state } = operation;
  const replanAdvice = advise`To see a new plan first, discard it: $ ${`kubectl etcd operation rollback ${plan.id}${deadFlag(deadNodes)}`}; then run the same command again.`;
  if (!isPastPreparation(operation)) {
    const { replacesData }: OperationKind = operationKinds[plan.kind];
    const risk = replacesData ? 'anything written since then will be lost' : 'the cluster may have changed since then';
    const age = formatAge(Date.now() - Date.parse(plan.createdAt));
    return inLines([`${plan.id} was planned ${age} ago, and has not stopped anything yet: ${risk}.`, replanAdvice]);
  }
  const stopSteps = allSteps(plan).filter(
    ({ node, does }) => !deadNodes.includes(node) && does.kind === 'stop' && does.workloads.some(isEtcd),
  );
  if (plan.kind !== 'restore' || stopSteps.every(({ id }) => state.steps.get(id) === 'done')) return undefined;
  const idleMs = idleMsOf(operation);
  if (idleMs < consentValidMs) return undefined;
  return inLines([
    `${plan.id} stopped ${formatAge(idleMs)} ago, before all of etcd was stopped: anything written since then will be lost.`,
    replanAdvice,
  ]);
}

/** The refusal to resume an outdated plan that has stopped nothing yet. Planning again loses nothing. */
export function nothingToResumeRefusal({ id, title }: Plan, deadNodes: readonly string[]): Failure {
  return refusalFailure({
    reason: 'nothing-to-resume',
    what: `operation ${id} had not stopped anything yet, so there is nothing to resume`,
    why: `${title} was planned earlier, and the cluster may have changed since`,
    next: advise`discard it: $ ${`kubectl etcd operation rollback ${id}${deadFlag(deadNodes)}`}; then run the command again for a new plan`,
  });
}

/** The refusal for an operation that was abandoned on some nodes: resuming it on the rest would split the cluster. */
function abandonedRefusal({ id }: Plan, nodes: readonly string[]): Failure {
  return refusalFailure({
    reason: 'operation-closed',
    what: `operation ${id} was abandoned on ${nodes.join(', ')}, but is open on other nodes`,
    next: advise`undo it on those nodes: $ kubectl etcd operation rollback ${id}; or abandon it there too: $ kubectl etcd operation abandon ${id}`,
  });
}

interface RollbackConditions {
  /** The nodes in `--dead`, which the advice repeats. */
  readonly deadNodes?: readonly string[];
  readonly force?: boolean;
}

/**
 * The reason why the journals rule out a rollback. Undefined if they allow it. Silent nodes may have begun any step that
 * they could have reached, so the answer is the same whether they come back or are declared dead.
 */
export function rollbackRefusal(
  operation: MergedOperation,
  { deadNodes = [], force = false }: RollbackConditions = {},
): Failure | undefined {
  const { plan, state, unreached } = operation;
  if (memberHasLeft(operation)) return memberGoneRefusal(plan);
  if (!force && mayHaveServedNewData(plan, [...unreached.keys()], state)) return alreadyServedRefusal(plan, deadNodes);
  if (state.touched && hadNoData(plan)) return noPreviousDataRefusal(plan);
  return undefined;
}

/**
 * Whether the operation has already removed the member. The member's old data is then useless, because etcd exits
 * immediately when started with that data. A reinstalled machine has no old data to go back to, so its join can be undone.
 */
function memberHasLeft({ plan, state }: MergedOperation): boolean {
  const isSingleMemberOperation = ['rejoin', 'replace', 'member-remove'].includes(plan.kind);
  return (
    isSingleMemberOperation &&
    allSteps(plan).every(({ does }) => does.kind !== 'kubeadm-join') &&
    allSteps(plan).some(({ id, does }) => does.kind === 'member-remove' && state.steps.get(id) === 'done')
  );
}

function memberGoneRefusal({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'already-served',
    what: `cannot roll back ${id}: the old member has left the cluster and cannot return`,
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${id}`,
      advise`or leave it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd member rejoin NODE`,
    ]),
  });
}

function alreadyServedRefusal({ id, kind }: Plan, deadNodes: readonly string[]): Failure {
  const { whyNoRollback, forcedRollbackLoss } = getOperationKindMessages({ kind });
  return refusalFailure({
    reason: 'already-served',
    what: `${id}: ${whyNoRollback}`,
    why: forcedRollbackLoss,
    next: inLines([
      finishAdvice({ id, kind }, deadNodes),
      advise`roll it back anyway: $ ${`kubectl etcd operation rollback ${id} --force${deadFlag(deadNodes)}`}`,
    ]),
  });
}

/** The hint for finishing the operation. Only a restore can resume without one of its nodes. */
function finishAdvice({ id, kind }: Pick<Plan, 'id' | 'kind'>, deadNodes: readonly string[]): Message {
  if (deadNodes.length === 0 || kind === 'restore') {
    return advise`resume it: $ ${`kubectl etcd operation resume ${id}${deadFlag(deadNodes)}`}`;
  }
  return advise`close it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd status`;
}

function deadFlag(deadNodes: readonly string[]): string {
  return deadNodes.length === 0 ? '' : ` --dead ${deadNodes.join(',')}`;
}

function noPreviousDataRefusal({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'nothing-before',
    what: `nothing to roll back to: no node had data when ${id} started`,
    why: 'etcd would start a new, empty cluster, and running workloads would be treated as deleted',
    next: advise`resume it: $ kubectl etcd operation resume ${id}`,
  });
}

/** How long we wait for a leader election before concluding that there is no quorum. */
const electionTimeoutMs = 5_000;
const pollIntervalMs = 250;

/**
 * Refuses a rollback if the cluster had no quorum when the operation began, but has a quorum now. `doctor` tries every
 * remedy with `--dry-run`, so it never offers such a rollback. A rollback that has already begun is never refused.
 * @returns undefined if the rollback costs no quorum.
 * @throws any error from `inspect`.
 */
export async function quorumLossRefusal(
  { plan, state }: Pick<MergedOperation, 'plan' | 'state'>,
  inspect: () => Promise<Cluster>,
  signal: AbortSignal,
): Promise<Failure | undefined> {
  if (plan.beganWithoutQuorum !== true || !state.touched || state.undoing) return undefined;
  const pollOptions = { timeoutMs: electionTimeoutMs, intervalMs: pollIntervalMs, signal };
  const hasQuorum = await pollUntil(pollOptions, async (hasTimedOut) => {
    // Check the deadline before inspecting, so that we inspect once more even if a slow inspection runs past the
    // deadline.
    const isLastAttempt = hasTimedOut();
    const { view, nodeStates } = await inspect();
    if (hasQuorumNow(view, nodeStates)) return true;
    const mayBeElecting =
      view.quorum === undefined ? nodeStates.some(({ status }) => status) : view.quorum.state === 'leaderless';
    return mayBeElecting && !isLastAttempt ? keepPolling : false;
  });
  if (!hasQuorum) return undefined;
  return refusalFailure({
    reason: 'would-lose-quorum',
    what: `rolling back ${plan.id} would take the cluster down again`,
    why: 'etcd had no quorum before the operation, and has one now',
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${plan.id}`,
      advise`roll it back anyway: $ kubectl etcd operation rollback ${plan.id} --force`,
    ]),
  });
}
