import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import {
  assertOperationOpen,
  findOperation,
  describeOperationState,
  type OperationCommandInput,
} from '../../operation/resume/find-operation.ts';
import { closeOperationOnAgents, startRollback } from '../../operation/session.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/** `operation abandon`: closes an operation without undoing anything. */
export async function runAbandon(options: OperationCommandInput<ConfirmationFlags>): Promise<ExitCode> {
  const { id, context, flags } = options;
  const { terminal, signal } = context;
  const { found, connection } = await findOperation(options);
  const { plan } = found;
  assertOperationOpen(found);
  terminal.note(
    `${id} is ${describeOperationState(found)}. Nothing is undone: what was stopped stays stopped, and old data stays where it was moved.`,
  );
  await confirmDestructiveAction(flags, { terminal, cluster: plan.cluster.name, signal });
  const known = plan.nodes.filter((node) => found.journals.has(node));
  // Stop running steps first. They would block closing, and a partly closed operation can be neither resumed nor rolled
  // back.
  const open = known.filter((node) => !found.state.closed.has(node));
  await startRollback(connection, plan, { nodes: open, by: defaultAccessFileOwner(), force: true, signal });
  const failures = await closeOperationOnAgents(connection, plan, known, 'abandoned', defaultAccessFileOwner());
  for (const failure of failures.values()) throw failure;
  for (const node of found.unreached.keys())
    terminal.note(`warning: ${node} was not reached, and still has ${id} open`);
  terminal.print(`Abandoned ${id}.\n`);
  return exitCode.done;
}
