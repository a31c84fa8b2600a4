/** Decides whether etcd may be started on a set of nodes. Used by all plans and their rollbacks. Pure. */
import { haveDiverged } from '../../core/cluster/view/compare-data.ts';
import { mayHaveUnmountedData, whyUnsafeToStart } from '../../core/cluster/view/hazards.ts';
import { hasMajority, votersOf, type MemberGroup } from '../../core/cluster/view/member-groups.ts';
import { observationFromState, ownPeerUrlProbes } from '../../core/cluster/view/read-observation.ts';
import { memberGroupOfNode, type ClusterView } from '../../core/cluster/view/view.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import { isHeldPod, isEtcd } from '../../core/cluster/operation/workload.ts';
import { quorumSize } from '../../core/cluster/view/majority.ts';
import type { Reason } from '../../core/base/errors/reasons.ts';
import { forceNewClusterRefusals } from './refusals.ts';

/**
 * - `no-data`, `unmounted`: etcd would create a new cluster, or vote without its log.
 * - `unfit-data`: the data is forced, restored or copied, or conflicts with that of a running member.
 * - `second-cluster`: a separate cluster already serves on `rivals`.
 * - `divided`: the started nodes would form several clusters.
 * - `parted`: an election among the started nodes would overwrite committed writes.
 */
export interface StartHazard {
  readonly kind: 'no-data' | 'unmounted' | 'unfit-data' | 'second-cluster' | 'divided' | 'parted';
  readonly why: string;
  readonly rivals?: readonly string[];
}

/** The nodes among `startingNodes` whose etcd must stay stopped, by name. The rest may be started together. */
export function findStartHazards(
  startingNodes: readonly PartialNodeState[],
  view: ClusterView,
): Map<string, StartHazard> {
  const individualHazards = new Map(startingNodes.map((node) => [node.node, individualHazard(node, view)]));
  const nodeNames = [...individualHazards.keys()];
  const safeNodes = nodeNames.filter((node) => individualHazards.get(node) === undefined);
  return new Map(
    nodeNames.flatMap((node) => {
      const hazard =
        individualHazards.get(node) ?? dividedHazard(node, nodeNames, view) ?? divergenceHazard(node, safeNodes, view);
      return hazard === undefined ? [] : [[node, hazard] as const];
    }),
  );
}

/** The nodes among `stoppedNodes` whose etcd a rollback must not start. */
export function nodesUnsafeToRollBack(stoppedNodes: readonly PartialNodeState[], view: ClusterView): string[] {
  const hazards = findStartHazards(stoppedNodes, view);
  const staysStopped = (state: PartialNodeState) => {
    if (forceNewClusterRefusals(state).length > 0 || state.detached !== undefined) return true;
    const hazard = hazards.get(state.node);
    if (hazard === undefined || (isEtcdUp(state) && hazard.kind !== 'no-data')) return false;
    // If the kubelet keeps restarting this etcd anyway, another start does no further harm. The exception is data from
    // --force-new-cluster, which does more harm with each start.
    return !isRestartedByKubelet(state) || state.data?.own?.log?.forcedAt !== undefined;
  };
  return stoppedNodes.filter(staysStopped).map(({ node }) => node);
}

/** Whether a rollback must leave this node's etcd stopped, because starting it would harm the cluster. */
export function wouldSplitCluster(nodeState: PartialNodeState, view: ClusterView): boolean {
  return nodesUnsafeToRollBack([nodeState], view).length > 0;
}

/**
 * Whether etcd runs and responds. An etcd that rejects the agent counts as up, because it may still serve clients that
 * connected earlier.
 */
export function isEtcdUp(state: PartialNodeState): boolean {
  const probes = ownPeerUrlProbes(observationFromState(state));
  return state.status !== undefined || probes.some(({ result }) => result === 'answers' || result === 'rejects');
}

/** The obstacles that a node reports while its kubelet is down. */
export const kubeletDownReasons: readonly Reason[] = ['kubelet-not-running', 'runtime-without-pods'];

/** Whether the kubelet is known to be restarting this etcd by itself. */
export function isRestartedByKubelet({ etcd, obstacles, workloads }: PartialNodeState): boolean {
  if (workloads === undefined || obstacles === undefined || workloads.filter(isEtcd).some(isHeldPod)) return false;
  return etcd?.host === 'static-pod' && !obstacles.some(({ reason }) => kubeletDownReasons.includes(reason));
}

/** Whether enough nodes have this group's data to form a quorum. */
export function canServe(group: MemberGroup): boolean {
  return group.members.length > 0 && group.holders.length >= quorumSize(votersOf(group).length);
}

function individualHazard(state: PartialNodeState, view: ClusterView): StartHazard | undefined {
  const { node, status, places, data } = state;
  // An etcd that answers is already running, so starting it adds no risk.
  if (status !== undefined) return undefined;
  if (mayHaveUnmountedData(data) && !isEtcdUp(state)) {
    return { kind: 'unmounted', why: `nothing is mounted at ${data?.missingMount ?? ''}` };
  }
  if (places?.hasMember === false) return { kind: 'no-data', why: `there is no data in ${places.dataDir}` };
  const why = whyUnsafeToStart(node, view);
  return why === undefined ? secondClusterHazard(view) : { kind: 'unfit-data', why };
}

/**
 * Detects a second cluster that serves while the real cluster is down. kubeadm's first node creates such a cluster when
 * it loses its data.
 */
function secondClusterHazard({ cluster, others }: ClusterView): StartHazard | undefined {
  const otherClusterNodes = others.filter(hasMajority).flatMap(({ nodes }) => nodes);
  if (cluster === undefined || hasMajority(cluster) || otherClusterNodes.length === 0) return undefined;
  const why = `a separate cluster serves on ${otherClusterNodes.join(', ')}, so two clusters could accept writes`;
  return { kind: 'second-cluster', why, rivals: otherClusterNodes };
}

/**
 * Detects that the starting nodes would form several clusters. Starting only one group is allowed, because that is how
 * the user chooses which cluster to keep.
 */
function dividedHazard(node: string, startingNodes: readonly string[], view: ClusterView): StartHazard | undefined {
  const nodeGroup = memberGroupOfNode(node, view);
  if (view.verdict !== 'divided' || nodeGroup === undefined || hasMajority(nodeGroup)) return undefined;
  const otherClusterNodes = [...view.others, ...view.stopped]
    .filter((group) => group !== nodeGroup && canServe(group))
    .flatMap(({ holders }) => holders.filter((holder) => startingNodes.includes(holder)));
  if (otherClusterNodes.length === 0) return undefined;
  return {
    kind: 'divided',
    why: `its data and the data on ${otherClusterNodes.join(', ')} belong to different clusters`,
  };
}

/**
 * Detects diverged logs among the starting members. The hazard applies to their whole group, because the other members
 * could elect a leader that lacks the writes of both logs.
 */
function divergenceHazard(node: string, startingNodes: readonly string[], view: ClusterView): StartHazard | undefined {
  if (view.quorum?.state === 'kept') return undefined;
  const copies = memberGroupOfNode(node, view)?.copies.filter((copy) => startingNodes.includes(copy.node)) ?? [];
  const divergedNodes = copies
    .filter((copy) => copies.some((other) => haveDiverged(copy, other)))
    .map((copy) => copy.node);
  if (divergedNodes.length === 0) return undefined;
  const why = `${divergedNodes.sort().join(', ')} do not share one history, and an election would overwrite writes`;
  return { kind: 'parted', why };
}
