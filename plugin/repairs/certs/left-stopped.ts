/**
 * For a renewal without a quorum: chooses the nodes that get new certificates but must stay stopped, and advises what
 * to do with them. Pure.
 */
import { joinAdvice, type Message, inLines } from '../../../core/base/errors/advice.ts';
import { hasMajority, votersOf, type MemberGroup } from '../../../core/cluster/view/member-groups.ts';
import { advise, refusalFailure, nothingTouched } from '../../../core/base/errors/failure.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import {
  type StartHazard,
  findStartHazards,
  isRestartedByKubelet,
  nodesUnsafeToRollBack,
  canServe,
  isEtcdUp,
} from '../../safety/start-guard.ts';
import type { NodeRenewal, RenewPlanInput } from './renewed-nodes.ts';

export interface NodeLeftStopped {
  readonly node: string;
  /** True if etcd is stopped before the kubelet is revived, and stays stopped after a rollback. */
  readonly staysStoppedOnRollback: boolean;
  readonly note: NonNullable<Plan['aftermath']>[number];
}

/** @throws {Failure} `member-not-startable`, exit code 5, if a revived kubelet would start an unsafe etcd. */
export function findNodesToLeaveStopped(
  renewals: readonly NodeRenewal[],
  input: RenewPlanInput,
  secondCluster: SecondCluster | undefined,
): NodeLeftStopped[] {
  const states = renewals.map(({ nodeState }) => nodeState).filter(({ etcd }) => etcd !== undefined);
  const hazards = findStartHazards(states, input.view);
  const unsafeNodes = nodesUnsafeToRollBack(states, input.view);
  return renewals.flatMap((renewal) => {
    const { nodeState } = renewal;
    const { node, etcd } = nodeState;
    const isSeparate = secondCluster?.nodes.includes(node) === true;
    const hazard = hazards.get(node) ?? (isSeparate ? separateClusterHazard : undefined);
    if (hazard === undefined) return [];
    // Start the node despite the hazard if the user has chosen its cluster over the others, and every node is
    // reachable, so that no unseen member can be harmed.
    if (hazard.kind === 'unfit-data' && secondCluster?.isChosen === true && input.unreachableNodes.size === 0) {
      return [];
    }
    // Don't keep an etcd without data stopped if a working kubelet is already restarting it anyway.
    if (lacksData(hazard) && !isSeparate && isRestartedByKubelet(nodeState) && !hasExpiredKubelet(renewal)) return [];
    if (etcd?.host === 'static-pod' && !isRestartedByKubelet(nodeState)) assertKubeletMayStart(renewal, hazard);
    const note = isSeparate ? rejoinNote(node) : hazardNote(node, hazard);
    return {
      node,
      staysStoppedOnRollback: unsafeNodes.includes(node) || (lacksData(hazard) && hasExpiredKubelet(renewal)),
      note,
    };
  });
}

const separateClusterHazard: StartHazard = { kind: 'unfit-data', why: 'the data there would serve a separate cluster' };

/**
 * Whether the kubelet's client certificate has expired. Such a kubelet may appear to run between its restarts, but
 * starts no pods.
 */
function hasExpiredKubelet({ node: { details } }: NodeRenewal): boolean {
  const { facts } = details.controlPlane?.find(({ role }) => role === 'kubelet-client') ?? {};
  return facts !== undefined && facts.notAfter < details.answeredAt;
}

function lacksData({ kind }: StartHazard): boolean {
  return kind === 'no-data' || kind === 'unmounted';
}

/**
 * Refuses to restart a kubelet that would start an unsafe etcd, in two cases. If the data disk is unmounted, mounting
 * it is easier than a rejoin. If the runtime has no pods, the agent can't stop etcd's static pod.
 */
