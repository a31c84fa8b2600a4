import { backupApi } from '../../core/api/routes/backups.ts';
import { keyEvent } from '../../core/backups/key-use.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/**
 * Tells the agents that a key has just opened this backup.
 * @throws {Failure} if no agent has recorded it; `role-forbids`.
 */
export async function reportKeyUse(
  manifest: SnapshotManifest,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<void> {
  const body = keyEvent(manifest, 'opened');
  if (body === undefined) return;
  const replies = [...(await askEachAgent(connection, backupApi.mergeHistory.request({ body }), signal)).values()];
  if (replies.every((reply) => reply instanceof Failure)) for (const failure of replies) throw failure;
}
