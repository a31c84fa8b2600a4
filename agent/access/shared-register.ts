import type { AgentRegistry } from '../../core/access/register.ts';
import type { AgentIdentity } from './access.ts';
import type { PeerAgentClient } from './peers.ts';
import { syncRegisterWithPeers } from './sync-registers.ts';

/** The register, for a task that changes several records at once. */
export interface SharedRegister {
  /** Undefined until the agent is enrolled. */
  readonly current: () => AgentRegistry | undefined;
  /**
   * Saves `changed` here and on every reachable node, unless this or another agent has changed the cluster, the
   * stores, the schedules or the declaration since `base` was read.
   * @returns whether it was saved.
   */
  readonly replace: (base: AgentRegistry, changed: AgentRegistry, signal: AbortSignal) => Promise<boolean>;
}

export function createSharedRegister(parts: {
  readonly access: AgentIdentity;
  readonly peers: PeerAgentClient;
}): SharedRegister {
  const { access } = parts;
  const settingsOf = ({ cluster, stores, schedules, declaration }: AgentRegistry) =>
    JSON.stringify([cluster, stores, schedules, declaration]);
  return {
    current: () => (access.isEnrolled ? access.register : undefined),
    replace: async (base, changed, signal) => {
      await syncRegisterWithPeers(parts, signal);
      if (settingsOf(access.register) !== settingsOf(base)) return false;
      await access.merge(changed);
      await syncRegisterWithPeers(parts, signal);
      return true;
    },
  };
}
