/** Checks whether a node can join or rejoin, finding every obstacle before anything is touched. Pure. */
import { inLines } from '../../../core/advice.ts';
import { isEmptyCopy } from '../../../core/cluster-view/compare-data.ts';
import { advise, refusalFailure, type Failure, nothingTouched, offeredFlags } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { isEtcd } from '../../../core/operation/workload.ts';
import { quorumSize } from '../../../core/quorum.ts';
import { evenMemberCountWarning } from '../../report/even-count.ts';
import { combineRefusals, obstaclesToRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import { shouldJoinAsLearner, learnerRestartBugWarnings } from './by-version.ts';
import { memberExists, nameTaken, urlTaken } from './check-identity.ts';
import { additionReasons, quorumReasons } from './check-others.ts';
import { findCopiedMember, staleNameRefusal, takeoverNotice } from './copied-member.ts';
import type { JoiningNode } from './inspect-joining-node.ts';
import {
  filterMembersByNode,
  readMembership,
  type MembersInspection,
  type Membership,
  type MemberOnNode,
} from './membership.ts';
import type { RejoinPlanInput } from './plan-rejoin.ts';
import { toRejoiningNode, type RejoiningNode } from './rejoining-node.ts';

export interface RejoinCheckResult {
  readonly facts: Omit<RejoinPlanInput, 'id' | 'by'>;
  readonly membership: Membership;
  readonly warnings: readonly string[];
  /** What is left to do on other nodes. */
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

/** Describes which member the new one replaces. */
export interface JoinReplacementOptions {
  /**
   * `own`: replaces the joining node's old member. `none`: replaces no member, and the node must not have one. An
   * object: replaces the member on the named node.
   */
  readonly replaces: 'own' | 'none' | { readonly node: string; readonly whenAdded: boolean };
  /** What the node lacks, and what an earlier operation set aside there. */
  readonly host?: Pick<JoiningNode, 'setup' | 'parked'>;
}

/** @throws {Failure} exit code 5, with every reason. */
export function checkRejoin(
  target: string,
  inspection: MembersInspection,
  { replaces, host }: JoinReplacementOptions = { replaces: 'own' },
): RejoinCheckResult {
  const unreached = inspection.unreached.get(target);
  if (unreached !== undefined) throw notReached(target, unreached);
  const nodeState = inspection.nodeStates.find(({ node }) => node === target);
  if (nodeState === undefined) throw notReached(target, undefined);
  const leavingNode = typeof replaces === 'string' ? target : replaces.node;
  const membership = readMembership(inspection, leavingNode);
  const { members, through } = membership;
  // A member that leaves only after the new one has joined still counts for now.
  const leavesLater = typeof replaces !== 'string' && replaces.whenAdded;
  const copied = findCopiedMember(nodeState, members, inspection.nodeStates);
  if (copied !== undefined && !(copied.isTakenOver && replaces === 'own')) throw staleNameRefusal(target, copied);
  const listed = leavesLater ? [] : filterMembersByNode(members, leavingNode);
  // A member that was taken over leaves last, because the other removal may need its vote.
  const stale = copied === undefined ? listed : [...listed.filter((each) => each !== copied.member), copied.member];
  const others = members.filter((member) => !stale.includes(member));
  const node = toRejoiningNode(nodeState, inspection.view, host?.parked);
  const reasons = [
    ...largerCluster(inspection, membership),
    ...(replaces === 'own' ? [] : memberExists(target, members)),
    ...nameTaken(node, others),
    ...urlTaken(node, others, host?.setup.draft !== undefined),
    ...inspection.nodeStates.flatMap(openOperationRefusals),
    ...obstaclesToRefusals(target, nodeState.obstacles),
    ...(hasUneditableFlags(node) ? [uneditableFlagsRefusal(target)] : []),
    ...walMountPointRefusals(nodeState),
    ...(replaces === 'none' || leavesLater ? [] : quorumReasons(leavingNode, members, stale)),
    ...additionReasons({ others, stale, through, view: inspection.view }),
  ];
  if (reasons.length > 0) throw combineRefusals('the node cannot be brought back', reasons);
  const voters = members.filter(({ learner }) => !learner);
  const well = others.filter(({ learner, isWell }) => !learner && isWell).length;
  const isDamaged = inspection.nodeStates.some((each) => each.node === leavingNode && each.damage !== undefined);
  const aftermath = copied === undefined ? [] : [takeoverNotice(target, copied)];
  return {
    facts: {
      node,
      through,
      stale: stale.map(({ id, name, peerUrls }) => ({
        id,
        name: id === copied?.member.id ? copied.original.name : name,
        peerUrls,
      })),
      others,
      ...(host === undefined ? {} : { setup: host.setup }),
      asLearner: shouldJoinAsLearner(members.flatMap(({ status }) => status?.version ?? [])),
      removeFirst: stale.some(({ learner }) => !learner) && well < quorumSize(voters.length),
    },
    membership,
    aftermath,
    warnings: [
      ...aftermath.map(({ what }) => what),
      ...evenNumber(voters, stale, leavesLater),
      ...ownCluster(target, inspection, membership),
      ...(stale.length === 0 ? [] : learnerRestartBugWarnings(others)),
      ...listed
        .filter(({ isWell, learner, status }) => isWell && !isDamaged && !learner && status?.errors.length === 0)
        .map(({ name }) => `member ${name} seems healthy: its data is replaced anyway`),
    ],
  };
}

/**
 * Refuses to join a node to a smaller cluster. A wiped node may run an empty cluster that looks healthy, and joining
 * that would set real data aside.
 */
function largerCluster({ nodeStates, dropped = [] }: MembersInspection, membership: Membership): Failure[] {
  const { members, through } = membership;
  const mayGo = new Set([...ancestorClusterIds(membership.clusterId, nodeStates), ...dropped]);
  return nodeStates.flatMap(({ node, fencedBy, raft, data, members: known = [] }) => {
    if (raft === undefined || fencedBy !== undefined || mayGo.has(raft.clusterId)) return [];
    if (known.length <= members.length || (data?.own !== undefined && isEmptyCopy(data.own))) return [];
    const when = 'if the running cluster was restored by hand and is the right one';
    return [
      refusalFailure({
        reason: 'larger-cluster',
        node,
        what: `its data is from another cluster, which has ${known.length} members: ${known.map(({ name, id }) => name || id).join(', ')}`,
        why: `the cluster that answers, on ${through.node}, has ${members.length}. A node that lost its disk may have started a new, empty cluster`,
        next: inLines([
          advise`${nothingTouched}; see how to bring back the larger cluster: $ kubectl etcd doctor`,
          advise`${when}, try again with ${offeredFlags(['--drop-cluster', raft.clusterId])}`,
        ]),
        overrule: { when, flags: ['--drop-cluster', raft.clusterId] },
      }),
    ];
  });
}

/** The clusters that the user has dropped, or has replaced with one of our operations. */
export function givenUpClusterIds(
  { clusterId }: Membership,
  { nodeStates, dropped = [] }: MembersInspection,
): string[] {
  return [...ancestorClusterIds(clusterId, nodeStates)].slice(1).concat(dropped);
}

/** The IDs of this cluster and of all clusters that it replaced through earlier operations. */
export function ancestorClusterIds(clusterId: string, nodeStates: readonly NodeState[]): ReadonlySet<string> {
  const links = nodeStates.flatMap(({ succeeded = [] }) => succeeded);
  const found = new Set([clusterId]);
  // The set grows during iteration.
  for (const id of found) for (const { from, to } of links) if (to === id) found.add(from);
  return found;
}

/** Warns if the node has started a separate cluster, because anything written to that cluster will be set aside. */
function ownCluster(target: string, { memberLists }: MembersInspection, { clusterId }: Membership): string[] {
  const own = memberLists.get(target)?.etcdClusterId;
  if (own === undefined || own === clusterId) return [];
  return [`${target} has its own cluster, ${own}: what was written there is moved aside too`];
}

/** Warns about an even number of voters: four tolerate no more failures than three. */
function evenNumber(voters: readonly MemberOnNode[], stale: readonly MemberOnNode[], leavesLater: boolean): string[] {
  const after = voters.filter(({ id }) => !stale.some((gone) => gone.id === id)).length + (leavesLater ? 0 : 1);
  if (after % 2 === 1 || after === voters.length) return [];
  return [`the resulting ${evenMemberCountWarning(after)}`];
}

/** Whether etcd's flags are on a systemd unit's command line, where we can't rewrite them. */
export function hasUneditableFlags({ workloads }: Pick<RejoiningNode, 'workloads'>): boolean {
  return workloads.some((each) => isEtcd(each) && each.by === 'systemd' && each.configuration === undefined);
}

export function uneditableFlagsRefusal(node: string): Failure {
  return refusalFailure({
    reason: 'host-not-supported',
    node,
    what: 'etcd is a systemd service here, with flags on its command line that would have to be rewritten',
    next: advise`${nothingTouched}; replace --initial-cluster and --initial-cluster-state with ETCD_INITIAL_CLUSTER and ETCD_INITIAL_CLUSTER_STATE in an EnvironmentFile of the unit`,
  });
}

/**
 * Refuses if the WAL directory is a mount point. etcd replaces that directory when it starts a new log, and with a
 * mount point it empties the directory and then fails (etcd#20218).
 * @param instead an alternative to suggest.
 */
export function walMountPointRefusals({ node, etcd, places }: NodeState, instead = ''): Failure[] {
  if (places?.walIsMounted !== true) return [];
  return [
    refusalFailure({
      reason: 'wal-dir-mounted',
      node,
      what: `etcd cannot start a new write-ahead log in ${places.walDir ?? ''}, as that is a mount point${instead}`,
      why: 'etcd would empty the directory, and then fail to replace it (etcd#20218)',
      next: advise`${nothingTouched}; set --wal-dir in ${etcd?.source ?? "etcd's manifest"} to a directory inside the mount point; then try again`,
    }),
  ];
}

function notReached(node: string, failure: Failure | undefined): Failure {
  return refusalFailure({
    reason: 'node-not-reached',
    node,
    what: 'its agent does not answer, so the node cannot rejoin',
    why: failure?.message,
    next: failure?.advice,
  });
}
