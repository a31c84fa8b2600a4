import type { Reach } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import { hasBegun } from '../../operation/find-operation.ts';
import { gatherOperation } from '../../operation/gather.ts';
import type { ConsentFlags } from '../../report/ask.ts';
import { runResume } from '../operation/run-resume.ts';
import { runRollback } from '../operation/run-rollback.ts';
import type { Machine } from './machine.ts';

/**
 * Resumes a rebuild that was interrupted during the restore.
 * @returns false if there is none, or it was only prepared.
 */
export async function resumeOpen(
  reach: Reach,
  {
    machines,
    flags,
    context,
  }: {
    readonly machines: readonly Machine[];
    readonly flags: ConsentFlags & { readonly output?: string };
    readonly context: CommandContext;
  },
): Promise<boolean> {
  const [id] = machines.flatMap(({ operation }) => operation ?? []);
  if (id === undefined) return false;
  const asked = { id, flags, context, open: () => Promise.resolve(reach) };
  if (hasBegun(await gatherOperation(reach, id, context.signal))) {
    await runResume(asked);
    return true;
  }
  // Discard the preparation: it may have been for another snapshot.
  await runRollback(asked);
  return false;
}
