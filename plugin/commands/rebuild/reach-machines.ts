import { reachDirectly } from '../../connect/agent/reach-directly.ts';
import type { Reach } from '../../connect/agent/reach.ts';
import type { BroughtAgents } from '../install/bring-agents.ts';

/** A firewall may say nothing at all. */
const openWithinMs = 2_000;

/** Straight to the agents where that goes, as it is quicker; else by the SSH connections that are there. */
export async function reachMachines({ reach, access }: BroughtAgents, signal: AbortSignal): Promise<Reach> {
  const direct = await reachDirectly({ ...access.file, signal }).catch(() => undefined);
  signal.throwIfAborted();
  if (direct === undefined) return reach;
  return {
    ...reach,
    open: async (node, aborted) => {
      const late = AbortSignal.any([aborted, AbortSignal.timeout(openWithinMs)]);
      const stream = await direct.open(node, late).catch(() => undefined);
      return stream ?? (await reach.open(node, aborted));
    },
  };
}
