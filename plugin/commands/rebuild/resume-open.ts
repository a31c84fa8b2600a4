import type { Reach } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import { hasBegun } from '../../operation/find-operation.ts';
import { gatherOperation } from '../../operation/gather.ts';
import type { ConsentFlags } from '../../report/ask.ts';
import { runResume } from '../operation/run-resume.ts';
import { runRollback } from '../operation/run-rollback.ts';
import type { Machine } from './machine.ts';

/** Goes on with a rebuild that was interrupted while the data was restored. @returns false where there is none, or it had only been prepared. */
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
  // What was prepared is for a snapshot that may have been another one.
  await runRollback(asked);
  return false;
}
