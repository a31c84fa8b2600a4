import { connectDirectly } from '../../connect/agent/direct.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { DeployedAgents } from '../../deliver/bring-agents.ts';

/** A firewall may drop packets silently. */
const openWithinMs = 2_000;

/** Connects to the agents directly if possible, which is faster, and otherwise through the open SSH connections. */
export async function connectToNewMachines(
  { connection, access }: DeployedAgents,
  signal: AbortSignal,
): Promise<ClusterConnection> {
  const direct = await connectDirectly({ ...access.file, signal }).catch(() => undefined);
  signal.throwIfAborted();
  if (direct === undefined) return connection;
  return {
    ...connection,
    open: async (node, aborted) => {
      const late = AbortSignal.any([aborted, AbortSignal.timeout(openWithinMs)]);
      const stream = await direct.open(node, late).catch(() => undefined);
      return stream ?? (await connection.open(node, aborted));
    },
  };
}
