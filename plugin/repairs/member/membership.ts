/**
 * Reads the member list from the healthy members, and maps each member to its node. Pure, except for the requests to
 * the agents.
 */
import { activeFences } from '../../../core/cluster/access/register.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import {
  advise,
  Failure,
  refusalFailure,
  type FailureDetails,
  nothingTouched,
  offeredFlags,
} from '../../../core/base/errors/failure.ts';
import { isMemberHealthy, type MemberWithStatus, type MembersReply } from '../../../core/base/protocol/messages.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import { type Cluster, withAnswers } from '../../cluster/cluster.ts';
import { localMemberOfAgent } from '../../cluster/inspect-cluster.ts';
import { dataFacts, inspect, type InspectOptions } from '../../cluster/inspect.ts';
import { mapMembersToNodes } from '../../cluster/member-nodes.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { formatCount } from '../../report/format-count.ts';
import { etcdAuthRefusal } from '../../safety/refusals.ts';
import type { MembershipApiNode } from './plan-rejoin.ts';

export interface MemberOnNode extends MemberWithStatus {
  /** Absent if no node of the installation matches the member. */
  readonly node?: string;
  /** True for a voter that confirms reads, or a learner that answers. */
  readonly isHealthy: boolean;
}

export interface Membership {
  readonly clusterId: string;
  readonly members: readonly MemberOnNode[];
  /** The leader's member ID, or '0' if there is currently no leader. */
  readonly leader: string;
  /** The node that supplied this member list. Membership changes go through it. */
  readonly viaNode: MembershipApiNode;
}

/**
 * Asks every member for its member list, since the lists may differ.
 * @param wipedNodes nodes to ignore, because they lost their data and started their own clusters.
 */
export async function inspectMembers(
  connection: ClusterConnection,
  options: InspectOptions & { readonly keepsAllData?: boolean },
  wipedNodes: readonly string[] = [],
): Promise<Cluster> {
  const { signal } = options;
  for (const node of wipedNodes) getNodeByName(connection, node);
  // Hashing reads every database in full, so skip it unless the caller may discard data.
  const factNames = dataFacts.filter((fact) => fact !== 'hash' || options.keepsAllData !== true);
  const cluster = await inspect(connection, factNames, options);
  const answeringNodes = new Set(
    cluster.nodes.flatMap(({ name, state, unread }) =>
      state?.status !== undefined || unread.state?.reason === 'needs-node' ? name : [],
    ),
  );
  const narrowedConnection = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => answeringNodes.has(name) && !wipedNodes.includes(name)),
  };
  const lists = await memberListsByNode(narrowedConnection, signal);
  return withAnswers(cluster, (node) => ({ memberList: lists.get(node) }));
}

