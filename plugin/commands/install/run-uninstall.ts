import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { advise, exitCode, type ExitCode, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { withSshFallback } from '../../connect/connect.ts';
import type { ConnectionFlags, CommandContext, UnconnectedInput } from '../../connect/context.ts';
import { withEnrolledName } from '../../connect/enrolled-name.ts';
import { withExternalEtcdNodes } from '../../connect/etcd-machines.ts';
import { KubernetesClusterClient } from '../../connect/kubeconfig/cluster.ts';
import { apiServerOf, loadKubeConfig } from '../../connect/kubeconfig/connection.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { connectThroughApi } from '../../connect/through-api-server.ts';
import {
  assertNotDeployedByAnotherTool,
  deleteObjects,
  describeUninstall,
  manualRemovalCommands,
  removeInstalledAgents,
} from '../../deliver/pods/uninstall.ts';
import { withSshConnections } from '../../deliver/ssh-machines.ts';
import { validateConfirmationFlags, confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';
import { resolveKeyIndexOptions } from '../../snapshot-source/read-flags.ts';
import type { UninstallFlags } from './flags.ts';
import { askWhatStays, describeLeftovers, findLocalFiles } from '../../deliver/pods/leftovers.ts';
import { parseTimeoutFlag } from './timeout-flag.ts';

/** Removes the agents from their nodes, then all objects that install has created. Exit code 3 if a node could not be cleaned. */
export async function runUninstall(options: UnconnectedInput<ConnectionFlags & UninstallFlags>): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const timeoutMs = parseTimeoutFlag(flags.timeout);
  validateConfirmationFlags(flags);
  const cluster = new KubernetesClusterClient(loadKubeConfig(flags, context), signal);
  using connectProgress = new Progress(terminal, 'connecting to the agents');
  const connection = connectThroughApi(cluster, await cluster.discover());
  await assertNotDeployedByAnotherTool(cluster, connection, signal);
  const extendedConnection = await withExternalEtcdNodes(
    await withEnrolledName({ ...connection, apiServer: apiServerOf(cluster.config) }, { ofPods: undefined }, signal),
    signal,
  );
  const fullConnection = await withSshConnections(
    await withSshFallback(extendedConnection, context),
    flags.ssh,
    context,
  );
  const warning = await describeUninstall(fullConnection, signal);
  const keptByAgents = await askWhatStays(fullConnection, signal);
  connectProgress.end();
  if (warning !== undefined) await confirmUninstall(warning, { cluster: fullConnection.cluster.name, flags, context });

  const deadlineMs = performance.now() + timeoutMs;
  using progress = new Progress(terminal, 'deleting the agents');

  const { keptFiles, failures } = await removeInstalledAgents(fullConnection, signal);
  const externalMachines = fullConnection.nodes.filter(({ name }) => failures.get(name)?.reason === 'socket-only');
  const { hasDeleted, keptNamespace } = await deleteObjects(cluster, { deadlineMs, progress, signal });
  progress.end();
  const wasNothingInstalled = !hasDeleted && (flags.ssh ?? []).length === 0;
  const failedNodesNote = failures.size === 0 ? '' : `, except on ${[...failures.keys()].join(', ')}`;
  terminal.print(
    wasNothingInstalled
      ? 'nothing is installed\n'
      : `the agents are gone${failedNodesNote}; etcd and its snapshots were not touched\n`,
  );
  // We found no agents, but something may remain on the nodes. Agents keep running if their objects were deleted with
  // kubectl or lost in a restore, and a deployment from Git deliberately leaves its keys behind.
  if (wasNothingInstalled || warning === undefined) {
    terminal.note(
      advise`to remove agents or keys that are still on the nodes: $ kubectl etcd install; then: $ kubectl etcd uninstall`,
    );
  }
  const localFiles = warning === undefined ? [] : await findLocalFiles(fullConnection);
  const cacheFolder = warning === undefined ? undefined : findCacheFolder(context.environment);
  const leftovers = describeLeftovers({ ...keptByAgents, keptFiles, keptNamespace, localFiles, cacheFolder });
  if (leftovers !== undefined) terminal.note(leftovers);
  if (externalMachines.length > 0) {
    terminal.note(
      advise`the etcd machines need a login: $ kubectl etcd uninstall --ssh ${guessSshDestinations(externalMachines)}`,
    );
  }
  for (const [node, { what, why }] of [...failures].filter(([, { reason }]) => reason !== 'socket-only')) {
    terminal.note(
      advise`${node}: the agent may still be on the node: ${formatFailureSummary({ what, why })}\n  there, as root: ${manualRemovalCommands}`,
    );
  }
  return failures.size === 0 ? exitCode.done : exitCode.degraded;
}

/** The folder with the plugin's compiled code and key indexes, if it exists. */
function findCacheFolder(environment: NodeJS.ProcessEnv): string | undefined {
  const { indexDirectory } = resolveKeyIndexOptions({ index: true }, { environment });
  const folder = indexDirectory && dirname(indexDirectory);
  return folder !== undefined && existsSync(folder) ? folder : undefined;
}

/**
 * Prints the warning, and asks for confirmation.
 * @throws {Failure} `not-confirmed`, exit code 5.
 */
export async function confirmUninstall(
  warning: string,
  options: {
    readonly cluster: string;
    readonly flags: ConfirmationFlags;
    readonly context: Pick<CommandContext, 'terminal' | 'signal'>;
  },
): Promise<void> {
  const { cluster, flags, context } = options;
  const { terminal, signal } = context;
  terminal.note(warning);
  await confirmDestructiveAction(flags, { terminal, cluster, signal });
}
