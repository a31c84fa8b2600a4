import { refusal } from '../../core/failure.ts';
import { nodeNamed, type NodeView, type Reach } from '../connect/agent/reach.ts';
import { lookAtCluster, surveyOf } from './inspect-cluster.ts';

/** A node whose member is of the cluster, and can write: whatever changes the cluster as a whole goes through it. @throws {Failure} `no-member-writes`. */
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
