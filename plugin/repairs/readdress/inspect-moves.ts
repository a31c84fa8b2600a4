/** Collects what `planReaddress` needs, and refuses moves that can't be planned. Changes nothing. */
import { isIP } from 'node:net';
import { mayHaveUnmountedData } from '../../../core/cluster-view/hazards.ts';
import { hasMajority } from '../../../core/cluster-view/member-groups.ts';
import { findCloneSourceNode } from '../../../core/cluster-view/node-of-member.ts';
import { describeOtherClusters } from '../../../core/cluster-view/outside.ts';
import { hasQuorumNow, type ClusterView } from '../../../core/cluster-view/view.ts';
import { advise, Failure, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import { addressesPath, addressesReply, type AddressesReply } from '../../../core/operation/address-moves.ts';
import type { MemberIdentity } from '../../../core/operation/identity.ts';
import { unrecordedMoves } from '../../../core/operation/plan.ts';
import { nodeDetailsPath, nodeDetails, type NodeDetails } from '../../../core/protocol/inspection.ts';
import { hostOf, isLoopback } from '../../../core/url.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { InspectOptions } from '../../cluster/inspect.ts';
import type { KnownSnapshot } from '../../cluster/survivors/newer-snapshot.ts';
import { inspectUntilDataReadable } from '../../cluster/survivors/unread.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { deadPeerUrlRefusal, unverifiedPeerUrlRefusals } from '../../safety/peer-urls.ts';
import {
  combineRefusals,
  obstaclesToRefusals,
  openOperationRefusals,
  unknownVersionRefusal,
} from '../../safety/refusals.ts';
import { findStartHazards } from '../../safety/start-guard.ts';
import { inspectMembers } from '../member/membership.ts';
import { listsRemovedMembers } from '../recover/method.ts';
import { checkRecoverable } from '../recover/refusals.ts';
import { toRestorableNode, type RestorableNode } from '../restore/ready-node.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { findMemberOfNode, memberUpdateSteps } from './in-turn.ts';
import { completedReaddressPlans, resolveAddressChange, type NodeAddressChange } from './moves.ts';
import { planNodeReaddress } from './node-change.ts';
import type { ReaddressPlanInput } from './plan-readdress.ts';

export type ReaddressInspection = Omit<ReaddressPlanInput, 'id' | 'now' | 'by' | 'cluster'> & {
  readonly seen: Cluster;
  readonly nodeMoves: readonly NodeAddressChange[];
};

interface AskedMoves {
  readonly given: ReadonlyMap<string, string>;
  readonly dead: readonly string[];
  readonly ignoreSnapshots: boolean;
  readonly backupsOf: (answering: ClusterConnection) => Promise<KnownSnapshot[]>;
}

const readWithinMs = 15_000;
const cannotStart = 'the nodes cannot be moved';

/** @returns undefined if nothing has to change. @throws {Failure} exit code 5, with every reason. */
export async function inspectAddressChanges(
  connection: ClusterConnection,
  { given, dead, ignoreSnapshots, backupsOf }: AskedMoves,
  options: InspectOptions,
): Promise<ReaddressInspection | undefined> {
  const { signal } = options;
  const inspect = async () => inspectMembers(connection, options);
  const seen = await inspectUntilDataReadable(inspect, { withinMs: readWithinMs, signal, waiting: () => undefined });
  const { nodeStates, unreached, view } = seen;
  const answering = { ...connection, nodes: connection.nodes.filter(({ name }) => !unreached.has(name)) };
  const answers = await askEachAgent(answering, { target: nodeDetailsPath, schema: nodeDetails }, signal);
  const reasons: Failure[] = nodeStates.flatMap(openOperationRefusals);
  const outsiders = [...nodesOutsideServingCluster(view), ...nodesWithCopiedData(seen)];
  const nodes: { node: RestorableNode; details: NodeDetails }[] = [];
  for (const nodeState of nodeStates.filter(({ fencedBy, etcd }) => fencedBy === undefined && etcd !== undefined)) {
    if (outsiders.includes(nodeState.node)) continue;
    const [node, details] = [toRestorableNode(nodeState), answers.get(nodeState.node)];
    if (details instanceof Failure) throw details;
    if (node === undefined || details === undefined) reasons.push(unknownVersionRefusal(nodeState.node));
    else nodes.push({ node, details });
  }
  const serving = nodes.filter(({ details }) => details.member?.status.readMs !== undefined).map(({ node }) => node);
  // A damaged member may have a list too, but it can't be started to change that list.
  const startable = nodes
    .map(({ node }) => node)
    .filter(({ nodeState }) => nodeState.noRaft === undefined && !hasUnusableData(nodeState));
  const lists = (serving.length > 0 ? serving : startable).map(({ nodeState }) => nodeState.members ?? []);
  const members: MemberIdentity[] = lists.toSorted((one, other) => other.length - one.length)[0] ?? [];
  // Without any usable data, only the files are changed. A salvage or a restore then starts etcd at the new addresses.
  const hasData = !nodes.every(({ node }) => hasUnusableData(node.nodeState));
  // A member that was added just before etcd was killed is only in the log.
  const hasPeerInLog = startable.some(({ nodeState }) => (nodeState.data?.own?.members?.length ?? 0) > 1);
  const isAlone = members.length === 1 && connection.nodes.length === 1 && !hasPeerInLog;
  const needsRecovery = hasData && serving.length === 0 && !isAlone;
  for (const [node, failure] of unreached)
    if (given.has(node) || (serving.length === 0 && !dead.includes(node))) reasons.push(notReached(node, failure));
  for (const node of given.keys())
    if (!unreached.has(node) && !nodes.some((each) => each.node.name === node) && reasons.length === 0)
      reasons.push(
        refusalFailure({
          reason: 'etcd-not-found',
          node,
          what: 'this node runs no member of the cluster, or is fenced',
          next: advise`$ kubectl etcd doctor`,
        }),
      );
  const found = nodes.flatMap(
    ({ node, details }) => resolveAddressChange(details, node.etcd, given.get(node.name)) ?? [],
  );
  reasons.push(...found.filter((each) => each instanceof Failure));
  if (reasons.length > 0) throw combineRefusals(cannotStart, reasons);

  const own = found.filter((each): each is NodeAddressChange => !(each instanceof Failure));
  const hostsOf = ({ etcd }: RestorableNode) => [...etcd.peerUrls, ...etcd.advertisedClientUrls].map(hostOf);
  const byHand = nodes.flatMap(({ node }) =>
    own.some((each) => each.node === node.name) ? [] : movedByHand(node, members),
  );
  const isUsedBesides = (address: string, name: string) =>
    nodes.some(({ node }) => node.name !== name && hostsOf(node).includes(address));
  const nodeMoves = [...own, ...byHand.filter(({ node, from }) => !isUsedBesides(from, node))];
  // The moves to apply on all nodes. A move from an address that several nodes share (local mode) applies only to its
  // own node.
  const shared = nodeMoves.filter(({ node, from }) => !isUsedBesides(from, node));
  const addresses = [...new Set(nodeMoves.flatMap(({ from, to }) => [from, to]))];
  const onNodes = await Promise.all(
    nodes.map(async (each) => ({ ...each, found: await findOn(connection, each.node.name, addresses, signal) })),
  );
  const has = (name: string, address: string) =>
    onNodes.some(({ node, found: { own: all } }) => node.name === name && all.includes(address));
  const gone = nodeMoves.filter(({ node, from }) => !has(node, from)).map(({ from }) => from);
  const changes = onNodes.map((each) => {
    const moves = nodeMoves.filter((move) => move.node === each.node.name || shared.includes(move));
    return planNodeReaddress({ ...each, gone, moves: moves.map(({ from, to }) => ({ from, to })) });
  });
  const changing = changes.filter((each) => each.restartsEtcd || memberUpdateSteps(each, members).length > 0);
  const unrecorded = unrecordedMoves(await completedReaddressPlans(answering, signal));
  if (changing.length === 0 && (unrecorded.length === 0 || serving.length === 0)) return undefined;
  for (const { node, etcd, apiServer } of nodeStates)
    if (etcd === undefined && apiServer !== undefined) reasons.push(withoutMember(node));

  const relisted = changing.filter(({ restartsEtcd }) => !restartsEtcd).map(({ node }) => node.name);
  reasons.push(
    ...nodeStates
      .filter(({ node }) => relisted.includes(node))
      .flatMap((state) => deadPeerUrlRefusal(state, view) ?? []),
    ...unverifiedPeerUrlRefusals(
      relisted.filter((node) => serving.some(({ name }) => name === node)),
      view,
    ),
  );
  for (const { node, to } of own) {
    if (!has(node, to)) reasons.push(notOwn(node, to));
    const holder = nodes.find((each) => each.node.name !== node && hostsOf(each.node).includes(to))?.node.name;
    if (holder !== undefined && !own.some((each) => each.node === holder)) reasons.push(taken(node, to, holder));
  }
  for (const { node } of changes) reasons.push(...obstaclesToRefusals(node.name, node.nodeState.obstacles));
  for (const change of needsRecovery ? [] : changing) {
    const { nodeState } = change.node;
    // A running etcd may have the last copy of deleted files.
    const holdsDeletedFiles = nodeState.process?.state === 'running' && nodeState.places?.hasMember === false;
    const mayHaveData = holdsDeletedFiles || mayHaveUnmountedData(nodeState.data);
    if (change.restartsEtcd && hasUnusableData(nodeState) && !mayHaveData) continue;
    const why = findStartHazards([nodeState], view).get(change.node.name)?.why;
    if (why !== undefined || findMemberOfNode(change, members) === undefined)
      reasons.push(noMember(change.node.name, why));
  }
  if (reasons.length > 0) throw combineRefusals(cannotStart, reasons);
  const backups = needsRecovery && !ignoreSnapshots ? await backupsOf(answering) : [];
  const recovery = needsRecovery
    ? checkRecoverable({ from: undefined, dead, ignoreSnapshots }, seen, backups)
    : undefined;
  if (recovery !== undefined && listsRemovedMembers(recovery.survivor)) throw cannotBeForced(recovery.survivor.name);
  return {
    seen,
    changes,
    members,
    nodeMoves,
    unrecorded,
    recovery,
    moves: shared.map(({ from, to }) => ({ from, to })),
    serving: serving.map(({ name }) => name),
    unreached: [...unreached.keys()],
  };
}

/** A copy has its original's member ID, so its addresses would be written into the original's entry. */
function nodesWithCopiedData({ view, nodeStates }: Cluster): string[] {
  // Without a quorum, the recovery replaces the copy's data anyway.
  if (!hasQuorumNow(view, nodeStates)) return [];
  const { observations } = view;
  const idOn = (node: string | undefined) => observations.find((each) => each.node === node)?.data?.own?.memberId;
  // Machines that have swapped addresses also look like copies, but no two of them have the same ID.
  return observations
    .filter(
      (each) => idOn(each.node) !== undefined && idOn(findCloneSourceNode(each, observations)) === idOn(each.node),
    )
    .map(({ node }) => node);
}

/**
 * The nodes that serve another cluster. Their members may have the same IDs, but can't change this cluster's list.
 * @throws {Failure} `cluster-unclear`, exit code 5.
 */
function nodesOutsideServingCluster(view: ClusterView): string[] {
  const serving = view.others.filter((group) => group !== view.likeliest && hasMajority(group));
  const nodes = serving.flatMap((group) => group.nodes);
  if (view.cluster !== undefined && hasMajority(view.cluster)) return nodes;
  if (serving.length < (view.likeliest === undefined ? 2 : 1)) return [];
  throw refusalFailure({
    reason: 'cluster-unclear',
    what: 'the nodes run separate clusters, so it is unclear which member list to change',
    why: `separate from the rest: ${describeOtherClusters(view)}`,
    next:
      view.cluster === undefined ? advise`$ kubectl etcd doctor` : `stop etcd on ${nodes.join(', ')}, and try again`,
  });
}

/**
 * Detects that etcd's flags were already changed by hand. The member list still has the old address, and other files
 * may too.
 */
function movedByHand(node: RestorableNode, members: readonly MemberIdentity[]): NodeAddressChange[] {
  const [listed, ...moreListed] = findMemberOfNode({ node }, members)?.peerUrls ?? [];
  const [configured, ...moreConfigured] = node.etcd.peerUrls;
  if (listed === undefined || configured === undefined || moreListed.length + moreConfigured.length > 0) return [];
  const [from, to] = [hostOf(listed), hostOf(configured)];
  // The node still has the old address if it still advertises it to clients.
  const isKept = node.etcd.advertisedClientUrls.some((url) => hostOf(url) === from);
  const isMove = from !== to && isIP(from) > 0 && isIP(from) === isIP(to) && !isLoopback(listed) && !isKept;
  return isMove ? [{ node: node.name, from, to }] : [];
}

async function findOn(
  connection: ClusterConnection,
  node: string,
  addresses: readonly string[],
  signal: AbortSignal,
): Promise<AddressesReply> {
  const send = { method: 'POST', json: { addresses } } as const;
  return await askAgent(
    connection,
    getNodeByName(connection, node),
    { target: addressesPath, schema: addressesReply, send, withinMs: readWithinMs },
    signal,
  );
}

function notReached(node: string, { what, why }: Failure): Failure {
  return refusalFailure({
    reason: 'agent-unreachable',
    node,
    what,
    why,
    next: advise`switch ${node} on if it is off; if it has moved, name all moved machines in --ssh root@ADDRESS,..., or run this on the node; if it is gone for good, add --dead ${node}`,
  });
}

function notOwn(node: string, address: string): Failure {
  return refusalFailure({
    reason: 'address-missing',
    node,
    what: `${address} is not an address of this node`,
    next: advise`list the addresses on ${node}: $ ip -brief address; readdress does not change the machine's network settings`,
  });
}

function taken(node: string, address: string, holder: string): Failure {
  return refusalFailure({
    reason: 'address-unclear',
    node,
    what: `etcd on ${holder} is configured for ${address} too`,
    next: `if ${holder} has moved too, add its new address: ${holder}=ADDRESS`,
  });
}

function noMember(node: string, why: string | undefined): Failure {
  return refusalFailure({
    reason: 'not-a-survivor',
    node,
    what: 'this node has no data of a current member, so there is nothing to move',
    why,
    next: advise`give the node its old address again, or set the new address in etcd's configuration; then: $ kubectl etcd member rejoin ${node}`,
  });
}

function cannotBeForced(node: string): Failure {
  return refusalFailure({
    reason: 'not-a-survivor',
    node,
    what: 'this node has the newest data, but an earlier --force-new-cluster or restore has left removed members in its database',
    next: advise`${nothingTouched}; set the new addresses in etcd's configuration, if they aren't there yet; then: $ kubectl etcd recover`,
  });
}

function withoutMember(node: string): Failure {
  return refusalFailure({
    reason: 'host-not-supported',
    node,
    what: 'readdress cannot yet move a cluster in which an API server runs without an etcd member',
    next: 'give the machines their old addresses again',
  });
}
