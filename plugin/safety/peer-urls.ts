/** Prevents adding a peer URL to the member list if no etcd listens there. Pure. */
import { type AdviceStep, adviceText } from '../../core/base/errors/advice.ts';
import { staleAdvertisedUrls, findNodeObservation, listensAsAdvertised } from '../../core/cluster/view/hazards.ts';
import type { ClusterView } from '../../core/cluster/view/view.ts';
import { advise, type Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';

/** Refuses to list this node's member at a peer URL where it doesn't listen. */
export function deadPeerUrlRefusal({ node, etcd }: PartialNodeState, view: ClusterView): Failure | undefined {
  const urls = staleAdvertisedUrls(node, view);
  if (urls === undefined || etcd === undefined) return undefined;
  return refusalFailure({
    reason: 'peer-url-dead',
    node,
    what: `this node's member would advertise ${etcd.peerUrls.join(', ')}, where etcd does not listen`,
    why: 'if NAT forwards that address to this node, etcd must listen on 0.0.0.0, and answer at that address while it runs',
    next: adviceText(fixAdvertisedUrlsAdvice(node, urls, etcd)),
  });
}

/**
 * Refuses to give a serving member a peer URL at which no listener was seen. The mistake would show only after a
 * restart.
 */
export function unverifiedPeerUrlRefusals(nodes: readonly string[], view: ClusterView): Failure[] {
  return nodes
    .filter((node) => !listensAsAdvertised(node, view) && staleAdvertisedUrls(node, view) === undefined)
    .map((node) =>
      refusalFailure({
        reason: 'peer-url-dead',
        node,
        what: `cannot confirm that etcd listens at ${findNodeObservation(node, view)?.peerUrls?.join(', ') ?? ''}`,
        next: advise`compare --listen-peer-urls with --initial-advertise-peer-urls\nif they agree, see why the URL does not answer: $ kubectl etcd doctor`,
      }),
    );
}

export function fixAdvertisedUrlsAdvice(node: string, urls: readonly string[], etcd: EtcdSetup): AdviceStep {
  return {
    intent: 'edit-etcd-flags',
    on: node,
    note: `set --initial-advertise-peer-urls to ${urls.join(',')} in ${etcd.configFile ?? etcd.environmentFile ?? etcd.source}`,
  };
}
