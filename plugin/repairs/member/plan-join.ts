/** Plans how a member joins on a node, from the checked facts. Pure. */
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import { isEtcd, isControlPlane } from '../../../core/cluster/operation/workload.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import {
  membershipAssumptions,
  nodeUnchangedAssumptions,
  withPreconditions,
  sameMemberAssumptions,
} from '../../operation/assumptions.ts';
import { operationDirectories, planHeader, type PlanOrigin } from '../../operation/plan-parts.ts';
import type { RejoinCheckResult } from './check-rejoin.ts';
import { filterMembersByNode, otherNodesOfJoin, type MemberOnNode } from './membership.ts';
import { preparationPhases, buildRejoinPhases } from './plan-rejoin.ts';
import { keyHandOverPhases, leavingNodeFollowUp, retiredMachineAdvice } from './leaving-node.ts';
import { watchPhases } from './plan-remove.ts';
import { buildReplacementPhases, type LeavingMember } from './plan-replace.ts';
import { electionWaitPhases } from './election-wait.ts';
import { planEtcdServersUpdate, type EtcdServersUpdate, usesOtherMember } from './update-etcd-servers.ts';
import { initialClusterEntry, planInitialClusterUpdate, type InitialClusterUpdate } from './update-initial-cluster.ts';
import type { Cluster } from '../../cluster/cluster.ts';

export interface JoinSpec {
  readonly kind: 'rejoin' | 'member-add' | 'replace';
  /** The member on another node that is being replaced, if any. */
  readonly leavingMember: LeavingMember | undefined;
}

export interface JoinPlanInput extends PlanOrigin {
  readonly checkResult: RejoinCheckResult;
  readonly inspection: Cluster;
  /** Sentences describing writes that only this node has. */
  readonly divergenceWarnings: readonly string[];
  /** Set if the members hold different data, so that the node's API server may have cached wrong objects. */
  readonly hasDifferentData?: boolean;
}

/** Plans the join. Every answering node takes part, so that none of them can start another operation meanwhile. */
export function planJoin(
  { kind, leavingMember }: JoinSpec,
  { checkResult, inspection, now, divergenceWarnings, hasDifferentData = false, id, by, cluster }: JoinPlanInput,
): Plan {
  const joiningNode = checkResult.planInput.node.name;
  const { serversUpdate, initialClusterUpdate } = planPeerUpdates({ checkResult, inspection, id, leavingMember, kind });
  const needsApiServerRestart =
    serversUpdate.etcdServers !== undefined || hasDifferentData || divergenceWarnings.length > 0;
  const restartsOnlyEtcd = !needsApiServerRestart && controlPlaneKeepsServing(checkResult, inspection);
  const workloads = checkResult.planInput.node.workloads.filter((workload) => !restartsOnlyEtcd || isEtcd(workload));
  const planInput = {
    ...checkResult.planInput,
    node: { ...checkResult.planInput.node, workloads },
    id,
    by,
    etcdServers: serversUpdate.etcdServers,
  };
  // A rejoin doesn't change the set of members. Only the API servers of an external etcd need an update, because a
  // recovery removes lost members from their --etcd-servers.
  const isExternalEtcd = inspection.nodeStates.some(
    ({ noEtcd, node }) => noEtcd?.reason === 'etcd-external' && node !== joiningNode,
  );
  const rejoinUpdates = isExternalEtcd ? [serversUpdate] : [];
  const updates = kind === 'rejoin' ? rejoinUpdates : [serversUpdate, initialClusterUpdate];
  const viaNodeStates = inspection.nodeStates.filter(({ node }) => node === planInput.viaNode.node);

  const phases = [...preparationPhases(planInput), ...quorumPhases(checkResult)];
  if (leavingMember === undefined) {
    phases.push(...buildRejoinPhases(planInput), ...updates.flatMap((update) => update.phases));
  } else {
    const { fetch: keyCopy } = planInput.setup ?? {};
    const copiedFiles =
      keyCopy?.from === leavingMember.node ? keyCopy.authorities.map(({ source }) => source.keyFile) : [];
    const otherStates = inspection.nodeStates.filter(
      ({ node, fencedBy }) => fencedBy === undefined && node !== leavingMember.node && node !== joiningNode,
    );
    phases.push(
      ...keyHandOverPhases(leavingMember, otherStates, copiedFiles),
      ...buildReplacementPhases(planInput, leavingMember, serversUpdate.phases),
      ...watchPhases(leavingMember, { by, viaNodeStates }),
      ...initialClusterUpdate.phases,
    );
  }
  return {
    ...planHeader(kind, titleOf({ kind, leavingMember }, joiningNode), { id, now, by, cluster }),
    nodes: [
      joiningNode,
      ...otherNodesOfJoin(joiningNode, inspection, checkResult.membership.members).map(({ node }) => node),
    ].sort(),
    phases: withAssumptions(phases, checkResult, inspection.nodeStates),
    aftermath: [
      ...divergenceWarnings.map((what) => ({ what, next: compareOldDataAdvice(id, checkResult.planInput.node) })),
      ...checkResult.aftermath,
      ...(leavingMember === undefined
        ? []
        : [leavingNodeFollowUp(leavingMember) ?? unreachedNodeFollowUp(leavingMember.node, isExternalEtcd)]),
      ...updates.flatMap(({ aftermath }) => aftermath),
    ],
  };
}