function assertKubeletMayStart({ nodeState: { node, obstacles } }: NodeRenewal, { kind, why }: StartHazard): void {
  if (kind !== 'unmounted' && !obstacles.some(({ reason }) => reason === 'runtime-without-pods')) return;
  throw refusalFailure({
    reason: 'member-not-startable',
    node,
    what: 'restarting the kubelet would also start etcd, which is not safe',
    why,
    next:
      kind === 'unmounted'
        ? 'mount the disk, and try again'
        : advise`${nothingTouched}; renew the other nodes one by one: $ kubectl etcd certs renew NODE --all`,
  });
}

function rejoinNote(node: string): NodeLeftStopped['note'] {
  return {
    what: `etcd and the API server on ${node} stay stopped, because ${separateClusterHazard.why}`,
    next: advise`$ kubectl etcd member rejoin ${node}`,
  };
}

function hazardNote(node: string, { kind, why }: StartHazard): NodeLeftStopped['note'] {
  const what = `etcd on ${node} stays stopped, because ${kind === 'no-data' ? 'it has no data' : why}`;
  return { what, next: advise`$ kubectl etcd doctor` };
}

interface SecondCluster {
  /** The nodes whose data would serve a separate cluster. Their etcd and API server must stay stopped. */
  readonly nodes: readonly string[];
  /** The quorum size of the real cluster. */
  readonly quorumSize: number;
  /** True if the disks don't show which cluster is real, and the user has named one of its nodes. */
  readonly isChosen: boolean;
}

/**
 * Finds nodes whose data belongs to a separate cluster. kubeadm's first node creates such a cluster when it loses its
 * data, and so does --force-new-cluster. While the certificates are expired, only the data on disk reveals this.
 * @throws {Failure} exit code 5 if the separate cluster is serving now, or if a member is running and only the user can
 * say which cluster is real.
 */
export function findSecondCluster({
  nodeStates,
  view,
  only: requestedNode,
}: RenewPlanInput): SecondCluster | undefined {
  const { verdict, cluster, others: otherGroups, stopped: stoppedGroups } = view;
  const viableGroups = [...otherGroups, ...stoppedGroups].filter(canServe);
  const realCluster =
    cluster ?? viableGroups.find(({ holders }) => requestedNode !== undefined && holders.includes(requestedNode));
  if (realCluster === undefined) {
    if (verdict !== 'divided' || viableGroups.length < 2 || requestedNode !== undefined) return undefined;
    // If no etcd is running, we needn't refuse: the start guard simply leaves all of these clusters stopped.
    if (!nodeStates.some(isEtcdUp)) return undefined;
    throw refusalFailure({
      reason: 'two-clusters',
      what: 'the renewal would start separate clusters, and each could accept writes',
      why: `the data on ${viableGroups.map(({ holders }) => holders.join(', ')).join(' and the data on ')} belong to different clusters`,
      next: inLines(
        viableGroups.map(
          (group) => advise`to keep the cluster on ${group.holders.join(', ')}: ${renewCommands(group)}`,
        ),
      ),
    });
  }
  const separateGroups = viableGroups.filter((group) => group !== realCluster);
  const servingNodes = separateGroups.filter(hasMajority).flatMap(({ nodes }) => nodes);
  // Refuse, because the user's consent to a renewal doesn't cover stopping a cluster that is serving.
  if (servingNodes.length > 0) {
    throw refusalFailure({
      reason: 'two-clusters',
      what: 'after the renewal, two clusters could accept writes',
      why: `a separate cluster serves on ${servingNodes.join(', ')}`,
      next: advise`stop etcd on ${servingNodes.join(', ')}, and then renew the others: ${renewCommands(realCluster)}`,
    });
  }
  const nodes = separateGroups.flatMap(({ holders }) => holders);
  return nodes.length === 0
    ? undefined
    : { nodes, quorumSize: quorumSize(votersOf(realCluster).length), isChosen: cluster === undefined };
}

function renewCommands({ holders }: MemberGroup): Message {
  return joinAdvice(holders.map((node) => advise`$ kubectl etcd certs renew ${node}`));
}
