import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { type ActionDraft, defineRepair, type RunContext, type RepairSources } from '../propose.ts';
import { printRollbackReport } from '../report.ts';
import { type RepairFlags, runRepairOfOperation } from '../run-repair.ts';
import { isAlreadyRolledBack } from './already-ended.ts';
import { isPastPreparation, type OperationCommandInput, readOperation } from './find-operation.ts';
import { checkRollback, describeRollback, earlierRollback, rollBack } from './roll-back.ts';

interface RollbackRequest {
  readonly id: string;
  /** Nodes that are off. They can be rolled back later. */
  readonly dead?: readonly string[] | undefined;
  readonly force?: boolean | undefined;
}

/** Restores the state before an operation, unless an API server may have served the new data. */
export const proposeRollback = defineRepair(draftRollback);

export function runRollback(
  input: OperationCommandInput<RepairFlags & Omit<RollbackRequest, 'id'>>,
): Promise<ExitCode> {
  return runRepairOfOperation(proposeRollback, { ...input.flags, id: input.id }, input);
}

async function draftRollback(
  { id, dead = [], force = false }: RollbackRequest,
  sources: RepairSources,
): Promise<ActionDraft> {
  const { signal } = sources;
  const { operation, connection } = await readOperation(id, sources);
  const document = operation.plan;
  if (isAlreadyRolledBack(operation)) {
    const rollback = earlierRollback(operation, dead);
    const run = ({ context, format }: RunContext) => {
      printRollbackReport(rollback, format, context.terminal);
      return Promise.resolve(exitCode.done);
    };
    return { is: 'action', lines: `${rollback.summary}\n`, document, run };
  }
  await checkRollback(operation, { connection, dead, force }, signal);
  const { lines, stakes } = describeRollback(operation);
  // Undoing only the preparation loses nothing, so that needs no confirmation if the user chose this rollback.
  const asks = isPastPreparation(operation) || sources.consent.isAutomatic === true;
  const run = async ({ context, format }: RunContext) => {
    const { terminal } = context;
    if (!asks) terminal.note(lines, { isPlan: true });
    const rollback = await rollBack(operation, { connection, context, dead, force });
    printRollbackReport(rollback, format, terminal);
    if (rollback.failure !== undefined) throw rollback.failure;
    return exitCode.done;
  };
  const isFullUndo = isPastPreparation(operation) && operation.unreached.size === 0;
  const undonePlan = isFullUndo ? operation.plan : undefined;
  const change = { done: 'Rolled back', connection, undonePlan, unreachableNodes: operation.unreached };
  return { is: 'action', lines, document, stakes: asks ? stakes : undefined, run, change };
}
