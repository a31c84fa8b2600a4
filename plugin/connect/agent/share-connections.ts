import type { AgentSession } from './agent-session.ts';
import { openSession, type ClusterConnection, type ClusterNodeInfo } from './reach.ts';

/**
 * Sends all short requests to a node over one connection, until the result is disposed of. Otherwise, each concurrent
 * request costs a handshake, or an exec that starts a process on the node.
 */
export function shareConnections(reach: ClusterConnection, signal: AbortSignal): ClusterConnection & Disposable {
  const owners = new Map<string, Promise<AgentSession>>();
  const borrow = async (node: ClusterNodeInfo) => {
    const opening = owners.get(node.name) ?? openSession(reach, node, signal);
    owners.set(node.name, opening);
    const owner = await opening;
    return owner.isOpen ? owner.lend() : await openSession(reach, node, signal);
  };
  return {
    ...reach,
    sharedSession: (node) => reach.sharedSession?.(node) ?? borrow(node),
    [Symbol.dispose]: () => {
      for (const opening of owners.values()) opening.then((owner) => owner[Symbol.dispose]()).catch(() => undefined);
    },
  };
}
