/** Plans how a member joins on a node, from the checked facts. Pure. */
import type { Message } from '../../../core/advice.ts';
import { advise } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { Phase, Plan } from '../../../core/operation/plan.ts';
import { isEtcd, isControlPlane } from '../../../core/operation/workload.ts';
import { formatNodeFileUrl } from '../../../core/protocol/found-backups.ts';
import {
  membershipAssumptions,
  nodeUnchangedAssumptions,
  withPreconditions,
  sameMemberAssumptions,
} from '../../operation/assumptions.ts';
import { operationDirectories, planHeader, type PlanOrigin } from '../../operation/plan-parts.ts';
import type { RejoinCheckResult } from './check-rejoin.ts';
import { filterMembersByNode, type MemberOnNode } from './membership.ts';
import { preparationPhases, buildRejoinPhases } from './plan-rejoin.ts';
import { watchPhases, retiredMachineAdvice } from './plan-remove.ts';
import { buildReplacementPhases, type LeavingMember } from './plan-replace.ts';
import { electionWaitPhases } from './settle-first.ts';
import { planEtcdServersUpdate, type EtcdServersUpdate, usesOtherMember } from './update-etcd-servers.ts';
import { initialClusterEntry, planInitialClusterUpdate, type InitialClusterUpdate } from './update-initial-cluster.ts';
import type { Cluster } from '../../cluster/cluster.ts';

export interface JoinSpec {
  readonly kind: 'rejoin' | 'member-add' | 'replace';
  /** The member on another node that is being replaced, if any. */
  readonly leaving: LeavingMember | undefined;
}

export interface JoinPlanInput extends PlanOrigin {
  readonly checked: RejoinCheckResult;
  readonly inspection: Cluster;
  /** Sentences describing writes that only this node has. */
  readonly apart: readonly string[];
  /** Set if the members hold different data, so that the node's API server may have cached wrong objects. */
  readonly hasDifferentData?: boolean;
}

/** Plans the join. Every answering node takes part, so that none of them can start another operation meanwhile. */
export function planJoin(
  { kind, leaving }: JoinSpec,
  { checked, inspection, now, apart, hasDifferentData = false, id, by, cluster }: JoinPlanInput,
): Plan {
  const target = checked.facts.node.name;
  const { told, truth } = updateOthers({ checked, inspection, id, leaving, kind });
  const needsRestart = told.etcdServers !== undefined || hasDifferentData || apart.length > 0;
  const onlyEtcd = !needsRestart && controlPlaneKeepsServing(checked, inspection);
  const workloads = checked.facts.node.workloads.filter((each) => !onlyEtcd || isEtcd(each));
  const facts = { ...checked.facts, node: { ...checked.facts.node, workloads }, id, by, etcdServers: told.etcdServers };
  // A rejoin doesn't change the set of members. Only the API servers of an external etcd need an update, because a
  // recovery removes lost members from their --etcd-servers.
  const isExternal = inspection.nodeStates.some(
    ({ noEtcd, node }) => noEtcd?.reason === 'etcd-external' && node !== target,
  );
  const others = kind !== 'rejoin' ? [told, truth] : isExternal ? [told] : [];
  const through = inspection.nodeStates.filter(({ node }) => node === facts.through.node);
  return {
    ...planHeader(kind, titleOf({ kind, leaving }, target), { id, now, by, cluster }),
    nodes: inspection.nodeStates
      .filter(({ node, fencedBy }) => node === target || fencedBy === undefined)
      .map(({ node }) => node)
      .sort(),
    phases: withAssumptions(
      [
        ...preparationPhases(facts),
        ...quorumPhases(checked),
        ...(leaving === undefined
          ? [...buildRejoinPhases(facts), ...others.flatMap(({ phases }) => phases)]
          : [
              ...buildReplacementPhases(facts, leaving, told.phases),
              ...watchPhases(leaving, { by, through }),
              ...truth.phases,
            ]),
      ],
      checked,
      inspection.nodeStates,
    ),
    aftermath: [
      ...apart.map((what) => ({ what, next: compareOldDataAdvice(id, checked.facts.node) })),
      ...checked.aftermath,
      ...(leaving === undefined ? [] : aftermathOf(leaving, isExternal)),
      ...others.flatMap(({ aftermath }) => aftermath),
    ],
  };
}

/**
 * Until the new member joins, the member list must be unchanged and a quorum must remain. After that, only the
 * cluster's identity must stay the same.
 */
function withAssumptions(
  phases: readonly Phase[],
  { facts, membership }: RejoinCheckResult,
  nodeStates: readonly NodeState[],
): Phase[] {
  const add = phases.findIndex(({ name }) => name === 'add');
  const leaving = facts.stale.map(({ id }) => id);
  const before = [
    ...membershipAssumptions(facts.through.node, membership, leaving),
    ...nodeStates
      .filter(({ node }) => node === facts.node.name)
      .flatMap((nodeState) => nodeUnchangedAssumptions(nodeState)),
  ];
  const after = nodeStates.filter(({ node }) => node === facts.through.node).flatMap(sameMemberAssumptions);
  return withPreconditions(phases, ({ touches }, index) => (touches !== true ? [] : index < add ? before : after));
}

