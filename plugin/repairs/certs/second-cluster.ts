/** Keeps a renewal from starting a second cluster. Pure. */
import { joinAdvice, type Message, inLines } from '../../../core/advice.ts';
import { hasMajority, votersOf, type MemberGroup } from '../../../core/cluster-view/member-groups.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { quorumSize } from '../../../core/quorum.ts';
import { canServe, isEtcdUp } from '../../safety/start-guard.ts';
import type { RenewPlanInput } from './renewed-nodes.ts';

export interface SecondCluster {
  /** The nodes whose data would serve a separate cluster. Their etcd and API server must stay stopped. */
  readonly nodes: readonly string[];
  /** The quorum size of the real cluster. */
  readonly needed: number;
  /** True if the disks don't show which cluster is real, and the user has named one of its nodes. */
  readonly isChosen: boolean;
}

/**
 * kubeadm's first node founds a new cluster when it loses its data, and --force-new-cluster splits one off. Expired
 * certificates hide both, but the disks show them.
 * @throws {Failure} exit code 5 if the separate cluster serves now, or if a member runs and only the user can say which
 * cluster is real.
 */
export function findSecondCluster({ nodeStates, view, only }: RenewPlanInput): SecondCluster | undefined {
  const { verdict, cluster, others, stopped } = view;
  const rivals = [...others, ...stopped].filter(canServe);
  const real = cluster ?? rivals.find(({ holders }) => only !== undefined && holders.includes(only));
  if (real === undefined) {
    if (verdict !== 'divided' || rivals.length < 2 || only !== undefined) return undefined;
    // The start guard leaves every group stopped, which is harmless if nothing is running.
    if (!nodeStates.some(isEtcdUp)) return undefined;
    throw refusalFailure({
      reason: 'two-clusters',
      what: 'the renewal would start separate clusters, and each could accept writes',
      why: `the data on ${rivals.map(({ holders }) => holders.join(', ')).join(' is from another cluster than that on ')}`,
      next: inLines(
        rivals.map((group) => advise`to keep the cluster on ${group.holders.join(', ')}: ${renewEach(group)}`),
      ),
    });
  }
  const separate = rivals.filter((group) => group !== real);
  const serving = separate.filter(hasMajority).flatMap(({ nodes }) => nodes);
  // A renewal has no consent to stop a cluster that serves.
  if (serving.length > 0)
    throw refusalFailure({
      reason: 'two-clusters',
      what: 'after the renewal, two clusters could accept writes',
      why: `a separate cluster serves on ${serving.join(', ')}`,
      next: advise`stop etcd on ${serving.join(', ')}, and then renew the others: ${renewEach(real)}`,
    });
  const nodes = separate.flatMap(({ holders }) => holders);
  return nodes.length === 0
    ? undefined
    : { nodes, needed: quorumSize(votersOf(real).length), isChosen: cluster === undefined };
}

function renewEach({ holders }: MemberGroup): Message {
  return joinAdvice(holders.map((node) => advise`$ kubectl etcd certs renew ${node}`));
}
