/** Chooses how far to raise a recovered cluster's revisions. Pure. */
import type { NodeState } from '../../../core/operation/messages.ts';
import type { SurvivorCandidate } from '../../cluster/survivors/choose-survivor.ts';
import { hasAllCommittedEntries } from '../../cluster/survivors/rank.ts';
import { computeSafeRevisionBump } from '../restore/bump.ts';

export interface RevisionBump {
  /** Undefined if no client can have seen a higher revision, or the node's tools can't raise them. */
  readonly by: number | undefined;
  /** The explanation for the user; undefined if no raise is needed. */
  readonly why: string | undefined;
}

/**
 * Raises the revisions if a lost member may have served higher ones. Reusing a revision for different content would
 * corrupt every watch and cache (etcd#16028).
 * @param nodeStates all remaining nodes.
 */
export function chooseRecoveryRevisionBump(
  { node, raft, nodeState }: SurvivorCandidate,
  nodeStates: readonly NodeState[],
  nowMs: number,
): RevisionBump {
  const voters = (nodeState.members ?? []).filter(({ id, learner }) => learner !== true && id !== raft.memberId);
  const holdings = voters.map(({ id, name }) => {
    const held = nodeStates.find((each) => each.raft?.memberId === id && each.raft.clusterId === raft.clusterId)?.raft;
    return { name: name || id, held };
  });
  const unknown = holdings.filter(({ held }) => held === undefined).map(({ name }) => name);
  const ahead = holdings
    .filter(({ held }) => held !== undefined && (held.revision > raft.revision || !hasAllCommittedEntries(raft, held)))
    .map(({ name }) => name);
  if (unknown.length + ahead.length === 0) return { by: undefined, why: undefined };
  const had = [
    ...(ahead.length === 0 ? [] : [`${ahead.join(', ')} had newer data than ${node}`]),
    ...(unknown.length === 0 ? [] : [`the data on ${unknown.join(', ')} is unknown`]),
  ].join('; ');
  const { tool } = nodeState;
  if (tool?.canBump !== true)
    return {
      by: undefined,
      why: `restart kubelets, controllers and operators afterwards, because they may have cached writes that are lost (${had}). ${tool === undefined ? 'No tool on the node can' : `The node's ${tool.program} ${tool.version} cannot`} bump etcd's revision to make them reload`,
    };
  const highest = Math.max(
    ...[raft, ...holdings.flatMap(({ held }) => held ?? [])].map(({ revision }) => revision),
    ...nodeStates.flatMap(({ snapshots = [], succeeded = [] }) =>
      [...snapshots, ...succeeded].map(({ revision = 0 }) => revision),
    ),
  );
  return {
    by: computeSafeRevisionBump({ revision: raft.revision, highest, isUnknown: unknown.length > 0, nowMs }),
    why: `etcd's revision is bumped so that clients reload their caches, which may hold writes that are lost (${had})`,
  };
}
