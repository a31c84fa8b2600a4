/**
 * Reads the member list from the healthy members, and maps each member to its node. Pure, except for the requests to
 * the agents.
 */
import type { Message } from '../../../core/advice.ts';
import { omitUndefined } from '../../../core/defined.ts';
import {
  advise,
  Failure,
  refusalFailure,
  type FailureDetails,
  nothingTouched,
  offeredFlags,
} from '../../../core/failure.ts';
import { membersReply, type MemberWithStatus, type MembersReply } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { quorumSize } from '../../../core/quorum.ts';
import { type Cluster, withAnswers } from '../../cluster/cluster.ts';
import { localMemberOfAgent } from '../../cluster/inspect-cluster.ts';
import { dataFacts, inspect, type InspectOptions } from '../../cluster/inspect.ts';
import { mapMembersToNodes } from '../../cluster/join-nodes.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { etcdAuthRefusal } from '../../safety/refusals.ts';
import type { MembershipApiNode } from './plan-rejoin.ts';

export interface MemberOnNode extends MemberWithStatus {
  /** Absent if no node of the installation matches the member. */
  readonly node?: string;
  /** True for a voter that confirms reads, or a learner that answers. */
  readonly isWell: boolean;
}

export interface Membership {
  readonly clusterId: string;
  readonly members: readonly MemberOnNode[];
  /** '0' if there is currently no leader. */
  readonly leader: string;
  /** The node that supplied this member list. Membership changes go through it. */
  readonly through: MembershipApiNode;
}

/**
 * Asks every member for its member list, since the lists may differ.
 * @param wiped nodes to ignore, because they lost their data and started their own clusters.
 */
export async function inspectMembers(
  connection: ClusterConnection,
  options: InspectOptions & { readonly keepsAllData?: boolean },
  wiped: readonly string[] = [],
): Promise<Cluster> {
  const { signal } = options;
  for (const node of wiped) getNodeByName(connection, node);
  // Hashing reads every database, which is worth it only before data is given up.
  const wanted = dataFacts.filter((each) => each !== 'hash' || options.keepsAllData !== true);
  const cluster = await inspect(connection, wanted, options);
  const answering = new Set(cluster.nodeStates.flatMap(({ node, status }) => (status === undefined ? [] : [node])));
  const asked = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => answering.has(name) && !wiped.includes(name)),
  };
  const lists = await memberListsByNode(asked, signal);
  return withAnswers(cluster, (node) => ({ memberList: lists.get(node) }));
}

