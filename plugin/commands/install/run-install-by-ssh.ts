import { wrongUsage, advise, exitCode, wrongUsageFailure, type ExitCode, type Failure } from '../../../core/failure.ts';
import { agentReport } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { userCommand } from '../../../core/shell.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { UnconnectedInput } from '../../connect/context.ts';
import { SshLoginPool } from '../../connect/ssh/agent-behind.ts';
import { deployAgents } from '../../deliver/bring-agents.ts';
import { confirmDowngrade } from '../../deliver/downgrade.ts';
import { parseLifetime } from '../../deliver/enroll/life-flag.ts';
import { toAgentDeployTargets, assertNoExistingAgents } from '../../deliver/machines/connect.ts';
import { findMachines } from '../../deliver/machines/find-machines.ts';
import { suggestedSshFlag } from '../../deliver/machines/ways-in.ts';
import {
  isLocalDestination,
  createLocalShell,
  findLocalFallbackDestination,
} from '../../deliver/machines/without-agents.ts';
import { Progress } from '../../report/progress.ts';
import type { InstallFlags } from './flags.ts';
import { validateClusterName } from './objects.ts';
import { printInstallResult } from './outcome.ts';
import { checkBackupFlags } from './set-up-backups.ts';

type Parts = UnconnectedInput<InstallFlags>;

/**
 * Installs the agents over SSH, for a cluster whose API server is down: copies the program, gives all nodes one CA, and writes the access file.
 * Failed hosts are reported, and the others continue.
 */
export async function runInstallBySsh(
  options: Parts & { readonly destinations: readonly string[] },
): Promise<ExitCode> {
  checkFlags(options.flags, 'cannot be combined with --ssh');
  using logins = new SshLoginPool(options.context);
  const logIn = async (destination: string) =>
    isLocalDestination(destination) ? createLocalShell() : await logins.to(destination);
  return await installOn({ ...options, logIn });
}

/**
 * Installs the agent on this control-plane node, and on the cluster's other nodes if we can log in to them.
 * @param failure why the installation through the API server failed. It is thrown if this machine can't stand in.
 */
export async function runInstallFromNode(failure: Failure, parts: Parts): Promise<ExitCode> {
  const { flags, context } = parts;
  const here = await findLocalFallbackDestination(failure, { ...parts, command: 'install' });
  if (here === undefined || flags.image !== undefined) throw failure;
  if (failure.reason === 'no-kubeconfig' && flags.backupTo !== undefined)
    throw wrongUsage(
      '--backup-to needs a kubeconfig, and none was found',
      'repeat the command with --kubeconfig FILE (kubeadm writes /etc/kubernetes/admin.conf)\nif the API server is down, install without --backup-to for now',
    );
  checkFlags(flags, 'needs the API server');
  context.terminal.note(`${failure.what}; installing from this node`);
  const found = await findMachines([here], context);
  await assertNoExistingAgents(found, context.signal);
  await Promise.all(found.nodes.map(async ({ temporary }) => await temporary?.leaveProgram()));
  const exit = await installOn({ ...parts, ...toAgentDeployTargets(found.nodes) });
  if (found.unknown.length === 0) return exit;
  for (const { name, why } of found.unknown) context.terminal.note(`warning: ${name}: no agent: ${why}`);
  context.terminal.note(
    `To install it there too, run this from a machine with SSH access to that node:\n${suggestedSshFlag(found, 'kubectl', 'etcd', 'install')}`,
  );
  return exitCode.degraded;
}

/** @param why the reason for refusing a flag that needs the DaemonSet. */
function checkFlags(flags: InstallFlags, why: string): void {
  if (flags.autoEnroll !== undefined) {
    const flag = flags.autoEnroll ? '--auto-enroll' : '--no-auto-enroll';
    throw wrongUsageFailure({
      reason: 'wrong-usage',
      what: `${flag} ${why}`,
      why: "it is a setting of the agents' DaemonSet",
      next: advise`install without that flag; then, through the API server:\n$ kubectl etcd install ${flag}`,
    });
  }
  if (flags.backupTo !== undefined)
    throw wrongUsage(
      `--backup-to ${why}`,
      advise`install without --backup-to; then, through the API server: $ kubectl etcd install --backup-to URL`,
    );
  checkBackupFlags(flags);
  if (flags.name !== undefined) validateClusterName(flags.name);
}

async function installOn(options: Parts & ReturnType<typeof toAgentDeployTargets>): Promise<ExitCode> {
  const { destinations, flags, context } = options;
  const { terminal, signal } = context;
  const lifeSeconds = parseLifetime(flags.life);
  using progress = new Progress(terminal, `logging in to ${destinations.join(', ')}`);
  const brought = await deployAgents({
    ...options,
    lifeSeconds,
    progress,
    confirmDowngrade: (installed) => confirmDowngrade(installed, flags, context),
  });
  const { connection, access, closed, refused, apiServer } = brought;
  // Use a longer timeout than `status` does, because each request starts a process over SSH.
  const reports = await askEachAgent(connection, { target: agentApiPath.agent, schema: agentReport }, signal);
  progress.end();

  const complete = printInstallResult(terminal, {
    clusterName: connection.cluster.name,
    agents: { connection, reports },
    access,
    closed,
  });
  for (const {
    destination,
    failure: { what, why, advice: next },
  } of refused)
    terminal.note(
      advise`warning: ${destination}: no agent: ${[what, why].filter(Boolean).join(': ')}${next === undefined ? '' : advise`\n  next  ${next}`}`,
    );
  terminal.note(
    advise`Next: $ ${`kubectl etcd doctor${apiServer?.isOfKubeconfig === true ? '' : userCommand` --access ${access.file.path}`}`}`,
  );
  return complete && refused.length === 0 ? exitCode.done : exitCode.degraded;
}
