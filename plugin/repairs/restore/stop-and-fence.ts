/** Phases that stop all nodes and fence the left-out ones before the cluster is replaced. */
import { clusterViewFromStates } from '../../../core/cluster/view/view.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase } from '../../../core/cluster/operation/plan.ts';
import { type Workload, isControlPlane, isEtcd } from '../../../core/cluster/operation/workload.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import { createPhase, mutatingPhaseOptions, type PhaseSteps } from '../../operation/plan-parts.ts';
import { nodesUnsafeToRollBack } from '../../safety/start-guard.ts';
import { type ExcludedNode, nodesToFence } from './left-out.ts';
import {
  stepsOnEachNode,
  readinessUrlOf,
  mustStartSequentially,
  workloadsWithStashPaths,
  type RestorableNode,
} from './restorable-node.ts';

/**
 * The control plane gets no grace period. An API server would use up any grace period waiting for watches that never
 * end. It also has nothing to finish, because the data that it serves is about to be replaced.
 */
const controlPlaneGraceSeconds = 0;
/**
 * One second is enough for a follower to stop. The leader would use up any longer grace period, trying to transfer
 * leadership to members that are also stopping.
 */
const etcdGraceSeconds = 1;

/**
 * @param apiServerNodes nodes without a member, whose control plane stops too.
 * @param leftOut nodes whose members may run again after a rollback, which lifts their fence.
 */
export function controlPlaneStopPhases(
  operationId: string,
  nodes: readonly RestorableNode[],
  apiServerNodes: readonly NodeState[] = [],
  leftOut: readonly ExcludedNode[] = [],
): Phase[] {
  const nodeStates = nodes.map(({ nodeState }) => nodeState);
  const leftOutFailure = new Failure({ reason: 'node-not-reached', what: 'it is left out' });
  const unreachableNodes = new Map(nodesToFence(leftOut).map(({ node }) => [node, leftOutFailure]));
  const unsafeNodes = nodesUnsafeToRollBack(nodeStates, clusterViewFromStates(nodeStates, unreachableNodes));
  const rollsBackSequentially = mustStartSequentially(nodes);
  const stopSteps = (predicate: (workload: Workload) => boolean, graceSeconds: number): PhaseSteps =>
    stepsOnEachNode(nodes, (node) => {
      const { nodeState, places } = node;
      const workloads = workloadsWithStashPaths(operationId, nodeState).filter(predicate);
      // A rollback must not start what a fence stopped, or an etcd that would split the cluster.
      const wouldSplit = workloads.some(isEtcd) && unsafeNodes.includes(nodeState.node);
      const startsAgain = places.hasMember && nodeState.fencedBy === undefined && !wouldSplit;
      const readinessCheck =
        rollsBackSequentially && workloads.some(isEtcd) ? omitUndefined({ servesAt: readinessUrlOf(node) }) : {};
      return workloads.length === 0 ? [] : [{ kind: 'stop', workloads, graceSeconds, startsAgain, ...readinessCheck }];
    });
  const apiServerSteps = apiServerNodes.map((nodeState): PhaseSteps[number] => ({
    node: nodeState.node,
    does: {
      kind: 'stop',
      workloads: workloadsWithStashPaths(operationId, nodeState),
      graceSeconds: controlPlaneGraceSeconds,
      startsAgain: true,
    },
  }));
  return [
    createPhase(
      'stop-control-plane',
      'API server, controller-manager, scheduler',
      [...apiServerSteps, ...stopSteps(isControlPlane, controlPlaneGraceSeconds)],
      mutatingPhaseOptions,
    ),
    createPhase('stop-etcd', 'etcd', stopSteps(isEtcd, etcdGraceSeconds), {
      ...mutatingPhaseOptions,
      ...(rollsBackSequentially ? { undoneInTurn: rollsBackSequentially } : {}),
    }),
  ];
}

interface FenceInput {
  readonly leftOut: readonly ExcludedNode[];
  readonly formerMembers?: readonly FormerMember[];
  readonly by: string;
}

/**
 * The phase that fences the left-out nodes before the new cluster starts. Every node records the fence, so that any of
 * them can lift it.
 * @param keptRevision the revision of the old cluster that the new cluster continues from.
 */
export function fencePhase(
  { leftOut, formerMembers = [], by }: FenceInput,
  nodeStates: readonly NodeState[],
  keptRevision?: number,
): Phase {
  const fencedNodes = nodesToFence(leftOut).map(({ node }) => node);
  const watchedMembers = formerMembers.map((member) => ({ ...member, ...omitUndefined({ keptRevision }) }));
  // Only enrolled agents have a registry to record this in. A left-out node must be recorded on every node. If there are only
  // former members to watch, which is optional, skip agents that aren't enrolled.
  const recordingNodes = nodeStates.filter(
    ({ enrolled }) => leftOut.length > 0 || (enrolled !== false && watchedMembers.length > 0),
  );
  const fenceStep = {
    kind: 'fence',
    nodes: fencedNodes,
    by,
    ...(watchedMembers.length > 0 && { watch: watchedMembers }),
  } as const;
  const steps = recordingNodes.map(({ node }) => ({ node, does: fenceStep }));
  return createPhase('fence', 'record which members must not run again', steps, mutatingPhaseOptions);
}
