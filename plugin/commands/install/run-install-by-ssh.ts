import { exitCode, wrongUsage, type ExitCode } from '../../../core/failure.ts';
import { agentReport } from '../../../core/protocol/messages.ts';
import { path } from '../../../core/protocol/paths.ts';
import { shell } from '../../../core/shell.ts';
import { askEach } from '../../connect/agent/ask-agents.ts';
import type { CommandContext } from '../../connect/context.ts';
import { Logins } from '../../connect/ssh/logins.ts';
import { Progress } from '../../report/progress.ts';
import { lifeFlag } from '../access/life-flag.ts';
import { bringAgents } from './bring-agents.ts';
import { checkedClusterName } from './objects.ts';
import { showOutcome } from './outcome.ts';
import type { InstallFlags } from './run-install.ts';
import { checkBackupFlags } from './set-up-backups.ts';

/**
 * Installs the agents over SSH, for a cluster whose API server is down: copies the program, gives all nodes one CA, and writes the access file.
 * Failed hosts are reported, and the others continue.
 */
export async function runInstallBySsh(options: {
  readonly destinations: readonly string[];
  readonly flags: InstallFlags;
  readonly context: CommandContext;
}): Promise<ExitCode> {
  const { destinations, flags, context } = options;
  const { terminal, signal } = context;
  if (flags.backupTo !== undefined)
    throw wrongUsage({
      reason: 'wrong-usage',
      what: '--backup-to cannot be combined with --ssh',
      next: 'install without --backup-to; once the API server is back: kubectl etcd install --backup-to URL',
    });
  checkBackupFlags(flags);
  const lifeSeconds = lifeFlag(flags.life);
  if (flags.name !== undefined) checkedClusterName(flags.name);
  using progress = new Progress(terminal, `logging in to ${destinations.join(', ')}`);
  using logins = new Logins(context);
  const brought = await bringAgents({ destinations, logIn: logins.to, flags, lifeSeconds, progress, context });
  const { reach, access, closed, refused, apiServer } = brought;
  // Use a longer timeout than `status` does, because each request starts a process over SSH.
  const reports = await askEach(reach, { target: path.agent, schema: agentReport }, signal);
  progress.end();

  const complete = showOutcome(terminal, {
    clusterName: reach.cluster.name,
    agents: { reach, reports },
    access,
    closed,
  });
  for (const {
    destination,
    failure: { what, why, next },
  } of refused)
    terminal.note(
      `warning: ${destination}: no agent: ${[what, why].filter(Boolean).join(': ')}${next === undefined ? '' : `\n  next  ${next}`}`,
    );
  terminal.note(
    `Next: kubectl etcd doctor${apiServer?.isOfKubeconfig === true ? '' : shell` --access ${access.file.path}`}`,
  );
  return complete && refused.length === 0 ? exitCode.done : exitCode.degraded;
}
