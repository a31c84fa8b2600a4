import { exitCode, wrongUsage, type ExitCode } from '../../../core/failure.ts';
import { shell } from '../../../core/shell.ts';
import type { FoundAccess } from '../../connect/agent/access-directory.ts';
import { reachDirectly } from '../../connect/agent/reach-directly.ts';
import type { CommandContext } from '../../connect/context.ts';
import { Logins } from '../../connect/ssh/logins.ts';
import { reportsFrom } from '../../inspect/ask-agent.ts';
import { Progress } from '../../report/progress.ts';
import { lifeFlag } from '../access/life-flag.ts';
import { bringAgents } from './bring-agents.ts';
import { checkedClusterName } from './objects.ts';
import { showOutcome } from './outcome.ts';
import type { InstallFlags } from './run-install.ts';
import { checkBackupFlags } from './set-up-backups.ts';
import { isAgent } from './wait-for-agents.ts';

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
  const { reach, access, refused, apiServer, first } = brought;
  const reports = await reportsFrom(reach, reach.nodes, signal);
  const closed = await closedFromHere(access.file, signal);
  progress.end();

  const complete = showOutcome(terminal, { clusterName: reach.cluster.name, agents: { reach, reports }, access });
  for (const {
    destination,
    failure: { what, why, next },
  } of refused)
    terminal.note(
      `warning: ${destination}: no agent: ${[what, why].filter(Boolean).join(': ')}${next === undefined ? '' : `\n  next  ${next}`}`,
    );
  if (closed.length > 0)
    terminal.note(
      `warning: the agents on ${closed.join(', ')} cannot be reached from here: is their port open? They work on the nodes themselves: ${shell`ssh ${first} kubectl-etcd doctor`}`,
    );
  terminal.note(
    `Next: kubectl etcd doctor${apiServer?.isOfKubeconfig === true ? '' : shell` --access ${access.file.path}`}`,
  );
  return complete && refused.length === 0 ? exitCode.done : exitCode.degraded;
}

/** Nodes whose agents aren't directly reachable from this machine, which later commands require. */
async function closedFromHere({ path, access }: FoundAccess, signal: AbortSignal): Promise<string[]> {
  const reach = await reachDirectly({ path, access, signal }).catch(() => undefined);
  if (reach === undefined) return access.nodes.map(({ name }) => name);
  const reports = await reportsFrom(reach, reach.nodes, signal);
  return [...reports].filter(([, report]) => !isAgent(report)).map(([node]) => node);
}
