import { catchFailure, Failure } from '../../core/failure.ts';
import { nodeStateReply, type NodeState } from '../../core/operation/messages.ts';
import { operationPath } from '../../core/operation/paths.ts';
import { agentReport, type EtcdProcess } from '../../core/protocol/messages.ts';
import { agentApiPath } from '../../core/protocol/paths.ts';
import { askAgent, askEachAgent } from '../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../connect/agent/connection.ts';
import { fetchNodeData } from './ask-data.ts';
import { type Cluster, clusterOf } from './cluster.ts';

/**
 * An inspection queries the container runtime, reads files and checks program versions, which takes seconds on a busy
 * machine.
 */
const inspectedWithinMs = 15_000;

/** Inspects all nodes in parallel. Changes nothing, and doesn't fail when nodes are unreachable. */
export async function inspectForOperation(connection: ClusterConnection, signal: AbortSignal): Promise<Cluster> {
  const answers = await askEachAgent(
    connection,
    { target: operationPath.nodeState, schema: nodeStateReply, withinMs: inspectedWithinMs },
    signal,
  );
  const nodeStates: NodeState[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of answers)
    if (answer instanceof Failure) unreached.set(node, answer);
    // Such a node is enrolled before any plan runs.
    else nodeStates.push(connection.toInstall?.nodes.includes(node) === true ? { ...answer, enrolled: true } : answer);
  return clusterOf({ nodeStates, unreached });
}

/** Like `inspectForOperation`, for a plan that depends on which node has which writes. */
export async function inspectNodesAndEtcdData(connection: ClusterConnection, signal: AbortSignal): Promise<Cluster> {
  const unread = new Map<string, Failure>();
  const [{ nodeStates, unreached }, data] = await Promise.all([
    inspectForOperation(connection, signal),
    fetchNodeData(connection, signal, { onUnread: (node, failure) => unread.set(node, failure) }),
  ]);
  const complete = async (state: NodeState): Promise<NodeState> => {
    const isDown = state.etcd !== undefined && state.status === undefined && state.fencedBy === undefined;
    const process = isDown ? await fetchEtcdProcess(connection, state.node, signal) : undefined;
    return { ...state, data: data.get(state.node), noData: state.etcd && unread.get(state.node), process };
  };
  return clusterOf({ unreached, nodeStates: await Promise.all(nodeStates.map(complete)) });
}

/** Undefined if the agent keeps etcd stopped, because its last error may then be long corrected. */
export async function fetchEtcdProcess(
  connection: ClusterConnection,
  node: string,
  signal: AbortSignal,
): Promise<EtcdProcess | undefined> {
  const request = { target: agentApiPath.agent, schema: agentReport };
  const report = await catchFailure(askAgent(connection, getNodeByName(connection, node), request, signal));
  signal.throwIfAborted();
  return report instanceof Failure || report.keptStopped !== undefined ? undefined : report.process;
}
