/** `install` on a cluster whose agents Helm or another tool has deployed: writes an access file, and applies no object. */
import { declaredFailure } from '../../../core/cluster/access/declaration.ts';
import type { ApiServerRecord } from '../../../core/cluster/access/register.ts';
import { refusalFailure, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { fetchAgentReports } from '../../cluster/ask-agent.ts';
import type { CommandContext } from '../../connect/context.ts';
import { fetchEnrolledName } from '../../connect/enrolled-name.ts';
import type { KubernetesClusterClient } from '../../connect/kubeconfig/cluster.ts';
import { probeClosedAgentPorts } from '../../deliver/closed-ports.ts';
import { enrollNodesAndSaveAccessFile } from '../../deliver/enroll/enroll-and-save.ts';
import { assertAnyAgentUpgraded } from '../../deliver/not-upgraded.ts';
import { awaitSelfEnrollment } from '../../deliver/pods/roll-out.ts';
import { assertPodsCanMountHost } from '../../deliver/wait-for-agents.ts';
import type { Progress } from '../../report/progress.ts';
import { confirmNewNodes } from './confirm-new-nodes.ts';
import type { InstallFlags } from './flags.ts';
import { printInstallResult } from './outcome.ts';

/** @throws {Failure} `declared` for a flag that would change the DaemonSet or the backups. */
export async function joinDeclaredAgents(options: {
  readonly flags: InstallFlags;
  readonly context: CommandContext;
  readonly cluster: KubernetesClusterClient;
  readonly apiServer: ApiServerRecord;
  readonly lifeSeconds: number | undefined;
  readonly progress: Progress;
}): Promise<ExitCode> {
  const { flags, context, cluster, apiServer, lifeSeconds, progress } = options;
  const { terminal, signal } = context;
  const { name: declaredName } = await cluster.discover();
  assertNoConflictingFlags(flags, declaredName);
  const unmanagedNote = 'Helm or another tool has deployed the agents, so install leaves their objects alone.';
  if (flags.dryRun === true) {
    progress.end();
    terminal.note(`${unmanagedNote} It would only write an access file.`);
    return exitCode.done;
  }
  progress.wait('waiting for the agents to enroll');
  const connection = await awaitSelfEnrollment(cluster, signal);
  assertPodsCanMountHost(connection);
  const reports = await fetchAgentReports(connection, connection.nodes, signal);
  assertAnyAgentUpgraded({ connection, reports });
  const clusterName =
    flags.name ?? (await fetchEnrolledName(connection, declaredName, signal)) ?? connection.cluster.name;
  const confirmEnrollment = confirmNewNodes(flags, context, clusterName);
  const access = await enrollNodesAndSaveAccessFile({
    connection,
    clusterName,
    apiServer,
    lifeSeconds,
    confirmNew: confirmEnrollment,
    signal,
  });
  const closedPortNodes = await probeClosedAgentPorts(access.file.access, signal);
  progress.end();
  const isComplete = await printInstallResult(
    { terminal, signal },
    { clusterName, agents: { connection, reports }, access, closedPortNodes, isDeclared: true },
  );
  terminal.note(unmanagedNote);
  return isComplete ? exitCode.done : exitCode.degraded;
}

function assertNoConflictingFlags(flags: InstallFlags, declaredName: string | undefined): void {
  const chartManagedFlags = [
    ['--name', flags.name === declaredName ? undefined : flags.name, 'clusterName'],
    ['--image', flags.image, 'image'],
    ['--port', flags.port, 'port'],
    ['--metrics', flags.metrics, 'metrics'],
    ['--backup-to', flags.backupTo, 'backups'],
  ] as const;
  for (const [flag, flagValue, chartValueName] of chartManagedFlags) {
    if (flagValue !== undefined) throw declaredFailure(`${flag} would change a declared setting`, chartValueName);
  }
  if (flags.autoEnroll === false) {
    throw refusalFailure({
      reason: 'declared',
      what: 'agents that Helm or another tool has deployed always enroll new nodes',
      next: 'leave out --no-auto-enroll',
    });
  }
}
