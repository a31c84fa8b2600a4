/**
 * Handles `resume` and `rollback` for an operation that is already done or rolled back. A command that loses its
 * connection exits with code 6 while a node finishes the work, so the next command may find nothing left to do. That
 * command must still report the operation's outcome.
 */
import {
  advise,
  exitCode,
  refusalFailure,
  formatFailureSummary,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import type { OperationOutcome } from '../../../core/cluster/operation/journal.ts';
import type { OutputFormat } from '../../report/output.ts';
import type { Terminal } from '../../report/terminal.ts';
import { formatTime } from '../../report/units.ts';
import { printReport } from '../report.ts';
import type { MergedOperation } from './merged-operation.ts';

/**
 * Whether the operation is closed as done. Unreachable nodes don't matter, because a node closes an operation as done
 * only after all nodes have finished their steps.
 */
export function isAlreadyDone(operation: MergedOperation): boolean {
  return isClosedAs(operation, ['done']);
}

/** Whether the operation is rolled back on every node that answers. */
export function isAlreadyRolledBack(operation: MergedOperation): boolean {
  return isClosedAs(operation, ['rolled-back', 'withdrawn']);
}

function isClosedAs({ open, state }: MergedOperation, outcomes: readonly OperationOutcome[]): boolean {
  return !open && state.closed.size > 0 && [...state.closed.values()].every((outcome) => outcomes.includes(outcome));
}

/** Prints the report that the operation's own command would have printed. */
export function reportAlreadyDone(operation: MergedOperation, format: OutputFormat, terminal: Terminal): ExitCode {
  const { plan, journals, unreached: unreachableNodes } = operation;
  terminal.note(`${plan.id} already finished at ${formatCloseTime(operation)}; this command has changed nothing.`);
  printReport({ plan, journals, terminal, format, elapsedMs: 0 });
  for (const node of unreachableNodes.keys()) {
    terminal.note(`${node} cannot be reached; it has nothing left to do, but may still have ${plan.id} open`);
  }
  return exitCode.done;
}

/**
 * The message for an operation that was already rolled back.
 * @throws {Failure} `node-not-reached` for an unreachable node that is not in `deadNodes`, because the rollback may have
 * skipped that node.
 */
export function describeEarlierRollback(operation: MergedOperation, deadNodes: readonly string[]): string {
  const { plan, state, unreached: unreachableNodes } = operation;
  const rollbackCommand = advise`$ kubectl etcd operation rollback ${plan.id}`;
  const [unreachableEntry] = [...unreachableNodes].filter(([node]) => !deadNodes.includes(node));
  if (unreachableEntry !== undefined) {
    throw refusalFailure({
      reason: 'node-not-reached',
      what: `${plan.id} is rolled back on ${[...state.closed.keys()].join(', ')}, but may still be open on this node`,
      node: unreachableEntry[0],
      why: formatFailureSummary(unreachableEntry[1]),
      next: advise`once its agent answers: ${rollbackCommand}`,
    });
  }
  return `Rolled back ${plan.id} already, at ${formatCloseTime(operation)}; this command has changed nothing.`;
}

function formatCloseTime({ journals }: MergedOperation): string {
  const closeRecords = [...journals.values()].flat().filter(({ event }) => event === 'closed');
  return formatTime(new Date(Math.max(...closeRecords.map(({ at }) => Date.parse(at)))));
}
