import type { ApiServerRecord } from '../../core/access/register.ts';
import { refusalFailure } from '../../core/failure.ts';
import { quotedCommand } from '../../core/shell.ts';
import { fetchAgentReports } from '../cluster/ask-agent.ts';
import { isAgentReport } from '../cluster/inspect-cluster.ts';
import { accessDirectory, loadAccessFiles } from '../connect/agent/access-directory.ts';
import { connectDirectly } from '../connect/agent/reach-directly.ts';
import { guessSshDestination } from '../connect/ssh/guess-destinations.ts';

/**
 * Refuses to create a second CA if agents of the same cluster already answer elsewhere. @param apiServer its CA identifies the cluster. @throws
 * {Failure} `other-agents`, exit code 5
 */
export async function assertNoOtherInstallation(
  { machines, apiServer }: { readonly machines: readonly string[]; readonly apiServer: ApiServerRecord | undefined },
  signal: AbortSignal,
  directory = accessDirectory(),
): Promise<void> {
  const ca = apiServer?.caFingerprint;
  if (ca === undefined) return;
  const { found } = await loadAccessFiles(directory);
  for (const { path, access } of found) {
    if (!access.cluster.apiServers.some(({ caFingerprint }) => caFingerprint === ca)) continue;
    const connection = await connectDirectly({ path, access, signal }).catch(() => undefined);
    if (connection === undefined) continue;
    const reports = await fetchAgentReports(connection, connection.nodes, signal);
    const other = connection.nodes.find(({ name }) => isAgentReport(reports.get(name)));
    if (other === undefined) continue;
    throw refusalFailure({
      reason: 'other-agents',
      what: `this cluster already has an agent on ${other.name}, and ${machines.join(', ')} must be enrolled through that agent`,
      why: `the access file ${path} lists that agent`,
      next: `add that node to --ssh: ${quotedCommand`kubectl etcd install --ssh ${[guessSshDestination(other.addresses[0] ?? other.name), ...machines].join()}`}`,
    });
  }
}
