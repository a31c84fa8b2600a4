import type { AgentSession } from './agent-session.ts';
import { openSession, type ClusterConnection, type ClusterNodeInfo } from './connection.ts';

/**
 * Sends all short requests to a node over one connection, until the result is disposed of. Otherwise, each concurrent
 * request costs a handshake, or an exec that starts a process on the node.
 */
export function shareConnections(connection: ClusterConnection, signal: AbortSignal): ClusterConnection & Disposable {
  const owners = new Map<string, Promise<AgentSession>>();
  const borrow = async (node: ClusterNodeInfo) => {
    const opening = owners.get(node.name) ?? openSession(connection, node, signal);
    owners.set(node.name, opening);
    const owner = await opening;
    return owner.isOpen ? owner.lend() : await openSession(connection, node, signal);
  };
  return {
    ...connection,
    sharedSession: (node) => connection.sharedSession?.(node) ?? borrow(node),
    [Symbol.dispose]: () => {
      for (const opening of owners.values()) opening.then((owner) => owner[Symbol.dispose]()).catch(() => undefined);
    },
  };
}
