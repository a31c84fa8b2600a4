import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { runPreflightAndWarn, buildPreflightRequests } from '../../operation/needs.ts';
import { runOperation } from '../../operation/run-operation.ts';
import type { OutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { sendSnapshot } from '../../transfer/send-snapshot.ts';
import { planDataRestore } from './plan-data.ts';
import type { RebuildInputs } from './rebuild.ts';

/** Restores the snapshot to all machines in one operation, which ends by starting the control plane. */
export async function restoreData(
  connection: ClusterConnection,
  { backup, machines, old, endpoint, keys, rehearsal }: RebuildInputs,
  { context, format }: { readonly context: CommandContext; readonly format: OutputFormat },
): Promise<void> {
  const { terminal, signal } = context;
  const { snapshot, cluster: recorded, local, files } = backup;
  using waiting = new Progress(terminal, 'checking the new machines');
  const facts = {
    id: newOperationId('restore'),
    by: defaultAccessFileOwner(),
    snapshot,
    machines,
    old,
    recorded,
    endpoint,
    newKeys: keys?.generated,
    isRehearsal: rehearsal !== undefined,
  };
  const { plan, warnings } = await planDataRestore(connection, { ...facts, files, signal });
  waiting.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  await runPreflightAndWarn(connection, buildPreflightRequests(plan), context);
  await runOperation({
    connection,
    plan,
    context,
    format,
    before: async ({ node, does }, onBytes) => {
      if (does.kind !== 'receive' || does.from !== undefined) return;
      await sendSnapshot({ connection, plan, node, snapshot, path: local.file, file: does.file, onBytes, signal });
    },
  });
}
