import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import {
  assertOperationOpen,
  findOperation,
  describeOperationState,
  type OperationCommandInput,
} from './find-operation.ts';
import { closeOperationOnAgents, startRollback } from '../session.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/** `operation abandon`: closes an operation without undoing anything. */
export async function runAbandon(options: OperationCommandInput<ConfirmationFlags>): Promise<ExitCode> {
  const { id, context, flags } = options;
  const { terminal, signal } = context;
  const { operation, connection } = await findOperation(options);
  const { plan } = operation;
  assertOperationOpen(operation);
  terminal.note(
    `${id} is ${describeOperationState(operation)}. Nothing is undone: what was stopped stays stopped, and old data stays where it was moved.`,
  );
  await confirmDestructiveAction(flags, { terminal, cluster: plan.cluster.name, signal });
  const nodesWithJournal = plan.nodes.filter((node) => operation.journals.has(node));
  // First stop any steps that are still running. They would keep their nodes from closing the operation, and a partly
  // closed operation can be neither resumed nor rolled back.
  const openNodes = nodesWithJournal.filter((node) => !operation.state.closed.has(node));
  await startRollback(connection, plan, { nodes: openNodes, by: defaultAccessFileOwner(), force: true, signal });
  const failures = await closeOperationOnAgents(
    connection,
    plan,
    nodesWithJournal,
    'abandoned',
    defaultAccessFileOwner(),
  );
  for (const failure of failures.values()) throw failure;
  for (const node of operation.unreached.keys()) {
    terminal.doubt(`${node} was not reached, and still has ${id} open`);
  }
  terminal.print(`Abandoned ${id}.\n`);
  return exitCode.done;
}
