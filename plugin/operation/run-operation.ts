import { inLines, Instructions, type Message } from '../../core/errors/advice.ts';
import { isUnreachable } from '../../core/coordination/agents.ts';
import { exitCode, type ExitCode, advise, Failure, formatFailureSummary } from '../../core/errors/failure.ts';
import type { OperationGoal, OperationResult } from '../../core/operation/coordinator-messages.ts';
import { hadNoData, type Plan } from '../../core/operation/plan.ts';
import { failureFromRecord } from '../../core/protocol/failure-record.ts';
import type { FailureRecord } from '../../core/protocol/messages.ts';
import type { Reason } from '../../core/errors/reasons.ts';
import type { OutputFormat } from '../report/output.ts';
import type { ReviewedPlan } from '../safety/review.ts';
import { executeOperation, type ExecuteOperationOptions } from './coordination/execute-operation.ts';
import { getOperationKindMessages } from './kinds.ts';
import { printReport } from './report.ts';
import { fetchOperationRecords, openOperationOnAgents } from './session.ts';

export interface RunOperationOptions extends ExecuteOperationOptions {
  readonly format: OutputFormat;
  /** Nodes on which the operation must still be opened. Default: all. */
  readonly nodesToOpen?: readonly string[];
  /** Nodes on which to close the operation when it is done. Default: all. */
  readonly nodesToClose?: readonly string[];
}

/** Opens the operation on all nodes, runs it, closes it, and prints the report. */
export async function runOperation(options: RunOperationOptions & { readonly plan: ReviewedPlan }): Promise<ExitCode> {
  const { plan, context, format, nodesToOpen = plan.nodes, nodesToClose = plan.nodes } = options;
  const { terminal, signal } = context;
  // The nodes that the plan leaves out may be dead, so we must not wait for them.
  const connection = {
    ...options.connection,
    nodes: options.connection.nodes.filter(({ name }) => plan.nodes.includes(name)),
  };
  const startMs = performance.now();
  if (connection.endpoints !== undefined) {
    const records = await (await import('./without-nodes.ts')).runPlanWithoutNodes(plan, connection.endpoints, context);
    const elapsedMs = Math.round(performance.now() - startMs);
    printReport({ plan, journals: new Map([['', records]]), isRecorded: false, terminal, format, elapsedMs });
    return exitCode.done;
  }
  const openOperation = () =>
    openOperationOnAgents(connection, plan, { nodes: nodesToOpen, by: plan.by, signal, mustUnderstand: true });
  const result = await executeOperation(options, { goal: 'done', nodes: nodesToClose, open: openOperation });
  const elapsedMs = Math.round(performance.now() - startMs);
  if (result.end === 'finished') {
    // Use a signal that never aborts, so that we still print the result after a Ctrl-C that came too late to stop
    // anything.
    const { records } = await fetchOperationRecords(connection, plan.id, new AbortController().signal);
    const journals = new Map([...records].map(([node, { journal }]) => [node, journal]));
    printReport({ plan, journals, terminal, format, elapsedMs });
  }
  const failure = operationResultFailure(plan, 'done', result);
  if (failure !== undefined) throw failure;
  return exitCode.done;
}

/**
 * Rolls back the steps that were begun and closes the operation.
 * @throws {Failure} exit code 6 if the rollback stops half-way.
 */
export async function rollBackAndCloseOperation(
  options: RunOperationOptions,
  goal: 'rolled-back' | 'withdrawn',
): Promise<void> {
  const failure = operationResultFailure(
    options.plan,
    goal,
    await executeOperation(options, { goal, nodes: options.plan.nodes }),
  );
  if (failure !== undefined) throw failure;
}

/** Says what went wrong, and how to continue. @returns undefined if the operation has reached its goal on every node. */
export function operationResultFailure(plan: Plan, goal: OperationGoal, result: OperationResult): Failure | undefined {
  const isRollback = goal !== 'done';
  if (result.end === 'finished') {
    return (
      result.notClosed &&
      notClosedFailure(plan, failureFromRecord(result.notClosed, undefined), isRollback ? 'rollback' : 'resume')
    );
  }
  const failure = failureFromRecord(result.failure, undefined);
  if (result.end === 'stopped') return explainInterruption(plan, failure, { ...result, undoing: isRollback });
  return result.end === 'withdrawn' ? explainWithdrawal(plan, failure, result.left) : failure;
}

/**
 * Builds the failure for a withdrawn operation. Even if the cleanup failed too, we report the original cause, because
 * that is what the user must fix.
 */
