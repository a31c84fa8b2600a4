/** Plans the permanent removal of a member. Pure. */
import { refusalFailure, wrongUsageFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import type { Step } from '../../../core/cluster/operation/steps.ts';
import { isControlPlane, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { quorumSize, keepsQuorum } from '../../../core/cluster/view/majority.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { withPreconditions, membershipAssumptions, nodeUnchangedAssumptions } from '../../operation/assumptions.ts';
import {
  stopGracePeriodSeconds,
  createPhase,
  operationDirectories,
  mutatingPhaseOptions,
  withOperationStashPath,
  planHeader,
  type PlanOrigin,
} from '../../operation/plan-parts.ts';
import { evenMemberCountWarning } from '../../report/even-count.ts';
import { obstaclesToRefusals, openOperationRefusals, combineRefusals } from '../../safety/refusals.ts';
import { wouldSplitCluster } from '../../safety/start-guard.ts';
import { fencePhase } from '../restore/stop-and-fence.ts';
import { learnerRestartBugWarnings } from './by-version.ts';
import {
  filterMembersByNode,
  type MemberOnNode,
  soleMemberAdvice,
  readMembership,
  type Membership,
  quorumLossRefusal,
} from './membership.ts';
import { electionWaitPhases } from './election-wait.ts';
import { describeLeavingNode, keyHandOverPhases, type LeavingNode, leavingNodeFollowUp } from './leaving-node.ts';
import { planEtcdServersUpdate } from './update-etcd-servers.ts';
import { initialClusterEntry, planInitialClusterUpdate } from './update-initial-cluster.ts';

export interface RemovePlanInput extends PlanOrigin {
  readonly checkResult: RemoveCheckResult;
  readonly inspection: Cluster;
  readonly isExpectedBack?: boolean | undefined;
}

/** @param target the node or member ID as the user gave it. @throws {Failure} the errors of planEtcdServersUpdate. */
export function planRemove(target: string, input: RemovePlanInput): Plan {
  const { checkResult, inspection, isExpectedBack, now, id, by, cluster } = input;
  const leavingNode = checkResult.nodeState?.node;
  const { members, leader } = checkResult.membership;
  const remainingMembers = members.filter(
    (member) => !checkResult.members.some((leavingMember) => leavingMember.id === member.id),
  );
  const otherStates = inspection.nodeStates.filter(
    ({ node, fencedBy }) => fencedBy === undefined && node !== leavingNode,
  );
  // Update the API servers first, so that none of them uses a removed member, and so that the update can still be
  // rolled back.
  const serversUpdate = planEtcdServersUpdate(
    { before: members, after: remainingMembers },
    { id, nodeStates: otherStates.concat(checkResult.keptControlPlane ?? []), touches: true },
  );
  const initialClusterUpdate = planInitialClusterUpdate({
    before: members,
    id,
    members: remainingMembers.map(initialClusterEntry),
    nodeStates: otherStates.filter(({ node }) => filterMembersByNode(remainingMembers, node).length > 0),
    areAllHealthy: remainingMembers.every(({ isHealthy }) => isHealthy),
    leader: members.find((member) => member.id === leader)?.node,
  });
  const viaNodeStates = otherStates.filter(({ node }) => node === checkResult.membership.viaNode.node);
  return {
    ...planHeader('member-remove', `remove the member on ${leavingNode ?? target}`, { id, now, by, cluster }),
    // Fenced nodes take no part, since they are already stopped.
    nodes: inspection.nodeStates
      .filter(({ fencedBy }) => fencedBy === undefined)
      .map(({ node }) => node)
      .sort(),
    phases: withAssumptions(
      [
        ...keyHandOverPhases(checkResult, otherStates),
        ...serversUpdate.phases,
        ...buildRemovalPhases(id, checkResult),
        ...watchPhases(checkResult, { by, viaNodeStates, isExpectedBack }),
        ...initialClusterUpdate.phases,
      ],
      checkResult,
    ),
    aftermath: [
      ...[leavingNodeFollowUp(checkResult) ?? []].flat(),
      ...serversUpdate.aftermath,
      ...initialClusterUpdate.aftermath,
    ],
  };
}

/**
 * The phases that make the agents watch for a removed member that we couldn't stop. Such a member can't form a quorum
 * with its old data, but kubeadm's first node starts its own cluster if it returns without data.
 */
export function watchPhases(
  { members, nodeState }: Pick<RemoveCheckResult, 'members' | 'nodeState'>,
  options: Pick<RemovePlanInput, 'by' | 'isExpectedBack'> & { readonly viaNodeStates: readonly NodeState[] },
): Phase[] {
  const { by, viaNodeStates, isExpectedBack } = options;
  const formerMembers = (nodeState === undefined ? members : [])
    .filter(({ name }) => name !== '')
    .map(({ id, name, node = name, peerUrls }) => ({
      node,
      id,
      name,
      peerUrls: [...peerUrls],
      ...(isExpectedBack === true && { isExpectedBack }),
    }));
  const phase = fencePhase({ leftOut: [], formerMembers, by }, viaNodeStates);
  return phase.steps.length === 0 ? [] : [{ ...phase, servesNewData: true }];
}

/** Until the member has left, assumes that the member list is unchanged and the remaining members keep serving. */
function withAssumptions(phases: readonly Phase[], { members, membership, nodeState }: RemoveCheckResult): Phase[] {
  const removePhaseIndex = phases.findIndex(({ name }) => name === 'remove');
  const leavingIds = members.map(({ id }) => id);
  return withPreconditions(phases, ({ touches }, index) =>
    index <= removePhaseIndex && touches === true
      ? [
          ...membershipAssumptions(membership.viaNode.node, membership, leavingIds),
          ...(nodeState === undefined ? [] : nodeUnchangedAssumptions(nodeState)),
        ]
      : [],
  );
}

/** Removes the member, stops it on its node, and sets its data aside so that nothing there looks like a member. */
export function buildRemovalPhases(operationId: string, checkResult: Omit<RemoveCheckResult, 'warnings'>): Phase[] {
  const { members, membership, removeFirst } = checkResult;
  const removePhase = memberRemovalPhase(membership.viaNode.node, members);
  const localPhases = stopAndRetainDataPhases(operationId, checkResult);
  if (removeFirst) return [removePhase, ...localPhases];
  const remainingMembers = membership.members.filter(
    (member) => !members.some((leavingMember) => leavingMember.id === member.id),
  );
  const stopsVoter = localPhases.length > 0 && members.some(({ learner }) => !learner);
  return [
    ...(stopsVoter ? electionWaitPhases(membership.viaNode.node, remainingMembers) : []),
    ...localPhases,
    removePhase,
  ];
}

/** @param viaNode the node whose member gets the request. */
export function memberRemovalPhase(viaNode: string, members: readonly MemberOnNode[]): Phase {
  return createPhase(
    'remove',
    `${members.map(({ name, id }) => name || id).join(', ')} leaves the cluster; a leader hands over first`,
    members.map(({ id, name, peerUrls }) => ({
      node: viaNode,
      does: { kind: 'member-remove', member: { id, name, peerUrls: [...peerUrls] } },
    })),
    { touches: true, servesNewData: true },
  );
}

/** Stops a node's workloads and sets its data aside. @param suffix keeps phase names unique within the plan. */
export function stopAndRetainDataPhases(
  operationId: string,
  { nodeState, wouldSplit }: Pick<RemoveCheckResult, 'nodeState' | 'wouldSplit'>,
  suffix = '',
): Phase[] {
  if (nodeState?.places === undefined) return [];
  const { node, workloads, places } = nodeState;
  const stashedWorkloads = workloads.map((workload) => withOperationStashPath(operationId, workload));
  const stopSteps = [isControlPlane, isEtcd].flatMap((predicate): Step[] => {
    const selectedWorkloads = stashedWorkloads.filter(predicate);
    const startsAgain = places.hasMember && !(predicate === isEtcd && wouldSplit);
    return selectedWorkloads.length === 0
      ? []
      : [{ kind: 'stop', workloads: selectedWorkloads, graceSeconds: stopGracePeriodSeconds, startsAgain }];
  });
  const setAsideStep: Step = {
    kind: 'set-aside',
    places: operationDirectories(operationId, places),
    hadMember: places.hasMember,
  };
  return [
    createPhase(
      `stop${suffix}`,
      stashedWorkloads.some(isControlPlane) ? 'API server, controller-manager, scheduler, etcd' : 'etcd',
      stopSteps.map((action) => ({ node, does: action })),
      mutatingPhaseOptions,
    ),
    createPhase(
      `set-aside${suffix}`,
      `move ${places.dataDir}/member aside`,
      [{ node, does: setAsideStep }],
      mutatingPhaseOptions,
    ),
  ].filter(({ steps }) => steps.length > 0);
}

/** `nodeState` is never that of a node that also runs a remaining member. */
export interface RemoveCheckResult extends LeavingNode {
  readonly members: readonly MemberOnNode[];
  readonly membership: Membership;
  /** Whether a rollback must leave etcd stopped on the leaving node, because starting it would split the cluster. */
  readonly wouldSplit: boolean;
  readonly removeFirst: boolean;
  readonly warnings: readonly string[];
}

/** @param target a node's name, or a member ID from `member list`. @throws {Failure} exit code 2 or 5. */
export function checkRemove(target: string, cluster: Cluster): RemoveCheckResult {
  const isNodeName = cluster.nodes.some(({ name }) => name === target);
  const selectTargets = ({ members }: Membership) =>
    isNodeName ? filterMembersByNode(members, target) : members.filter(({ id }) => id === target);
  const initialMembership = readMembership(cluster, target);
  const node = findNodeToStop(selectTargets(initialMembership), initialMembership, cluster);
  // Don't take the member list from the member that is leaving.
  const membership = node === undefined || isNodeName ? initialMembership : readMembership(cluster, node);
  const { members } = membership;
  const leavingMembers = selectTargets(membership);
  if (leavingMembers.length === 0) throw unknownMemberFailure(target, members);
  const voters = members.filter(({ learner }) => !learner);
  const remainingVoters = voters.filter(({ id }) => !leavingMembers.some((member) => member.id === id));
  const obstacles = cluster.nodeStates.find((state) => state.node === node)?.obstacles ?? [];
  const refusals = [
    ...cluster.nodeStates.flatMap(openOperationRefusals),
    ...obstaclesToRefusals(
      node ?? target,
      obstacles.filter(({ reason }) => reason === 'managed-elsewhere'),
    ),
    ...(remainingVoters.length === 0 ? [onlyMemberRefusal(target)] : []),
    ...leavingMembers
      .filter(({ learner, id }) => !learner && remainingVoters.length > 0 && !keepsQuorum(voters, id))
      .map(({ name, id, node }) =>
        quorumLossRefusal(name || id, remainingVoters, { node, remedy: 'bring back or remove' }),
      ),
  ];
  if (refusals.length > 0) throw combineRefusals('the member cannot be removed', refusals);
  const nodeState = cluster.nodeStates.find(
    (state) => state.node === node && state.etcd !== undefined && state.fencedBy === undefined,
  );
  // A machine that never had an agent is known only by its member's name.
  const machineName = node ?? leavingMembers.find((member) => member.node === undefined && member.name !== '')?.name;
  const hasNoEtcd = cluster.nodeStates.some(
    (state) => state.node === node && state.noEtcd?.reason === 'etcd-not-found',
  );
  const healthyCount = remainingVoters.filter(({ isHealthy }) => isHealthy).length;
  return {
    members: leavingMembers,
    membership,
    ...describeLeavingNode(
      nodeState,
      members.filter((member) => !leavingMembers.includes(member)),
    ),
    wouldSplit: nodeState !== undefined && wouldSplitCluster(nodeState, cluster.view),
    removeFirst: leavingMembers.some(({ learner }) => !learner) && healthyCount < quorumSize(voters.length),
    warnings: [
      ...learnerRestartBugWarnings(remainingVoters),
      ...(remainingVoters.length % 2 === 0 ? [`the remaining ${evenMemberCountWarning(remainingVoters.length)}`] : []),
      ...(machineName !== undefined && nodeState === undefined && !hasNoEtcd
        ? [`${machineName} does not answer, and nothing is stopped there: make sure that it stays off`]
        : []),
    ],
  };
}

/**
 * Finds the node that runs the leaving members, so that its workloads can be stopped. Returns undefined if a remaining
 * member may also run on that node, because we must not stop that member.
 */
function findNodeToStop(
  leavingMembers: readonly MemberOnNode[],
  { members, clusterId }: Membership,
  { nodeStates }: Cluster,
): string | undefined {
  const node = leavingMembers[0]?.node;
  if (node === undefined) return undefined;
  const raft = nodeStates.find((nodeState) => nodeState.node === node)?.raft;
  const possibleMembers =
    raft === undefined ? filterMembersByNode(members, node) : members.filter(({ id }) => id === raft.memberId);
  const isSameCluster = raft === undefined || raft.clusterId === clusterId;
  return isSameCluster &&
    possibleMembers.some(({ id }) => !leavingMembers.some((leavingMember) => leavingMember.id === id))
    ? undefined
    : node;
}

export function unknownMemberFailure(target: string, members: readonly MemberOnNode[]): Failure {
  return wrongUsageFailure({
    reason: 'no-member-here',
    what: `there is no member ${target}, and no member is listed for a node with that name`,
    next: `use one of: ${members.map(({ id, name, node }) => `${id} (${node ?? (name || 'never started')})`).join(', ')}`,
  });
}

export function onlyMemberRefusal(target: string): Failure {
  return refusalFailure({
    reason: 'only-member',
    what: `${target} is the only member: without it there is no cluster`,
    next: soleMemberAdvice(target),
  });
}
