import * as v from 'valibot';
import { inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { MergedOperation } from './gather.ts';

/**
 * Matches only the result of the `safeguard` step. Other steps report the revision of the new data, not of the existing
 * cluster.
 */
const savedResult = v.object({ revision: v.number(), clusterId: v.string() });
/** The revision of an etcd that has never been written to. */
const emptyRevision = 1;

/** The highest revision in the safety snapshots taken before anything was stopped; undefined if there are none yet. */
export function safetySnapshotRevision({ journals }: Pick<MergedOperation, 'journals'>): number | undefined {
  const revisions = [...journals.values()].flat().flatMap((record) => {
    const result = record.event === 'done' ? v.safeParse(savedResult, record.result) : undefined;
    return result?.success === true ? [result.output.revision] : [];
  });
  return revisions.length === 0 ? undefined : Math.max(...revisions);
}

/**
 * Whether every node of the operation confirms that nothing was written since the safety snapshot. A node that can't
 * tell counts as changed.
 */
export async function isSafetySnapshotCurrent(
  connection: ClusterConnection,
  found: MergedOperation,
  signal: AbortSignal,
): Promise<boolean> {
  const revision = safetySnapshotRevision(found);
  if (revision === undefined) return false;
  const { nodeStates } = await inspect(connection, ['state'], { signal });
  const revisions = new Map(nodeStates.map(({ node, raft }) => [node, raft?.revision]));
  return found.plan.nodes.every((node) => [revision, emptyRevision].includes(revisions.get(node) ?? NaN));
}
