import { type Cluster, withStates } from '../../cluster/cluster.ts';
import { Failure, catchFailure } from '../../../core/failure.ts';
import { type NodeState, nodeStateReply } from '../../../core/operation/messages.ts';
import { controlPlanePath } from '../../../core/protocol/control-plane.ts';
import { nodeData } from '../../../core/protocol/node-data.ts';
import { inspect, type InspectOptions } from '../../cluster/inspect.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';

const answersWithinMs = 60_000;

/**
 * Inspects all nodes for `config repair`. A node whose etcd manifest was moved away still has its data, so it is
 * inspected with the manifest that a repair would put back.
 * @throws {Failure} if the node to repair doesn't answer.
 */
export async function inspectForRepair(
  connection: ClusterConnection,
  node: string,
  options: InspectOptions,
): Promise<Cluster & { readonly own: NodeState }> {
  const { signal } = options;
  const earlierState = (name: string) =>
    askAgent(
      connection,
      getNodeByName(connection, name),
      { target: controlPlanePath.earlierState, schema: nodeStateReply, withinMs: answersWithinMs },
      signal,
    );
  const earlierData = async (name: string) => {
    const request = { target: controlPlanePath.earlierData, schema: nodeData, withinMs: answersWithinMs };
    const data = await catchFailure(askAgent(connection, getNodeByName(connection, name), request, signal));
    return data instanceof Failure ? undefined : data;
  };
  const withManifest = async (now: NodeState): Promise<NodeState> => {
    if (now.noEtcd?.reason !== 'etcd-not-found') return now;
    const [state, data] = await Promise.all([catchFailure(earlierState(now.node)), earlierData(now.node)]);
    return state instanceof Failure ? now : { ...state, data };
  };
  const [ownState, cluster] = await Promise.all([earlierState(node), inspect(connection, ['state', 'data'], options)]);
  const others = await Promise.all(cluster.nodeStates.filter((state) => state.node !== node).map(withManifest));
  const own = { ...ownState, data: cluster.nodes.find(({ name }) => name === node)?.data ?? (await earlierData(node)) };
  return { ...withStates(cluster, [own, ...others]), own };
}
