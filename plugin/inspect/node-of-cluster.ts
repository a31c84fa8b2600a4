import { refusal } from '../../core/failure.ts';
import { nodeNamed, type NodeView, type Reach } from '../connect/agent/reach.ts';
import { inspectCluster, memberListOf } from './inspect-cluster.ts';

/**
 * Finds a node whose member belongs to the cluster and can write, for cluster-wide changes.
 * @throws {Failure} `no-member-writes`.
 */
export async function nodeOfCluster(reach: Reach, signal: AbortSignal): Promise<NodeView> {
  const memberList = memberListOf(await inspectCluster(reach, signal));
  const own = memberList?.members.find(({ id }) => id === memberList.memberId);
  if (memberList !== undefined && own?.status?.readMs !== undefined) return nodeNamed(reach, memberList.node);
  throw refusal({
    reason: 'no-member-writes',
    what: 'found no member of the cluster that can write now',
    next: 'kubectl etcd doctor',
  });
}
