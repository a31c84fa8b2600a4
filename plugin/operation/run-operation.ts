import { inLines } from '../../core/base/errors/advice.ts';
import { catchFailure, exitCode, type ExitCode, Failure } from '../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { rememberFencesOf } from '../cluster/fence-memory.ts';
import type { CommandContext } from '../connect/context.ts';
import { askForClusterName, formatStakes } from '../report/ask.ts';
import { renderFailure } from '../report/failure.ts';
import type { OutputFormat } from '../report/output.ts';
import type { ReviewedPlan } from '../safety/review.ts';
import { executeOperation, type ExecuteOperationOptions } from './coordination/execute-operation.ts';
import { OperationFailure, printReport, reportUnfinished, rolledBackFailure } from './report.ts';
import { fetchOwnOperation, type MergedOperation } from './resume/merged-operation.ts';
import { describeRollback, reportRollback, rollBack } from './resume/roll-back.ts';
import { openOperationOnAgents } from './session.ts';

export interface RunOperationOptions extends ExecuteOperationOptions {
  readonly format: OutputFormat;
  /** Nodes on which the operation must still be opened. Default: all. */
  readonly nodesToOpen?: readonly string[];
  /** Nodes on which to close the operation when it is done. Default: all. */
  readonly nodesToClose?: readonly string[];
  /** Whether to roll back without asking after this failure of a step. */
  readonly rollsBackAfter?: (failure: Failure) => boolean;
  /** Without nodes, no agent checks the plan's assumptions, so this runs before each pause. */
  readonly reinspect?: (() => Promise<unknown>) | undefined;
}

/**
 * Opens the operation on all nodes, runs it, closes it, and reports how it ended.
 * @throws {Failure} with the report, unless the operation is done and closed on all nodes.
 */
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
    const records = await (
      await import('./without-nodes.ts')
    ).runPlanWithoutNodes(options, connection.endpoints, context);
    const elapsedMs = Math.round(performance.now() - startMs);
    printReport({ plan, journals: new Map([['', records]]), isRecorded: false, terminal, format, elapsedMs });
    return exitCode.done;
  }
  const openOperation = () => openOperationOnAgents(connection, plan, { nodes: nodesToOpen, by: plan.by, signal });
  const result = await executeOperation(options, { goal: 'done', nodes: nodesToClose, open: openOperation });
  const elapsedMs = Math.round(performance.now() - startMs);
  const report = (operation: MergedOperation) => reportUnfinished({ operation, goal: 'done', result }, options);
  const operation = await fetchOwnOperation(connection, plan);
  if ('rolledBackAfter' in result && result.rolledBackAfter !== undefined) {
    const cause = failureFromRecord(result.rolledBackAfter, undefined);
    // If the rollback has failed too, its report doesn't name the first failure.
    if (result.end === 'stopped') terminal.note(`${plan.id} failed, and its rollback did not finish: ${cause.message}`);
    const rollback = await reportRollback(
      { operation, goal: 'rolled-back', result },
      { ...options, states: operation.state.steps, skippedNodes: [...operation.unreached.keys()] },
    );
    throw rollback.failure ?? rolledBackFailure(rollback, cause, signal);
  }
  if (result.end === 'finished') printReport({ plan, journals: operation.journals, terminal, format, elapsedMs });
  if (result.end === 'finished') await rememberFencesOf(plan, connection);
  const { failure, canRollBackNow } = await report(operation);
  if (failure === undefined) return exitCode.done;
  if (!canRollBackNow || context.onFailure === 'stay') throw failure;

  // After a Ctrl-C, the rollback needs a signal of its own. A second Ctrl-C still ends the process.
  const rollbackContext = { ...context, signal: signal.aborted ? new AbortController().signal : signal };
  const mayOffer = context.onFailure === 'ask' || (context.onFailure === 'ask-if-interrupted' && signal.aborted);
  if (context.onFailure === 'roll-back' || options.rollsBackAfter?.(failure.cause) === true) {
    const { lines, stakes } = describeRollback(operation);
    terminal.note(inLines([failure.message, lines, formatStakes(stakes)]), { isPlan: true });
  } else if (!mayOffer || !(await offerRollback(operation, failure, rollbackContext))) throw failure;
  const rollback = await catchFailure(
    rollBack(operation, { connection: options.connection, context: rollbackContext, dead: [], force: false }),
  );
  if (rollback instanceof OperationFailure) throw rollback;
  if (!(rollback instanceof Failure)) throw rollback.failure ?? rolledBackFailure(rollback, failure.cause, signal);
  terminal.note(`${plan.id} was not rolled back: ${rollback.message}`);
  throw (await report(await fetchOwnOperation(connection, plan))).failure ?? failure;
}

/** @returns whether the user has confirmed the rollback. False without a terminal. */
async function offerRollback(operation: MergedOperation, failure: Failure, context: CommandContext): Promise<boolean> {
  const { terminal } = context;
  if (!terminal.canAsk) return false;
  // Show the whole report first, because a second Ctrl-C at the prompt ends the process without another word.
  terminal.note(renderFailure(failure, { verbose: false, paint: terminal.notePaint }));
  const { lines, stakes } = describeRollback(operation);
  terminal.note(`\n${lines}`, { isPlan: true });
  const purpose = 'to roll back now, or press Enter to decide later';
  return (await catchFailure(askForClusterName(purpose, stakes, context))) === stakes.cluster;
}
