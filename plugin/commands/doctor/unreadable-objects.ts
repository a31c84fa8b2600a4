import { Failure, catchFailure } from '../../../core/failure.ts';
import { unreadableObjects, unreadableObjectsPath, type UnreadableObjects } from '../../../core/protocol/inspection.ts';
import { deriveClusterFacts } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';

/**
 * The unreadable objects that one agent finds. Undefined if there is no quorum, or if the agent is too old or
 * refuses.
 */
export async function fetchUnreadableObjects(
  inspection: Inspection,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<UnreadableObjects | undefined> {
  const { quorum, answering } = deriveClusterFacts(inspection);
  const sound = answering.filter(({ backups }) => backups?.damage === undefined);
  // Only a node with an API server has the keys for decryption.
  const node = sound.find(({ details }) => details.apiServer !== undefined) ?? sound[0];
  if (quorum !== 'kept' || node === undefined || inspection.etcd !== undefined) return undefined;
  const request = { target: unreadableObjectsPath, schema: unreadableObjects, withinMs: 10_000 };
  const unreadable = await catchFailure(askAgent(connection, getNodeByName(connection, node.name), request, signal));
  signal.throwIfAborted();
  return unreadable instanceof Failure ? undefined : unreadable;
}