function explainWithdrawal({ id }: Plan, cause: Failure, cleanupFailure: FailureRecord | undefined): Failure {
  const { reason, what, node, why } = cause;
  const cleanupNotes =
    cleanupFailure === undefined
      ? ['nothing was stopped; the preparations were removed']
      : [
          `nothing was stopped; not all preparations could be removed: ${failureFromRecord(cleanupFailure, undefined).message}`,
          advise`finish that: $ kubectl etcd operation rollback ${id}`,
        ];
  const next = inLines([...cleanupNotes, cause.advice].filter(Boolean));
  const exit = cause.exit === exitCode.interrupted ? cause.exit : exitCode.refused;
  return new Failure({
    reason,
    what,
    node,
    why,
    next,
    cause,
    exit: cleanupFailure === undefined ? exit : exitCode.resumable,
  });
}

/** Explains that the work succeeded, but the operation is still open on a silent node and blocks new ones there. */
function notClosedFailure({ id }: Plan, failure: Failure, command: 'resume' | 'rollback'): Failure {
  if (!isUnreachable(failure)) return failure;
  return new Failure({
    reason: 'not-closed-everywhere',
    what: `everything is ${command === 'resume' ? 'done' : 'undone'}, but this node has not been told that operation ${id} has ended`,
    node: failure.node,
    why: formatFailureSummary(failure),
    next: advise`once its agent answers, close the operation there: $ kubectl etcd operation ${command} ${id}`,
    exit: exitCode.resumable,
    cause: failure,
  });
}

/**
 * Failures whose advice is to run the command again. That advice is omitted, because the open operation would block the
 * command.
 */
const replanReasons = new Set<Reason>(['cluster-changed', 'link-lost']);

/**
 * Appends the operation's ID to any `operation resume` or `operation rollback` command in a step's advice. Steps omit
 * the ID, but both commands need it.
 */
function withOperationId(advice: Message | undefined, { id }: Plan): Message | undefined {
  if (!(advice instanceof Instructions)) return advice;
  const commandWithoutId = /^kubectl etcd operation (?:resume|rollback)$/;
  return new Instructions(
    advice.parts.map((part) => (commandWithoutId.test(part.text) ? { ...part, text: `${part.text} ${id}` } : part)),
  );
}

/** Builds the failure that tells the user how to resume or roll back. */
function explainInterruption(
  plan: Plan,
  failure: Failure,
  {
    phase,
    served: hasServedNewData,
    undoing: isRollingBack,
  }: { readonly phase: string; readonly served: boolean; readonly undoing: boolean },
): Failure {
  // Prefix the advice with "once the cause is fixed". Otherwise a failed resume or rollback would simply tell the user
  // to run the same command again.
  const wouldFailAgain = failure.exit !== exitCode.interrupted && failure.reason !== 'link-lost';
  const condition = wouldFailAgain ? 'once the cause is fixed, ' : '';
  const stepAdvice = replanReasons.has(failure.reason) ? undefined : withOperationId(failure.advice, plan);
  const resumeAdvice = advise`${condition}resume it: $ kubectl etcd operation resume ${plan.id}`;
  const rollbackAdvice = advise`${isRollingBack ? condition : ''}undo it: $ kubectl etcd operation rollback ${plan.id}`;
  const { whyNoRollback, rollbackAlternative } = getOperationKindMessages(plan);
  // Only a restore can continue without a node.
  const deadNodeHint =
    failure.node !== undefined && plan.kind === 'restore' && isUnreachable(failure)
      ? advise`if the node is gone for good and powered off: $ kubectl etcd operation ${isRollingBack ? 'rollback' : 'resume'} ${plan.id} --dead ${failure.node}`
      : undefined;
  const alternative = hasServedNewData ? advise`${whyNoRollback}: ${rollbackAlternative}` : rollbackAdvice;
  return new Failure({
    reason: failure.exit === exitCode.interrupted ? 'interrupted' : 'stopped-half-way',
    what: `stopped ${isRollingBack ? 'while undoing' : 'in'} the phase "${phase}": ${failure.what}`,
    node: failure.node,
    why: failure.why,
    // A stopped operation can't be planned again; it must be resumed or rolled back.
    next: inLines(
      [
        stepAdvice ?? (wouldFailAgain ? advise`find the cause: $ kubectl etcd doctor` : undefined),
        ...(isRollingBack
          ? [rollbackAdvice, deadNodeHint]
          : [resumeAdvice, deadNodeHint, hadNoData(plan) ? undefined : alternative]),
      ].filter(Boolean),
    ),
    exit: exitCode.resumable,
    cause: failure,
  });
}