/** Each member's list of members, by node. Leaves out nodes that do not answer. */
export async function memberListsByNode(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Map<string, MembersReply>> {
  const memberLists = new Map<string, MembersReply>();
  for (const [node, answer] of await askEachAgent(
    connection,
    { target: agentApiPath.members, schema: membersReply },
    signal,
  ))
    if (!(answer instanceof Failure)) memberLists.set(node, answer);
  return memberLists;
}

/**
 * The member list according to a member that has quorum and is not on the node `without`.
 * @throws {Failure} `no-quorum`, `only-member`, `two-clusters`; exit code 5.
 */
export function readMembership(cluster: Cluster, without?: string): Membership {
  const candidates = [...cluster.memberLists]
    .filter(([node, list]) => node !== without && localMemberOfAgent(list)?.status?.readMs !== undefined)
    .sort(
      ([one, list], [other, otherList]) => Number(leads(otherList)) - Number(leads(list)) || (one < other ? -1 : 1),
    );
  // A node that started over or was forced keeps the cluster's ID, and leads itself.
  const { others, likeliest } = cluster.view;
  const apartFromCluster = others.flatMap((group) => (group === likeliest ? [] : group.nodes));
  const first = candidates.find(([node]) => !apartFromCluster.includes(node)) ?? candidates[0];
  if (first === undefined) throw noQuorum(cluster, without);
  const apart = candidates.find(([, { etcdClusterId }]) => etcdClusterId !== first[1].etcdClusterId);
  if (apart !== undefined) throw twoClusters(first, apart, without);
  const [node, list] = first;
  const own = localMemberOfAgent(list);
  if (own?.status === undefined) throw noQuorum(cluster, without);
  const nodeOf = mapMembersToNodes(list, cluster.nodes, new Map(cluster.nodeStates.map((each) => [each.node, each])));
  return {
    clusterId: list.etcdClusterId,
    leader: own.status.leader,
    members: list.members.map((member) => {
      const on = nodeOf.get(member.id);
      return { ...member, isWell: isWell(member), ...omitUndefined({ node: on }) };
    }),
    through: {
      node,
      name: own.name,
      dbSizeBytes: own.status.dbSizeBytes,
      url: own.clientUrls[0] ?? own.endpoint ?? '',
    },
  };
}

/** The members mapped to a node, by their peer URLs (which are unique) or else by name or address. */
export function filterMembersByNode(members: readonly MemberOnNode[], node: string): MemberOnNode[] {
  return members.filter((member) => member.node === node);
}

/** The member's name, or its ID if it has never started. */
export function nameOf({ name, id }: MemberOnNode): string {
  return name || id;
}

function isWell({ learner, status }: MemberWithStatus): boolean {
  return status !== undefined && status.leader !== '0' && (learner || status.readMs !== undefined);
}

function leads(list: MembersReply): boolean {
  return localMemberOfAgent(list)?.status?.leader === list.memberId;
}

/**
 * Refuses if the node has the only member of a healthy cluster. Doesn't apply if other nodes have data or are silent,
 * since this node may then have been wiped.
 */
function onlyMember({ memberLists, nodeStates, unreached }: Cluster, node: string | undefined): Failure | undefined {
  const list = node === undefined ? undefined : memberLists.get(node);
  if (node === undefined || list?.members.length !== 1 || localMemberOfAgent(list)?.status?.readMs === undefined)
    return undefined;
  const hasData = nodeStates.some(
    (each) => each.node !== node && each.fencedBy === undefined && each.places?.hasMember,
  );
  if (hasData || unreached.size > 0) return undefined;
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

function noQuorum(cluster: Cluster, without: string | undefined): Failure {
  const otherReason = onlyMember(cluster, without) ?? etcdAuthRefusal(cluster.nodeStates);
  if (otherReason !== undefined) return otherReason;
  const { memberLists, nodeStates } = cluster;
  const others = nodeStates.filter(({ node }) => node !== without);
  return refusalFailure({
    reason: 'no-quorum',
    what:
      nodeStates.length + memberLists.size === 0
        ? 'no agent answers, so it is unknown whether etcd has a quorum'
        : `no member${without === undefined ? '' : ' on another node'} serves consistent reads: changing members requires a quorum`,
    why:
      others.length === 0
        ? undefined
        : others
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

function twoClusters(one: NodeAndList, other: NodeAndList, without: string | undefined): Failure {
  return refusalFailure({
    reason: 'two-clusters',
    what: `${one[0]} and ${other[0]} are in two separate clusters, both active`,
    why: `${one[0]} is in ${one[1].etcdClusterId}, ${other[0]} in ${other[1].etcdClusterId}`,
    ...twoClustersAdvice(one, other, without),
  });
}

/**
 * If one of the two clusters has a single member, that node was probably wiped, but only the user can
 * confirm it.
 */
function twoClustersAdvice(
  one: NodeAndList,
  other: NodeAndList,
  without: string | undefined,
): Pick<FailureDetails, 'next' | 'overrule'> {
  const [alone, ...more] = [one, other].filter(([, { members }]) => members.length === 1);
  if (alone === undefined || more.length > 0)
    return { next: advise`${nothingTouched}; find out which one the API servers have used: $ kubectl etcd status` };
  const [node] = alone;
  const when = `if ${node} lost its data and started over`;
  return without === undefined
    ? { next: advise`${nothingTouched}; ${when}: $ kubectl etcd member rejoin ${node}` }
    : {
        next: advise`${nothingTouched}; ${when}: try again with ${offeredFlags(['--wiped', node])}`,
        overrule: { when, flags: ['--wiped', node] },
      };
}

/**
 * The refusal for when too few healthy voters would remain. It says why each voter counts as unhealthy, because a voter
 * may only be busy.
 */
export function quorumLossRefusal(
  leaving: string,
  staying: readonly MemberOnNode[],
  { node, way }: { readonly node: string | undefined; readonly way: 'bring back' | 'bring back or remove' },
): Failure {
  const ill = staying.filter(({ isWell }) => !isWell);
  return refusalFailure({
    reason: 'would-lose-quorum',
    node,
    what: `without ${leaving} the others would lose quorum`,
    why: [
      `${staying.length - ill.length} of the ${staying.length} remaining members are healthy, and ${quorumSize(staying.length)} are needed`,
      ...ill.map((member) => `${nameOf(member)}: ${member.error ?? 'it answers, but does not serve consistent reads'}`),
    ].join('\n'),
    next: advise`${nothingTouched}; if the unhealthy members are only busy, run this again; otherwise ${way} ${ill.map(nameOf).join(', ')} first`,
  });
}
