import type { RestorableNode } from './ready-node.ts';

/** The members of a busy cluster differ by this many entries just because they are not asked at the same moment. */
const entriesInFlight = 100;

/**
 * Chooses where to take the safety snapshot: the most up-to-date answering member, or else every node that has data.
 * @param idle the node that has the least else to do, which is preferred.
 */
export function safetySnapshotNodes(nodes: readonly RestorableNode[], idle: string): ReadonlySet<string> {
  const running = nodes
    .filter(({ nodeState }) => nodeState.status !== undefined)
    .sort((one, other) => appliedBy(other) - appliedBy(one));
  const sound = running.filter(({ nodeState }) => nodeState.damage === undefined);
  const furthest = sound[0] ?? running[0];
  if (furthest === undefined) return new Set(nodes.filter(({ places }) => places.hasMember).map(({ name }) => name));
  const preferred = sound.find((node) => node.name === idle && keepsUpWith(node, furthest));
  return new Set([(preferred ?? furthest).name]);
}

/** A member with a leader catches up before its snapshot is taken. Without one, every entry counts. */
function keepsUpWith(node: RestorableNode, furthest: RestorableNode): boolean {
  const leader = node.nodeState.status?.leader;
  if (leader === '0' || leader !== furthest.nodeState.status?.leader) return false;
  return appliedBy(furthest) - appliedBy(node) <= entriesInFlight;
}

function appliedBy({ nodeState }: RestorableNode): number {
  return nodeState.status?.raftAppliedIndex ?? 0;
}
