import { refusal } from '../../core/failure.ts';
import { nodeNamed, type NodeView, type Reach } from '../connect/agent/reach.ts';
import { lookAtCluster, surveyOf } from './inspect-cluster.ts';

/**
 * Finds a node whose member belongs to the cluster and can write, for cluster-wide changes.
 * @throws {Failure} `no-member-writes`.
 */
export async function nodeOfCluster(reach: Reach, signal: AbortSignal): Promise<NodeView> {
  const survey = surveyOf(await lookAtCluster(reach, signal));
  const own = survey?.members.find(({ id }) => id === survey.memberId);
  if (survey !== undefined && own?.status?.readMs !== undefined) return nodeNamed(reach, survey.node);
  throw refusal({
    reason: 'no-member-writes',
    what: 'found no member of the cluster that can write now',
    next: 'kubectl etcd doctor',
  });
}
