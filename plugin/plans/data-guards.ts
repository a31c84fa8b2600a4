/** Refusals that protect the data and the member list, whoever asks for the repair. Pure. */
import { type AdviceStep, adviceText } from '../../core/advice.ts';
import {
  writesMissingFromCluster,
  staleAdvertisedUrls,
  type UnreplicatedWrites,
  findNodeObservation,
  listensAsAdvertised,
} from '../../core/cluster-view/hazards.ts';
import { memberGroupOfNode, clusterViewFromStates } from '../../core/cluster-view/view.ts';
import { type Failure, refusalFailure } from '../../core/failure.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { findStartHazards, nodesUnsafeToRollBack, type KnownNodes } from './start-guard.ts';

/** Why no plan may start this node's etcd on its data. Undefined if it answers, and so runs already. */
export function whyMustStayDown(
  nodeState: NodeState,
  nodeStates: readonly NodeState[],
  unreached?: KnownNodes['unreached'],
): string | undefined {
  return findStartHazards([nodeState], { nodeStates, unreached }).get(nodeState.node)?.why;
}

/** Whether a rollback must leave this node's etcd stopped, because starting it would harm the cluster. */
export function wouldSplitCluster(nodeState: NodeState, nodeStates: readonly NodeState[]): boolean {
  return nodesUnsafeToRollBack([nodeState], { nodeStates }).length > 0;
}

/** The writes that a node would lose by joining the cluster that runs on `through`. */
export function writesLostByJoining(
  node: string,
  through: string,
  nodeStates: readonly NodeState[],
): UnreplicatedWrites | undefined {
  const view = clusterViewFromStates(nodeStates);
  const side = memberGroupOfNode(through, view);
  return side && writesMissingFromCluster(node, view, side);
}

export function writeLossRefusal({ copy: { node }, text }: UnreplicatedWrites): Failure {
  return refusalFailure({
    reason: 'would-lose-writes',
    node,
    what: `continuing without this node's data would lose ${text}`,
    why: 'the running members may have started on empty or old disks',
    next: [
      'nothing was touched; to see how to keep those writes: kubectl etcd doctor',
      'to accept losing them, add --allow-data-loss',
    ].join('\n'),
  });
}

/** Refuses to list these nodes' members at peer URLs where they don't listen. */
export function deadPeerUrlRefusals(nodes: readonly string[], nodeStates: readonly NodeState[]): Failure[] {
  const view = clusterViewFromStates(nodeStates);
  return nodeStates.flatMap(({ node, etcd }) => {
    const urls = nodes.includes(node) ? staleAdvertisedUrls(node, view) : undefined;
    if (urls === undefined || etcd === undefined) return [];
    return refusalFailure({
      reason: 'peer-url-dead',
      node,
      what: `this node's member would advertise ${etcd.peerUrls.join(', ')}, where etcd does not listen`,
      why: 'if NAT forwards that address to this node, etcd must listen on 0.0.0.0 to pass this check',
      next: adviceText(fixAdvertisedUrlsAdvice(node, urls, etcd)),
    });
  });
}

/** Refuses a join if the members are listed at peer URLs where they don't listen. The new member would never find them. */
export function unreachableClusterRefusals(
  members: readonly { readonly node?: string | undefined; readonly peerUrls: readonly string[] }[],
  nodeStates: readonly NodeState[],
): Failure[] {
  const isClosed = (url: string, node: string | undefined) =>
    nodeStates.some(
      (each) => each.node === node && each.data?.peers.some((probe) => probe.url === url && probe.result === 'closed'),
    );
  if (members.length === 0 || !members.every(({ node, peerUrls }) => peerUrls.every((url) => isClosed(url, node))))
    return [];
  return [
    refusalFailure({
      reason: 'peer-url-dead',
      what: `a new member would look for the cluster at ${members.flatMap(({ peerUrls }) => peerUrls).join(', ')}, where etcd does not listen`,
      next: 'correct the member list first: kubectl etcd readdress',
    }),
  ];
}

/** Refuses a join if the cluster drops writes. The new member would copy that fault, and its own data would be gone. */
export function droppedWritesRefusals(
  staying: readonly { readonly id: string; readonly node?: string | undefined; readonly learner: boolean }[],
  leader: string,
  nodeStates: readonly NodeState[],
): Failure[] {
  const voters = staying.filter(({ learner }) => !learner);
  const dropping = voters.filter(({ node }) =>
    nodeStates.some((each) => each.node === node && each.data?.writes === 'dropped'),
  );
  if (dropping.length * 2 <= voters.length && !dropping.some(({ id }) => id === leader)) return [];
  return [
    refusalFailure({
      reason: 'writes-dropped',
      what: `etcd on ${dropping
        .map(({ node }) => node)
        .sort()
        .join(', ')} drops every write, and a new member would too`,
      next: 'nothing was touched; repair that first: kubectl etcd doctor',
    }),
  ];
}

/** Refuses to give a serving member a peer URL that nothing was seen to listen at. That would show only after a restart. */
export function unverifiedPeerUrlRefusals(nodes: readonly string[], nodeStates: readonly NodeState[]): Failure[] {
  const view = clusterViewFromStates(nodeStates);
  return nodes
    .filter((node) => !listensAsAdvertised(node, view) && staleAdvertisedUrls(node, view) === undefined)
    .map((node) =>
      refusalFailure({
        reason: 'peer-url-dead',
        node,
        what: `cannot confirm that etcd listens at ${findNodeObservation(node, view)?.peerUrls?.join(', ') ?? ''}`,
        next: 'compare --listen-peer-urls with --initial-advertise-peer-urls\nif they agree, the agent may be too old to check this, so upgrade the agents: kubectl etcd install',
      }),
    );
}

export function fixAdvertisedUrlsAdvice(node: string, urls: readonly string[], etcd: EtcdSetup): AdviceStep {
  return {
    on: node,
    note: `set --initial-advertise-peer-urls to ${urls.join(',')} in ${etcd.configFile ?? etcd.environmentFile ?? etcd.source}`,
  };
}
