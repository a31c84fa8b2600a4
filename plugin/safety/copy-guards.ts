/**
 * Guards for the running cluster that a new member copies its data from. Each guard receives one node of that cluster.
 */
import { votersOf } from '../../core/cluster/view/member-groups.ts';
import { nodeOfMember } from '../../core/cluster/view/node-of-member.ts';
import { memberGroupOfNode } from '../../core/cluster/view/view.ts';
import { advise, nothingTouched } from '../../core/base/errors/failure.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import { type Guard, type GuardContext, refuse } from './guard.ts';

/** The voters that the new member joins. `state` is absent if a voter's agent doesn't answer. */
export function remainingVoters(
  { node, status, members = [] }: PartialNodeState,
  { nodeStates, view, nodesWithEffect }: GuardContext,
) {
  const leavingNodes = [...nodesWithEffect('leave'), ...nodesWithEffect('replace-data')];
  return votersOf(memberGroupOfNode(node, view) ?? { members }).flatMap((member) => {
    const memberNode = nodeOfMember(member, view.observations) ?? member.name;
    const state = nodeStates.find((state) => state.node === memberNode);
    return leavingNodes.includes(memberNode)
      ? []
      : { ...member, node: memberNode, state, isLeader: member.id === status?.leader };
  });
}

function formatNodeNames(voters: readonly { readonly node: string }[]): string {
  const names = voters.map(({ node }) => node);
  return names.sort().join(', ');
}

export const clusterReachable: Guard = (viaNode, context) => {
  const voters = remainingVoters(viaNode, context);
  const isClosed = (url: string, state: PartialNodeState) =>
    state.data?.peers.some((probe) => probe.url === url && probe.result === 'closed') === true;
  // A member that runs on a copy of another node's data is listed at that node's URL, where another etcd may answer.
  const isAnotherNodes = (url: string, state: PartialNodeState) =>
    state.etcd?.peerUrls.includes(url) === false && context.nodeStates.some(({ etcd }) => etcd?.peerUrls.includes(url));
  const isListedWrongly = ({ state, peerUrls }: (typeof voters)[number]) =>
    state !== undefined &&
    peerUrls.length > 0 &&
    peerUrls.every((url) => isClosed(url, state) || isAnotherNodes(url, state));
  if (voters.length === 0 || !voters.every(isListedWrongly)) return [];
  return refuse({
    reason: 'peer-url-dead',
    what: `a new member would look for the cluster at ${voters.flatMap(({ peerUrls }) => peerUrls).join(', ')}, where its members do not listen`,
    next: advise`correct the member list first: $ kubectl etcd readdress`,
  });
};

export const writesApplied: Guard = (viaNode, context) => {
  const voters = remainingVoters(viaNode, context);
  const votersDroppingWrites = voters.filter(({ state }) => state?.data?.writes === 'dropped');
  if (votersDroppingWrites.length * 2 <= voters.length && !votersDroppingWrites.some(({ isLeader }) => isLeader)) {
    return [];
  }
  return refuse({
    reason: 'writes-dropped',
    what: `etcd on ${formatNodeNames(votersDroppingWrites)} drops every write, and a new member would too`,
    next: advise`${nothingTouched}; repair that first: $ kubectl etcd doctor`,
  });
};

/**
 * Refuses if the leader's database is damaged, because the new member gets a page-by-page copy of it. If the leader is
 * leaving, checks all other voters, since any of them may take over.
 */
export const leaderUndamaged: Guard = (viaNode, context) => {
  const voters = remainingVoters(viaNode, context).filter(({ status, isLeader }) => isLeader || status !== undefined);
  const leader = voters.find(({ isLeader }) => isLeader);
  const damagedVoters = (leader === undefined ? voters : [leader]).filter(({ state }) => state?.damage !== undefined);
  if (damagedVoters.length === 0) return [];
  const undamagedVoter = voters.find(({ state }) => state !== undefined && state.damage === undefined);
  return refuse({
    reason: 'member-damaged',
    what: `the database on ${formatNodeNames(damagedVoters)} is damaged, and the new member could get a copy of it`,
    next: [
      nothingTouched,
      undamagedVoter === undefined
        ? { args: ['doctor'] }
        : { note: 'let an undamaged member lead first', args: ['member', 'move-leader', undamagedVoter.node] },
    ],
  });
};

export const peersNotForced: Guard = (viaNode, context) =>
  remainingVoters(viaNode, context).flatMap(({ node, state: { etcd, status } = {} }) => {
    const isRunning = status !== undefined && !context.nodesWithEffect('discard-data').includes(node);
    if (etcd?.initial?.forcesNewCluster !== true || !isRunning) return [];
    return refuse({
      reason: 'setting-not-editable',
      node,
      what: 'etcd still has --force-new-cluster, so it would expel the new member when it restarts',
      next: advise`${nothingTouched}; on ${node}, remove that flag from ${etcd.configFile ?? etcd.source}, restart etcd, and try again`,
    });
  });
