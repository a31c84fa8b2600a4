import type { BroadcastReply } from '../../core/cluster/access/messages.ts';
import {
  type FormerMemberRecord,
  emptyRegistry,
  fencesOfNode,
  upsertClusterRecord,
  type FenceRecord,
} from '../../core/cluster/access/register.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { ClusterMarks } from '../../core/base/protocol/former-members.ts';
import { syncRegisterWithPeers, type PeerAccess } from './shared-register.ts';

/** The list of nodes whose old data must not serve again, shared by all agents. */
export interface FencedNodeRegistry {
  readonly isEnrolled: () => boolean;
  /** All records, including lifted fences. */
  readonly all: () => readonly FenceRecord[];
  /** The fences in force for this node. */
  readonly ownFences: () => readonly FenceRecord[];
  /** What identifies the cluster that an operation left nodes out of: its marks at that time, and its current UID. */
  readonly marksOf?: (operation: string) => readonly ClusterMarks[];
  /**
   * Saves the records on this node and on every reachable node before returning. The other nodes get them when they
   * become reachable.
   * @throws {Failure} `not-enrolled`.
   */
  readonly put: (
    records: readonly FenceRecord[],
    signal: AbortSignal,
    formerMembers?: readonly FormerMemberRecord[],
  ) => Promise<BroadcastReply>;
  /** Lifts this node's fences for this machine alone. The background sync tells the other agents. */
  readonly disown: () => Promise<void>;
  readonly onChange: (listener: () => void) => void;
  /** The enrollment waits for the task. */
  readonly onEnrollment: (task: () => Promise<void>) => void;
}

export function createFencedNodeRegistry({ access, peers }: PeerAccess): FencedNodeRegistry {
  return {
    isEnrolled: () => access.isEnrolled,
    all: () => access.register.fences ?? [],
    ownFences: () => fencesOfNode(access.register, access.node),
    marksOf: (operation) => [
      ...(access.register.formerMembers ?? []).filter((record) => record.operation === operation),
      { clusterUid: access.register.cluster?.uid },
    ],
    put: async (records, signal, formerMembers = []) => {
      // Record the UID, because a restore may be about to change it.
      const uid = omitUndefined({ clusterUid: access.register.cluster?.uid });
      await access.merge({
        ...emptyRegistry,
        fences: [...records],
        formerMembers: formerMembers.map((member) => ({ ...member, ...uid })),
      });
      return await syncRegisterWithPeers({ access, peers }, signal);
    },
    disown: () => access.disownFences(),
    onChange: (listener) => access.onChange(listener),
    onEnrollment: (task) => access.onEnrollment(task),
  };
}

/**
 * Updates the cluster UID in every agent's registry after a restore from another cluster's snapshot. Does nothing if
 * the registry has no cluster.
 */
export async function broadcastClusterUid(
  { access, peers }: PeerAccess,
  uid: string,
  signal: AbortSignal,
): Promise<void> {
  const { cluster } = access.register;
  if (cluster === undefined || cluster.uid === uid) return;
  const { name, apiServers } = cluster;
  await access.merge(upsertClusterRecord(access.register, { name, apiServers, uid }));
  await syncRegisterWithPeers({ access, peers }, signal);
}