/** Each member's list of members, by node. Leaves out nodes that do not answer. */
export async function memberListsByNode(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Map<string, MembersReply>> {
  const memberLists = new Map<string, MembersReply>();
  for (const [node, reply] of await askEachAgent(connection, agentApi.members.request(), signal)) {
    if (!(reply instanceof Failure)) memberLists.set(node, reply);
  }
  return memberLists;
}

/**
 * The member list according to a member that has quorum and is not on `excludedNode`.
 * @throws {Failure} `no-quorum`, `only-member`, `two-clusters`; exit code 5.
 */
export function readMembership(cluster: Cluster, excludedNode?: string): Membership {
  const candidates = [...cluster.memberLists]
    .filter(([node, list]) => node !== excludedNode && localMemberOfAgent(list)?.status?.readMs !== undefined)
    .sort(
      ([node, list], [otherNode, otherList]) =>
        Number(isLeader(otherList)) - Number(isLeader(list)) || (node < otherNode ? -1 : 1),
    );
  // Prefer a node of the main cluster. A node that started empty or used --force-new-cluster would look like a good
  // candidate, because it keeps the cluster's ID and is its own leader.
  const { others: otherGroups, likeliest: mainGroup } = cluster.view;
  const outsiderNodes = otherGroups.flatMap((group) => (group === mainGroup ? [] : group.nodes));
  const chosenEntry = candidates.find(([node]) => !outsiderNodes.includes(node)) ?? candidates[0];
  if (chosenEntry === undefined) throw noQuorumRefusal(cluster, excludedNode);
  const otherClusterEntry = candidates.find(([, { etcdClusterId }]) => etcdClusterId !== chosenEntry[1].etcdClusterId);
  if (otherClusterEntry !== undefined) throw twoClustersRefusal(chosenEntry, otherClusterEntry, excludedNode);
  const [node, list] = chosenEntry;
  const localMember = localMemberOfAgent(list);
  if (localMember?.status === undefined) throw noQuorumRefusal(cluster, excludedNode);
  const nodeByMemberId = mapMembersToNodes(
    list,
    cluster.nodes,
    new Map(cluster.nodeStates.map((state) => [state.node, state])),
  );
  return {
    clusterId: list.etcdClusterId,
    leader: localMember.status.leader,
    members: list.members.map((probedMember) => {
      const member = asSeenByOwnAgent(probedMember, list, cluster) ?? probedMember;
      const memberNode = nodeByMemberId.get(member.id);
      return { ...member, isHealthy: isMemberHealthy(member), ...omitUndefined({ node: memberNode }) };
    }),
    viaNode: {
      node,
      name: localMember.name,
      dbSizeBytes: localMember.status.dbSizeBytes,
      url: localMember.clientUrls[0] ?? localMember.endpoint ?? '',
    },
  };
}

/**
 * The member as its own agent sees it, if the node that supplied `list` can't query it. Its advertised client URL need
 * not work, because the steps can go through that agent too.
 */
function asSeenByOwnAgent(
  { id, status, otherCluster }: MemberWithStatus,
  list: MembersReply,
  { memberLists }: Cluster,
): MemberWithStatus | undefined {
  if (status !== undefined || otherCluster !== undefined) return undefined;
  const clusterOf = ({ etcdClusterId, members }: MembersReply) =>
    [etcdClusterId, ...members.map((member) => member.id).sort()].join();
  const ownList = [...memberLists.values()].find(
    (other) => other.memberId === id && clusterOf(other) === clusterOf(list),
  );
  const member = ownList && localMemberOfAgent(ownList);
  return member?.status?.readMs === undefined ? undefined : member;
}

/** The members mapped to a node, by their peer URLs (which are unique) or else by name or address. */
export function filterMembersByNode(members: readonly MemberOnNode[], node: string): MemberOnNode[] {
  return members.filter((member) => member.node === node);
}

/** The member's name, or its ID if it has never started. */
export function nameOf({ name, id }: MemberOnNode): string {
  return name || id;
}

function isLeader(list: MembersReply): boolean {
  return localMemberOfAgent(list)?.status?.leader === list.memberId;
}

/**
 * Refuses if the node has the only member of a healthy cluster. Doesn't apply if other nodes have data or are silent,
 * since this node may then have been wiped.
 */
function onlyMemberRefusal(
  { memberLists, nodeStates, unreachableNodes }: Cluster,
  node: string | undefined,
): Failure | undefined {
  const list = node === undefined ? undefined : memberLists.get(node);
  if (node === undefined || list?.members.length !== 1 || localMemberOfAgent(list)?.status?.readMs === undefined) {
    return undefined;
  }
  const otherNodeHasData = nodeStates.some(
    (state) => state.node !== node && state.fencedBy === undefined && state.places?.hasMember,
  );
  if (otherNodeHasData || unreachableNodes.size > 0) return undefined;
  return refusalFailure({
    reason: 'only-member',
    what: 'this node has the only member, so there is no other copy of its data',
    node,
    next: soleMemberAdvice(node),
  });
}

/** Advice on replacing or moving a cluster's only member. */
export function soleMemberAdvice(target: string): Message {
  return advise`${nothingTouched}; add another first: $ kubectl etcd member add NEW; then: $ kubectl etcd member remove ${target}`;
}

function noQuorumRefusal(cluster: Cluster, excludedNode: string | undefined): Failure {
  const specificRefusal = onlyMemberRefusal(cluster, excludedNode) ?? etcdAuthRefusal(cluster.nodeStates);
  if (specificRefusal !== undefined) return specificRefusal;
  const { memberLists, nodeStates } = cluster;
  const otherNodeStates = nodeStates.filter(({ node }) => node !== excludedNode);
  return refusalFailure({
    reason: 'no-quorum',
    what:
      nodeStates.length + memberLists.size === 0
        ? 'no agent answers, so it is unknown whether etcd has a quorum'
        : `no member${excludedNode === undefined ? '' : ' on another node'} serves consistent reads: changing members requires a quorum`,
    why:
      otherNodeStates.length === 0
        ? undefined
        : otherNodeStates
            .map(({ node, silent, noEtcd }) =>
              memberLists.has(node)
                ? `${node}: no quorum`
                : `${node}: ${silent?.why ?? silent?.what ?? noEtcd?.what ?? 'it does not answer'}`,
            )
            .join('\n'),
    next: advise`${nothingTouched}; $ kubectl etcd status`,
  });
}

type NodeAndList = readonly [string, MembersReply];

function twoClustersRefusal(first: NodeAndList, second: NodeAndList, excludedNode: string | undefined): Failure {
  return refusalFailure({
    reason: 'two-clusters',
    what: `${first[0]} and ${second[0]} are in two separate clusters, both active`,
    why: `${first[0]} is in ${first[1].etcdClusterId}, ${second[0]} in ${second[1].etcdClusterId}`,
    ...twoClustersAdvice(first, second, excludedNode),
  });
}

/**
 * If one of the two clusters has a single member, that node was probably wiped, but only the user can
 * confirm it.
 */
function twoClustersAdvice(
  first: NodeAndList,
  second: NodeAndList,
  excludedNode: string | undefined,
): Pick<FailureDetails, 'next' | 'overrule'> {
  const [singleMemberCluster, ...otherSingles] = [first, second].filter(([, { members }]) => members.length === 1);
  if (singleMemberCluster === undefined || otherSingles.length > 0) {
    return { next: advise`${nothingTouched}; find out which one the API servers have used: $ kubectl etcd status` };
  }
  const [node] = singleMemberCluster;
  const condition = `if ${node} lost its data and started over`;
  return excludedNode === undefined
    ? { next: advise`${nothingTouched}; ${condition}: $ kubectl etcd member rejoin ${node}` }
    : {
        next: advise`${nothingTouched}; ${condition}: try again with ${offeredFlags(['--wiped', node])}`,
        overrule: { when: condition, flags: ['--wiped', node] },
      };
}

/**
 * The refusal for when too few healthy voters would remain. It says why each voter counts as unhealthy, because a voter
 * may only be busy.
 */
export function quorumLossRefusal(
  leavingName: string,
  remainingVoters: readonly MemberOnNode[],
  { node, remedy }: { readonly node: string | undefined; readonly remedy: 'bring back' | 'bring back or remove' },
): Failure {
  const unhealthyVoters = remainingVoters.filter(({ isHealthy }) => !isHealthy);
  return refusalFailure({
    reason: 'would-lose-quorum',
    node,
    what: `without ${leavingName} the others would lose quorum`,
    why: [
      `that would leave ${formatCount(remainingVoters.length - unhealthyVoters.length, 'healthy member')} of ${remainingVoters.length}, and a quorum needs ${quorumSize(remainingVoters.length)}`,
      ...unhealthyVoters.map(
        (member) => `${nameOf(member)}: ${member.error ?? 'it answers, but does not serve consistent reads'}`,
      ),
    ].join('\n'),
    next: advise`${nothingTouched}; if the unhealthy members are only busy, run this again; otherwise ${remedy} ${unhealthyVoters.map(nameOf).join(', ')} first`,
  });
}

/**
 * The other nodes that take part in a join. A fenced node would refuse the plan, and so may one that has no member and
 * learns of its fence only when the plan installs its agent.
 */
export function otherNodesOfJoin(node: string, cluster: Cluster, members: readonly MemberOnNode[]): NodeState[] {
  const fences = cluster.nodes.flatMap(({ access }) => activeFences(access?.register ?? {}));
  const isLeftOut = (name: string) =>
    fences.some((fence) => fence.node === name) && filterMembersByNode(members, name).length === 0;
  return cluster.nodeStates.filter(
    (state) => state.node !== node && state.fencedBy === undefined && !isLeftOut(state.node),
  );
}