/**
 * Waits for a stable quorum before stopping the rejoining node's old voter. Not needed if that member is removed first,
 * since the removal itself requires a quorum.
 */
function quorumPhases({
  facts: { stale, removeFirst = false, through },
  membership: { members },
}: RejoinCheckResult): Phase[] {
  const isStale = ({ id }: MemberOnNode) => stale.some((gone) => gone.id === id);
  const stopsVoter = members.some((member) => isStale(member) && !member.learner);
  return stopsVoter && !removeFirst
    ? electionWaitPhases(
        through.node,
        members.filter((member) => !isStale(member)),
      )
    : [];
}

function titleOf({ kind, leaving }: JoinSpec, target: string): string {
  if (kind === 'rejoin') return `rejoin ${target}`;
  if (kind === 'member-add') return `add a member on ${target}`;
  return leaving === undefined
    ? `replace the member on ${target}`
    : `replace the member on ${leaving.node} with one on ${target}`;
}

/** Plans the updates to the API servers' --etcd-servers and the other nodes' --initial-cluster. */
function updateOthers({
  checked: { facts, membership },
  inspection,
  id,
  leaving,
  kind,
}: Pick<JoinPlanInput, 'checked' | 'inspection' | 'id'> & JoinSpec): {
  readonly told: EtcdServersUpdate;
  readonly truth: InitialClusterUpdate;
} {
  const { name: target, etcd } = facts.node;
  const { members, leader } = membership;
  const gone = new Set([...facts.stale, ...(leaving?.members ?? [])].map((member) => member.id));
  const staying = members.filter((member) => !gone.has(member.id));
  const there = inspection.nodeStates.filter(({ fencedBy }) => fencedBy === undefined);
  const joined = { ...etcd, node: target, clientUrls: etcd.advertisedClientUrls };
  return {
    told: planEtcdServersUpdate(
      { before: members, after: [...staying, joined], isReturn: kind === 'rejoin' },
      // Skip the leaving node, whose API server is stopped along with its member.
      {
        id,
        started: target,
        touches: true,
        servesNewData: true,
        nodeStates: inspection.nodeStates.filter(
          ({ node, fencedBy }) => node === target || (fencedBy === undefined && node !== leaving?.node),
        ),
      },
    ),
    truth: planInitialClusterUpdate({
      before: members,
      id,
      leader: members.find((member) => member.id === leader)?.node,
      members: [...staying, joined].map(initialClusterEntry),
      allWell: staying.every(({ isWell }) => isWell),
      nodeStates: there.filter(({ node }) => node !== target && filterMembersByNode(staying, node).length > 0),
    }),
  };
}

function aftermathOf({ node, nodeState }: LeavingMember, isExternal: boolean): NonNullable<Plan['aftermath']> {
  if (isExternal) return [retiredMachineAdvice(node)];
  if (nodeState === undefined)
    return [
      {
        what: `${node} was not stopped, so make sure that it stays off. Its member has left the cluster and cannot return`,
        next: advise`$ kubectl delete node ${node}`,
      },
    ];
  return [
    {
      what: `the control plane on ${node} is stopped for good, because its API server used only the removed member`,
      next: advise`to retire the node, run there: $ kubeadm reset; or: $ kubectl delete node ${node}`,
    },
  ];
}

function compareOldDataAdvice(id: string, { name, places }: RejoinCheckResult['facts']['node']): Message {
  const old = formatNodeFileUrl(name, `${operationDirectories(id, places).besideData}/old`);
  return advise`see which objects differ: $ kubectl etcd snapshot diff ${old}; get one back: $ kubectl etcd snapshot put-back --snapshot ${old} KIND/NAME -n NAMESPACE`;
}

/** Whether the joining node's control plane can be left alone, because its API server also uses a healthy member. Pure. */
export function controlPlaneKeepsServing(
  { facts: { node, stale, setup }, membership }: RejoinCheckResult,
  { nodeStates, memberLists }: Cluster,
): boolean {
  const nodeState = nodeStates.find((each) => each.node === node.name);
  if (nodeState === undefined) return false;
  const { etcdServers, raft, damage } = nodeState;
  // The kubelet keeps a static pod running, but a unit may be stopped, and then relies on the plan to start it.
  const runs =
    etcdServers?.workload.by === 'static-pod' &&
    node.fencedBy === undefined &&
    node.parked?.some(isControlPlane) !== true;
  const clusterIds = [memberLists.get(node.name)?.etcdClusterId, raft?.clusterId];
  // Only a restart empties the API server's cache of what it has read from such a member.
  const mayHaveWrongData =
    damage !== undefined ||
    node.wouldSplit === true ||
    clusterIds.some((id) => id !== undefined && id !== membership.clusterId);
  if (!runs || mayHaveWrongData || (setup?.exchanged ?? []).length > 0) return false;
  const staying = membership.members.filter(({ id }) => !stale.some((gone) => gone.id === id));
  return usesOtherMember(
    nodeState,
    staying.filter(({ isWell, learner }) => isWell && !learner),
  );
}
