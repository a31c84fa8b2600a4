import { exitCode, type ExitCode } from '../../core/failure.ts';
import type { OutputFormat } from '../report/output.ts';
import type { ReviewedPlan } from '../safety/review.ts';
import { executeOperation, type ExecuteOperationOptions } from './coordination/drive.ts';
import { operationResultFailure } from './coordination/explain.ts';
import { printReport } from './report.ts';
import { fetchOperationRecords, openOperationOnAgents } from './session.ts';

export interface RunOperationOptions extends ExecuteOperationOptions {
  readonly format: OutputFormat;
  /** Nodes on which the operation must still be opened. Default: all. */
  readonly takenUpOn?: readonly string[];
  /** Nodes on which to close the operation when it is done. Default: all. */
  readonly closedOn?: readonly string[];
}

/** Opens the operation on all nodes, runs it, closes it, and prints the report. */
export async function runOperation(parts: RunOperationOptions & { readonly plan: ReviewedPlan }): Promise<ExitCode> {
  const { plan, context, format, takenUpOn = plan.nodes, closedOn = plan.nodes } = parts;
  const { terminal, signal } = context;
  // The nodes that the plan leaves out may be dead, so we must not wait for them.
  const connection = {
    ...parts.connection,
    nodes: parts.connection.nodes.filter(({ name }) => plan.nodes.includes(name)),
  };
  const begunMs = performance.now();
  const open = () =>
    openOperationOnAgents(connection, plan, { nodes: takenUpOn, by: plan.by, signal, mustUnderstand: true });
  const ending = await executeOperation(parts, { goal: 'done', nodes: closedOn, open });
  const ranMs = Math.round(performance.now() - begunMs);
  if (ending.end === 'finished') {
    // A Ctrl-C that came too late to stop anything must not hide the result.
    const { kept } = await fetchOperationRecords(connection, plan.id, new AbortController().signal);
    const journals = new Map([...kept].map(([node, { journal }]) => [node, journal]));
    printReport({ plan, journals, terminal, format, ranMs });
  }
  const failure = operationResultFailure(plan, 'done', ending);
  if (failure !== undefined) throw failure;
  return exitCode.done;
}

/**
 * Rolls back the steps that were begun and closes the operation.
 * @throws {Failure} exit code 6 if the rollback stops half-way.
 */
export async function rollBackAndCloseOperation(
  parts: RunOperationOptions,
  goal: 'rolled-back' | 'withdrawn',
): Promise<void> {
  const failure = operationResultFailure(
    parts.plan,
    goal,
    await executeOperation(parts, { goal, nodes: parts.plan.nodes }),
  );
  if (failure !== undefined) throw failure;
}
