import { schedulesReply } from '../../../core/backup/messages.ts';
import { backupPath } from '../../../core/backup/paths.ts';
import { catchFailure, Failure } from '../../../core/failure.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/** Says what the cluster loses with its agents. Undefined if it has none. */
export async function describeUninstall(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (nodesWithAgent(connection).length === 0) return undefined;
  const { name } = connection.cluster;
  const known = await catchFailure(
    askAnyAgent(connection, { target: backupPath.schedules, schema: schedulesReply }, signal),
  );
  signal.throwIfAborted();
  const forgotten = 'The agents forget their stores, schedules and access files. Existing backups are kept.';
  if (known instanceof Failure) return `warning: any scheduled backups of ${name} will stop. ${forgotten}`;
  const running = known.schedules.filter(({ paused }) => paused !== true);
  if (running.length === 0) return `${name} has no scheduled backups that would stop. ${forgotten}`;
  const listed = running.map((schedule) => `schedule ${schedule.name} to ${schedule.store}`).join(', ');
  return `warning: the backups of ${name} will stop, and nobody will be notified: ${listed}. ${forgotten}`;
}

/** Asks only at a terminal, so that scripts need no flags. @throws {Failure} `not-confirmed`, exit code 5. */
export async function confirmUninstall(
  loss: string,
  options: {
    readonly cluster: string;
    readonly flags: ConfirmationFlags;
    readonly context: Pick<CommandContext, 'terminal' | 'signal'>;
  },
): Promise<void> {
  const { cluster, flags, context } = options;
  const { terminal, signal } = context;
  terminal.note(loss);
  if (terminal.canAsk || flags.yes === true) await confirmDestructiveAction(flags, { terminal, cluster, signal });
}
