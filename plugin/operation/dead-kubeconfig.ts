/** Tells the user if kubectl still talks to a node or an address that an operation has just given up. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { endpointOf, hostOf, isLoopback } from '../../core/base/network/url.ts';
import { type AddressMappings, applyAddressMappings } from '../../core/cluster/operation/address-moves.ts';
import type { ClusterNodeInfo } from '../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../connect/context.ts';

interface KubeconfigSource {
  readonly flags: ConnectionFlags;
  readonly context: Pick<CommandContext, 'environment'>;
}

/**
 * @param serverUrls the API servers of the nodes that remain.
 * @returns undefined unless the kubeconfig names one of the dead nodes.
 */
export async function adviceForDeadKubeconfig(
  deadNodes: readonly Pick<ClusterNodeInfo, 'name' | 'addresses'>[],
  serverUrls: readonly string[],
  source: KubeconfigSource,
): Promise<Message | undefined> {
  const cluster = deadNodes.length === 0 ? undefined : await readCurrentCluster(source);
  if (cluster === undefined) return undefined;
  const deadNode = deadNodes.find(({ name, addresses }) => [name, ...addresses].includes(hostOf(cluster.server)));
  if (deadNode === undefined) return undefined;
  const url = serverUrls.find((candidate) => !isLoopback(candidate)) ?? 'https://ADDRESS:6443';
  return advise`Still to do: your kubeconfig points to ${deadNode.name}, which was left out; to use a node that remains: $ ${cluster.commandToUse(url)}`;
}

/**
 * @param formerHosts the names and addresses of the machines that are gone.
 * @returns undefined unless the kubeconfig names the cluster's former address, or one of those machines.
 */
export async function adviceForMovedKubeconfig(
  { from, to, formerHosts }: { readonly from: string; readonly to: string; readonly formerHosts: readonly string[] },
  source: KubeconfigSource,
): Promise<Message | undefined> {
  const cluster = await readCurrentCluster(source);
  if (cluster === undefined) return undefined;
  const current = endpointOf(cluster.server);
  if (current === to || (current !== from && !formerHosts.includes(hostOf(cluster.server)))) return undefined;
  return advise`your kubeconfig still has the old address ${current}; to change it: $ ${cluster.commandToUse(`https://${to}`)}`;
}

/** @returns undefined unless the kubeconfig names one of the old addresses. */
export async function adviceForReaddressedKubeconfig(
  moves: AddressMappings,
  source: KubeconfigSource,
): Promise<Message | undefined> {
  const cluster = await readCurrentCluster(source);
  const url = applyAddressMappings(cluster?.server ?? '', moves);
  if (cluster === undefined || url === cluster.server) return undefined;
  return advise`Still to do: your kubeconfig has the old address ${hostOf(cluster.server)}; to change it: $ ${cluster.commandToUse(url)}`;
}

/** Undefined if there is no kubeconfig, or its server is a tunnel. */
async function readCurrentCluster({ flags, context }: KubeconfigSource) {
  const { loadKubeConfig } = await import('../connect/kubeconfig/connection.ts');
  try {
    const cluster = loadKubeConfig(flags, context).getCurrentCluster();
    if (cluster === null || !URL.canParse(cluster.server) || isLoopback(cluster.server)) return undefined;
    const fileFlag = flags.kubeconfig === undefined ? [] : ['--kubeconfig', flags.kubeconfig];
    const commandToUse = (url: string) =>
      quotedCommand`kubectl ${[...fileFlag, 'config', 'set-cluster', cluster.name]} --server ${url}`;
    return { server: cluster.server, commandToUse };
  } catch (error) {
    if (error instanceof Failure) return undefined;
    throw error;
  }
}
