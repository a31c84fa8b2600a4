/** Finds the API servers' present address, so that a restore doesn't bring back the one in the snapshot. */
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { endpointOf, hostOf, isLoopback } from '../../../core/base/network/url.ts';
import type { EndpointChange, PublicationReport } from '../../../core/base/protocol/certificates.ts';
import type { NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { fetchPublicationReport } from '../../workers/publication.ts';

/**
 * @param snapshotServer the URL in the snapshot's cluster-info.
 * @returns undefined if the snapshot has the present address, or nothing shows that it doesn't.
 */
export async function findAddressChange(
  snapshotServer: string | undefined,
  { connection, inspection }: { readonly connection: ClusterConnection; readonly inspection: Cluster },
  signal: AbortSignal,
): Promise<EndpointChange | undefined> {
  const withApiServer = inspection.nodeStates.flatMap(({ node, apiServer }) => (apiServer === undefined ? [] : node));
  if (snapshotServer === undefined || withApiServer.length === 0) return undefined;
  const only = (names: readonly string[]) => ({
    ...connection,
    nodes: connection.nodes.filter(({ name }) => names.includes(name)),
  });
  const nodes = reachableNodes(await inspect(only(withApiServer), ['details'], { signal }));
  const readyNodes = nodes.flatMap(({ name, details }) => (details.apiServer?.state === 'ready' ? name : []));
  const report = await catchFailure(fetchPublicationReport(only(readyNodes), signal));
  signal.throwIfAborted();
  return chooseAddressChange(snapshotServer, nodes, report instanceof Failure ? undefined : report, connection.nodes);
}

/**
 * The present address is the one that the running cluster publishes. In an outage, it is the one in admin.conf. Pure.
 * @param report undefined if no API server answers.
 * @param knownNodes includes the nodes that are down, to which admin.conf may point too.
 */
export function chooseAddressChange(
  snapshotServer: string,
  nodes: readonly ReachableNode[],
  report: Pick<PublicationReport, 'server' | 'endpoint' | 'outdated' | 'mayBeIntended'> | undefined,
  knownNodes: readonly NodeAddresses[] = [],
): EndpointChange | undefined {
  // The running cluster may itself have an old address, from an earlier restore.
  const isOutdated = report?.outdated.includes('endpoint') === true && report.mayBeIntended !== true;
  const server = report?.server ?? serverInAdminConf(snapshotServer, nodes, knownNodes);
  const from = endpointOf(snapshotServer);
  const to = (isOutdated ? report.endpoint?.to : undefined) ?? (server && endpointOf(server));
  return to === undefined || to === from ? undefined : { from, to };
}

/** Undefined if the nodes disagree, or if admin.conf may only be bypassing a load balancer at the snapshot's address. */
function serverInAdminConf(
  snapshotServer: string,
  nodes: readonly ReachableNode[],
  knownNodes: readonly NodeAddresses[],
): string | undefined {
  const reportsOf = (role: string) =>
    nodes.flatMap(({ details }) => details.controlPlane ?? []).filter((report) => report.role === role);
  const [server, ...others] = new Set(reportsOf('admin.conf').flatMap(({ kubeconfig }) => kubeconfig?.server ?? []));
  if (server === undefined || others.length > 0 || !URL.canParse(server) || isLoopback(server)) return undefined;
  const isOfNode = [
    ...[...nodes, ...knownNodes].flatMap(({ name, addresses }) => [name].concat(addresses)),
    ...nodes.flatMap(({ details: { apiServer } }) => (apiServer ? hostOf(apiServer.url) : [])),
  ].includes(hostOf(server));
  const mayStillWork = reportsOf('apiserver').some(
    ({ facts }) => facts?.names.includes(hostOf(snapshotServer)) ?? true,
  );
  return isOfNode && mayStillWork ? undefined : server;
}