/**
 * Adds the join's assumptions to its phases. Until the new member is added, the member list must be unchanged and a
 * quorum must remain. After that, only the cluster's identity must stay the same.
 */
function withAssumptions(
  phases: readonly Phase[],
  { planInput, membership }: RejoinCheckResult,
  nodeStates: readonly NodeState[],
): Phase[] {
  const addPhaseIndex = phases.findIndex(({ name }) => name === 'add');
  const leavingIds = planInput.staleMembers.map(({ id }) => id);
  const assumptionsBeforeAdd = [
    ...membershipAssumptions(planInput.viaNode.node, membership, leavingIds),
    ...nodeStates
      .filter(({ node }) => node === planInput.node.name)
      .flatMap((nodeState) => nodeUnchangedAssumptions(nodeState)),
  ];
  const assumptionsAfterAdd = nodeStates
    .filter(({ node }) => node === planInput.viaNode.node)
    .flatMap(sameMemberAssumptions);
  return withPreconditions(phases, ({ touches }, index) => {
    if (touches !== true) return [];
    return index < addPhaseIndex ? assumptionsBeforeAdd : assumptionsAfterAdd;
  });
}

/**
 * Waits for a stable quorum before stopping the rejoining node's old voter. Not needed if that member is removed first,
 * since the removal itself requires a quorum.
 */
function quorumPhases({
  planInput: { staleMembers, removeFirst = false, viaNode },
  membership: { members },
}: RejoinCheckResult): Phase[] {
  const isStale = ({ id }: MemberOnNode) => staleMembers.some((staleMember) => staleMember.id === id);
  const stopsVoter = members.some((member) => isStale(member) && !member.learner);
  return stopsVoter && !removeFirst
    ? electionWaitPhases(
        viaNode.node,
        members.filter((member) => !isStale(member)),
      )
    : [];
}

function titleOf({ kind, leavingMember }: JoinSpec, joiningNode: string): string {
  if (kind === 'rejoin') return `rejoin ${joiningNode}`;
  if (kind === 'member-add') return `add a member on ${joiningNode}`;
  return leavingMember === undefined
    ? `replace the member on ${joiningNode}`
    : `replace the member on ${leavingMember.node} with one on ${joiningNode}`;
}

