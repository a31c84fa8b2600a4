import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { ConfirmationFlags } from '../../report/ask.ts';
import { isPastPreparation } from './find-operation.ts';
import { fetchMergedOperation } from './merged-operation.ts';
import { rollBack } from './roll-back.ts';
import { runResume } from './run-resume.ts';

/**
 * Resumes the open operation when an interrupted command is run again.
 * @returns false if the operation was only prepared, in which case it is discarded.
 */
export async function resumeOpenOperation(
  connection: ClusterConnection,
  {
    id,
    flags,
    context,
  }: {
    readonly id: string;
    readonly flags: ConfirmationFlags & { readonly output?: string; readonly dead?: readonly string[] };
    readonly context: CommandContext;
  },
): Promise<boolean> {
  const operation = await fetchMergedOperation(connection, id, context.signal);
  if (isPastPreparation(operation)) {
    await runResume({ id, flags, context, open: () => Promise.resolve(connection) });
    return true;
  }
  // Discard the prepared operation, which may have been planned with different arguments.
  const { summary, failure } = await rollBack(operation, { connection, context, dead: flags.dead ?? [], force: false });
  if (failure !== undefined) throw failure;
  context.terminal.note(summary);
  return false;
}
