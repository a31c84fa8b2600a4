import { inLines } from '../../../core/advice.ts';
import { isUnreachable } from '../../../core/coordination/agents.ts';
import type { OperationResult, OperationGoal } from '../../../core/coordination/messages.ts';
import { advise, exitCode, Failure, formatFailureSummary } from '../../../core/failure.ts';
import { hadNoData, type Plan } from '../../../core/operation/plan.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import type { FailureRecord } from '../../../core/protocol/messages.ts';
import type { Reason } from '../../../core/reasons.ts';
import { getOperationKindMessages } from '../kinds.ts';

/** Says what went wrong, and how to continue. @returns undefined if the operation has reached its goal on every node. */
export function operationResultFailure(plan: Plan, goal: OperationGoal, ending: OperationResult): Failure | undefined {
  const undoing = goal !== 'done';
  if (ending.end === 'finished')
    return (
      ending.notClosed &&
      notClosed(plan, failureFromRecord(ending.notClosed, undefined), undoing ? 'rollback' : 'resume')
    );
  const failure = failureFromRecord(ending.failure, undefined);
  if (ending.end === 'stopped') return explainInterruption(plan, failure, { ...ending, undoing });
  return ending.end === 'withdrawn' ? explainWithdrawal(plan, failure, ending.left) : failure;
}

/** Reports the original failure, which is what needs fixing, even if the cleanup failed too. */
function explainWithdrawal({ id }: Plan, cause: Failure, left: FailureRecord | undefined): Failure {
  const { reason, what, node, why } = cause;
  const cleanup =
    left === undefined
      ? ['nothing was stopped; the preparations were removed']
      : [
          `nothing was stopped; not all preparations could be removed: ${failureFromRecord(left, undefined).message}`,
          advise`finish that: $ kubectl etcd operation rollback ${id}`,
        ];
  const next = inLines([...cleanup, cause.advice].filter(Boolean));
  const exit = cause.exit === exitCode.interrupted ? cause.exit : exitCode.refused;
  return new Failure({ reason, what, node, why, next, cause, exit: left === undefined ? exit : exitCode.resumable });
}

/** Explains that the work succeeded, but the operation is still open on a silent node and blocks new ones there. */
function notClosed({ id }: Plan, failure: Failure, by: 'resume' | 'rollback'): Failure {
  if (!isUnreachable(failure)) return failure;
  return new Failure({
    reason: 'not-closed-everywhere',
    what: `everything is ${by === 'resume' ? 'done' : 'undone'}, but this node has not been told that operation ${id} has ended`,
    node: failure.node,
    why: formatFailureSummary(failure),
    next: advise`once its agent answers, close the operation there: $ kubectl etcd operation ${by} ${id}`,
    exit: exitCode.resumable,
    cause: failure,
  });
}

/**
 * Failures whose advice is to run the command again. That advice is omitted, because the open operation would block the
 * command.
 */
const plannedAnew = new Set<Reason>(['cluster-changed', 'link-lost']);

/** Builds the failure that tells the user how to resume or roll back. */
function explainInterruption(
  plan: Plan,
  failure: Failure,
  { phase, served, undoing }: { readonly phase: string; readonly served: boolean; readonly undoing: boolean },
): Failure {
  const resume = advise`resume it: $ kubectl etcd operation resume ${plan.id}`;
  const rollback = advise`undo it: $ kubectl etcd operation rollback ${plan.id}`;
  const { noWayBack, instead } = getOperationKindMessages(plan);
  // Only a restore can continue without a node.
  const without =
    failure.node !== undefined && plan.kind === 'restore' && isUnreachable(failure)
      ? advise`if the node is gone for good and powered off: $ kubectl etcd operation ${undoing ? 'rollback' : 'resume'} ${plan.id} --dead ${failure.node}`
      : undefined;
  const forward = served ? advise`${noWayBack}: ${instead}` : rollback;
  return new Failure({
    reason: failure.exit === exitCode.interrupted ? 'interrupted' : 'stopped-half-way',
    what: `stopped ${undoing ? 'while undoing' : 'in'} the phase "${phase}": ${failure.what}`,
    node: failure.node,
    why: failure.why,
    // A stopped operation can't be planned again; it must be resumed or rolled back.
    next: inLines(
      [
        plannedAnew.has(failure.reason) ? undefined : failure.advice,
        ...(undoing ? [rollback, without] : [resume, without, hadNoData(plan) ? undefined : forward]),
      ].filter(Boolean),
    ),
    exit: exitCode.resumable,
    cause: failure,
  });
}
