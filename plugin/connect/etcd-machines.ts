import { mayHaveEtcdMachines } from '../../core/cluster-view/etcd-machines.ts';
import { agentReport } from '../../core/protocol/messages.ts';
import { agentApiPath } from '../../core/protocol/paths.ts';
import { loadAccessFiles, findAccessFile } from './agent/access-directory.ts';
import { askAnyAgent } from './agent/ask-agents.ts';
import { connectDirectly } from './agent/reach-directly.ts';
import { preferDirectConnection, type ClusterNodeInfo, type ClusterConnection } from './agent/reach.ts';

/**
 * Adds the machines of an external etcd to a connection through the API server. Kubernetes doesn't know them, so they
 * come from the access file and are reached directly. Sends no request unless the file lists such a machine.
 */
export async function withExternalEtcdNodes(reach: ClusterConnection, signal: AbortSignal): Promise<ClusterConnection> {
  if (reach.apiServer === undefined || reach.access !== undefined || reach.fromNode !== undefined) return reach;
  const found = findAccessFile(reach.apiServer, (await loadAccessFiles()).found);
  const isOutside = ({ name }: Pick<ClusterNodeInfo, 'name'>) => !reach.nodes.some((node) => node.name === name);
  if (found?.access.nodes.some(isOutside) !== true) return reach;
  const report = await askAnyAgent(
    preferDirectConnection(reach),
    { target: agentApiPath.agent, schema: agentReport },
    signal,
  ).catch(() => undefined);
  // Otherwise, the extra entry is just a deleted node that the access file still lists.
  if (report === undefined || !mayHaveEtcdMachines(report)) return reach;
  const direct = await connectDirectly({ ...found, signal });
  return {
    ...reach,
    nodes: [...reach.nodes, ...direct.nodes.filter(isOutside).map((node) => ({ ...node, isOutside: true }))],
    open: (node, stop) => (isOutside(node) ? direct : reach).open(node, stop),
  };
}
