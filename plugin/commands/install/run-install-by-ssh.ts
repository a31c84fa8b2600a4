import { agentApi } from '../../../core/api/routes/agent.ts';
import {
  wrongUsage,
  advise,
  exitCode,
  wrongUsageFailure,
  type ExitCode,
  type Failure,
  formatFailureSummary,
} from '../../../core/base/errors/failure.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { UnconnectedInput } from '../../connect/context.ts';
import { SshLoginPool } from '../../connect/ssh/agent-over-ssh.ts';
import { deployAgents } from '../../deliver/deploy-agents.ts';
import { confirmDowngrade } from '../../deliver/downgrade.ts';
import { parseLifeFlag } from '../../deliver/enroll/life-flag.ts';
import { toAgentDeployTargets, assertNoExistingAgents } from '../../deliver/machines/connect.ts';
import { findMachines } from '../../deliver/machines/find-machines.ts';
import { suggestedSshFlag } from '../../deliver/machines/connection-advice.ts';
import {
  isLocalDestination,
  createLocalShell,
  findLocalFallbackDestination,
} from '../../deliver/machines/without-agents.ts';
import { Progress } from '../../report/progress.ts';
import { confirmNewNodes } from './confirm-new-nodes.ts';
import type { InstallFlags } from './flags.ts';
import { validateClusterName } from '../../deliver/pods/objects.ts';
import { printInstallResult } from './outcome.ts';
import { checkBackupFlags } from '../../backups/set-up-backups.ts';

type InstallInput = UnconnectedInput<InstallFlags>;

/**
 * Installs the agents over SSH, for a cluster whose API server is down: copies the program, gives all nodes one CA, and writes the access file.
 * Failed hosts are reported, and the others continue.
 */
export async function runInstallBySsh(
  options: InstallInput & { readonly destinations: readonly string[] },
): Promise<ExitCode> {
  checkFlags(options.flags, 'cannot be combined with --ssh');
  using loginPool = new SshLoginPool(options.context);
  const logIn = async (destination: string) =>
    isLocalDestination(destination) ? createLocalShell() : await loginPool.logIn(destination);
  return await installOnMachines({ ...options, logIn });
}

/**
 * Installs the agent on this control-plane node, and on the cluster's other nodes if we can log in to them.
 * @param failure why the installation through the API server failed. It is rethrown if we can't install from this
 * machine either.
 */
export async function runInstallFromNode(failure: Failure, input: InstallInput): Promise<ExitCode> {
  const { flags, context } = input;
  const localDestination = await findLocalFallbackDestination(failure, { ...input, command: 'install' });
  if (localDestination === undefined || flags.image !== undefined) throw failure;
  if (failure.reason === 'no-kubeconfig' && flags.backupTo !== undefined) {
    throw wrongUsage(
      '--backup-to needs a kubeconfig, and none was found',
      'repeat the command with --kubeconfig FILE (kubeadm writes /etc/kubernetes/admin.conf)\nif the API server is down, install without --backup-to for now',
    );
  }
  checkFlags(flags, 'needs the API server');
  context.terminal.note(`${failure.what}; installing from this node`);
  const machines = await findMachines([localDestination], context);
  await assertNoExistingAgents(machines, context.signal);
  await Promise.all(machines.nodes.map(async ({ temporary }) => await temporary?.leaveProgram()));
  const installExitCode = await installOnMachines({ ...input, ...toAgentDeployTargets(machines.nodes) });
  if (machines.unknownNodes.length === 0) return installExitCode;
  for (const { name, why } of machines.unknownNodes) context.terminal.doubt(`${name}: no agent: ${why}`);
  context.terminal.note(
    `To install it there too, run this from a machine with SSH access to that node:\n${suggestedSshFlag(machines, 'kubectl', 'etcd', 'install')}`,
  );
  return installExitCode;
}

/**
 * Validates the flags for an install without the API server.
 * @param refusalReason follows the flag's name in the error message, if a flag needs the DaemonSet.
 */
function checkFlags(flags: InstallFlags, refusalReason: string): void {
  if (flags.autoEnroll !== undefined) {
    const flag = flags.autoEnroll ? '--auto-enroll' : '--no-auto-enroll';
    throw wrongUsageFailure({
      reason: 'wrong-usage',
      what: `${flag} ${refusalReason}`,
      why: "it is a setting of the agents' DaemonSet",
      next: advise`install without that flag; then, through the API server:\n$ kubectl etcd install ${flag}`,
    });
  }
  if (flags.backupTo !== undefined) {
    throw wrongUsage(
      `--backup-to ${refusalReason}`,
      advise`install without --backup-to; then, through the API server: $ kubectl etcd install --backup-to URL`,
    );
  }
  checkBackupFlags(flags);
  if (flags.name !== undefined) validateClusterName(flags.name);
}

async function installOnMachines(options: InstallInput & ReturnType<typeof toAgentDeployTargets>): Promise<ExitCode> {
  const { destinations, flags, context } = options;
  const { terminal, signal } = context;
  const lifeSeconds = parseLifeFlag(flags.life);
  using progress = new Progress(terminal, `logging in to ${destinations.join(', ')}`);
  const deployment = await deployAgents({
    ...options,
    lifeSeconds,
    progress,
    confirmNew: (clusterName) => confirmNewNodes({ ...flags, ssh: destinations }, context, clusterName),
    confirmDowngrade: (installedBuilds) => confirmDowngrade(installedBuilds, flags, context),
  });
  const { connection, access, closedPortNodes, failedMachines, apiServer } = deployment;
  // Use a longer timeout than `status` does, because each request starts a process over SSH.
  const reports = await askEachAgent(connection, agentApi.report.request(), signal);
  progress.end();

  const isComplete = await printInstallResult(
    { terminal, signal },
    { clusterName: connection.cluster.name, agents: { connection, reports }, access, closedPortNodes },
  );
  for (const {
    destination,
    failure: { what, why, advice: next },
  } of failedMachines) {
    terminal.doubt(
      advise`${destination}: no agent: ${formatFailureSummary({ what, why })}${next === undefined ? '' : advise`\n  next  ${next}`}`,
    );
  }
  terminal.note(
    advise`Next: $ ${`kubectl etcd doctor${apiServer?.isFromKubeconfig === true ? '' : userCommand` --access ${access.file.path}`}`}`,
  );
  return isComplete ? exitCode.done : exitCode.degraded;
}
