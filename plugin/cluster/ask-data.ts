/** Asks the agents what is on their disks. */
import { catchFailure, Failure } from '../../core/failure.ts';
import { type NodeData, testWriteQueryParam, nodeDataPath, nodeData } from '../../core/protocol/node-data.ts';
import { askAgent, isForbidden } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/** An agent reads up to 200 MB of log for each copy of the data. */
const answersWithinMs = 20_000;

interface Options {
  readonly tryWrite?: boolean;
  /** Called for an agent that should have been able to answer. */
  readonly onUnread?: (node: string, failure: Failure) => void;
}

/** Leaves out agents that don't answer or are too old, and nodes without an etcd. */
export async function fetchNodeData(
  connection: ClusterConnection,
  signal: AbortSignal,
  { tryWrite = false, onUnread }: Options = {},
): Promise<ReadonlyMap<string, NodeData>> {
  if (connection.etcd !== undefined) return new Map();
  const request = {
    target: tryWrite ? `${nodeDataPath}?${testWriteQueryParam}` : nodeDataPath,
    schema: nodeData,
    withinMs: answersWithinMs,
  };
  const found = new Map<string, NodeData>();
  const ask = (nodes: ClusterConnection['nodes']) =>
    Promise.all(
      nodes.map(async (node) => {
        const answer = await catchFailure(askAgent(connection, node, request, signal));
        signal.throwIfAborted();
        if (!(answer instanceof Failure)) found.set(node.name, answer);
        else if (answer.reason !== 'unknown-request' && !isForbidden(answer)) onUnread?.(node.name, answer);
      }),
    );
  await ask(connection.nodes);
  // A follower that was too slow to answer still replicates, and looks ahead of members that were read before it.
  const endOf = (data: NodeData | undefined) => data?.own?.lastEntry?.index ?? 0;
  const furthest = Math.max(0, ...[...found.values()].filter(({ isServing }) => isServing !== true).map(endOf));
  await ask(
    connection.nodes.filter(({ name }) => found.get(name)?.isServing === true && endOf(found.get(name)) < furthest),
  );
  return found;
}