/** Plans the updates to the API servers' --etcd-servers and the other nodes' --initial-cluster. */
function planPeerUpdates({
  checkResult: { planInput, membership },
  inspection,
  id,
  leavingMember,
  kind,
}: Pick<JoinPlanInput, 'checkResult' | 'inspection' | 'id'> & JoinSpec): {
  readonly serversUpdate: EtcdServersUpdate;
  readonly initialClusterUpdate: InitialClusterUpdate;
} {
  const { name: joiningNode, etcd } = planInput.node;
  const { members, leader } = membership;
  const leavingIds = new Set([...planInput.staleMembers, ...(leavingMember?.members ?? [])].map((member) => member.id));
  const remainingMembers = members.filter((member) => !leavingIds.has(member.id));
  const unfencedStates = inspection.nodeStates.filter(({ fencedBy }) => fencedBy === undefined);
  const newMember = { ...etcd, node: joiningNode, clientUrls: etcd.advertisedClientUrls };
  return {
    serversUpdate: planEtcdServersUpdate(
      { before: members, after: [...remainingMembers, newMember], isRejoin: kind === 'rejoin' },
      {
        id,
        startedNode: joiningNode,
        touches: true,
        servesNewData: true,
        nodeStates: inspection.nodeStates
          .filter(
            ({ node, fencedBy }) => node === joiningNode || (fencedBy === undefined && node !== leavingMember?.node),
          )
          .concat(leavingMember?.keptControlPlane ?? []),
      },
    ),
    initialClusterUpdate: planInitialClusterUpdate({
      before: members,
      id,
      leader: members.find((member) => member.id === leader)?.node,
      members: [...remainingMembers, newMember].map(initialClusterEntry),
      areAllHealthy: remainingMembers.every(({ isHealthy }) => isHealthy),
      nodeStates: unfencedStates.filter(
        ({ node }) => node !== joiningNode && filterMembersByNode(remainingMembers, node).length > 0,
      ),
    }),
  };
}

function unreachedNodeFollowUp(node: string, isExternalEtcd: boolean): NonNullable<Plan['aftermath']>[number] {
  if (isExternalEtcd) return retiredMachineAdvice(node);
  return {
    what: `${node} was not stopped, so make sure that it stays off. Its member has left the cluster and cannot return`,
    next: advise`$ kubectl delete node ${node}`,
  };
}

function compareOldDataAdvice(operationId: string, { name, places }: RejoinCheckResult['planInput']['node']): Message {
  const oldDataUrl = formatNodeFileUrl(name, `${operationDirectories(operationId, places).besideData}/old`);
  return advise`see which objects differ: $ kubectl etcd snapshot diff ${oldDataUrl}; get one back: $ kubectl etcd snapshot put-back --snapshot ${oldDataUrl} KIND/NAME -n NAMESPACE`;
}

/** Whether the joining node's control plane can be left alone, because its API server also uses a healthy member. Pure. */
export function controlPlaneKeepsServing(
  { planInput: { node, staleMembers, setup }, membership }: RejoinCheckResult,
  { nodeStates, memberLists }: Cluster,
): boolean {
  const nodeState = nodeStates.find((state) => state.node === node.name);
  if (nodeState === undefined) return false;
  const { etcdServers, raft, damage } = nodeState;
  // Only a static pod is sure to be running, because the kubelet restarts it. An API server under systemd may be
  // stopped, and then needs the plan to start it.
  const isApiServerRunning =
    etcdServers?.workload.by === 'static-pod' &&
    node.fencedBy === undefined &&
    node.parked?.some(isControlPlane) !== true;
  const clusterIds = [memberLists.get(node.name)?.etcdClusterId, raft?.clusterId];
  // The API server may have cached wrong data from a member that is damaged or in another cluster. Only a restart
  // clears that cache.
  const mayHaveWrongData =
    damage !== undefined ||
    node.wouldSplit === true ||
    clusterIds.some((id) => id !== undefined && id !== membership.clusterId);
  if (!isApiServerRunning || mayHaveWrongData || (setup?.replacements ?? []).length > 0) return false;
  const remainingMembers = membership.members.filter(
    ({ id }) => !staleMembers.some((staleMember) => staleMember.id === id),
  );
  return usesOtherMember(
    nodeState,
    remainingMembers.filter(({ isHealthy, learner }) => isHealthy && !learner),
  );
}
