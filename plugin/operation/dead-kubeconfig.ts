/** Tells the user if kubectl still talks to a node that an operation has just left out. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { hostOf, isLoopback } from '../../core/base/network/url.ts';
import type { ClusterNodeInfo } from '../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../connect/context.ts';

/**
 * @param serverUrls the API servers of the nodes that remain.
 * @returns undefined unless the kubeconfig names one of the dead nodes.
 */
export async function adviceForDeadKubeconfig(
  deadNodes: readonly Pick<ClusterNodeInfo, 'name' | 'addresses'>[],
  serverUrls: readonly string[],
  { flags, context }: { readonly flags: ConnectionFlags; readonly context: Pick<CommandContext, 'environment'> },
): Promise<Message | undefined> {
  if (deadNodes.length === 0) return undefined;
  const { loadKubeConfig } = await import('../connect/kubeconfig/connection.ts');
  try {
    const cluster = loadKubeConfig(flags, context).getCurrentCluster();
    if (cluster === null || !URL.canParse(cluster.server) || isLoopback(cluster.server)) return undefined;
    const deadNode = deadNodes.find(({ name, addresses }) => [name, ...addresses].includes(hostOf(cluster.server)));
    if (deadNode === undefined) return undefined;
    const url = serverUrls.find((candidate) => !isLoopback(candidate)) ?? 'https://ADDRESS:6443';
    const fileFlag = flags.kubeconfig === undefined ? [] : ['--kubeconfig', flags.kubeconfig];
    const command = quotedCommand`kubectl ${[...fileFlag, 'config', 'set-cluster', cluster.name]} --server ${url}`;
    return advise`Still to do: your kubeconfig points to ${deadNode.name}, which was left out; to use a node that remains: $ ${command}`;
  } catch (error) {
    // The cluster was reached without a kubeconfig.
    if (error instanceof Failure) return undefined;
    throw error;
  }
}
