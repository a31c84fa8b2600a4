import { advise, Failure, refusalFailure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { nodeDetailsPath, nodeDetails } from '../../../core/protocol/inspection.ts';
import { hostOf } from '../../../core/url.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { isSameUrls, wantedPeerUrls } from '../readdress/moves.ts';

/**
 * Refuses if etcd's flags have a new address that its peer certificate lacks. The members would reject each other, but
 * only after the point of no return.
 * @throws {Failure} `address-not-certified`, or `address-missing` or `peer-url-dead` for a stale flag; exit code 5.
 */
export async function assertNoPartialReaddress(
  connection: ClusterConnection,
  nodeStates: readonly NodeState[],
  signal: AbortSignal,
): Promise<void> {
  const moved = nodeStates.filter(({ etcd, members, raft }) => {
    const listed = members?.find(({ id }) => id === raft?.memberId)?.peerUrls;
    return etcd !== undefined && listed !== undefined && !isSameUrls(wantedPeerUrls(etcd, listed), listed);
  });
  const nodes = connection.nodes.filter(({ name }) => moved.some(({ node }) => node === name));
  for (const [node, details] of await askEachAgent(
    { ...connection, nodes },
    { target: nodeDetailsPath, schema: nodeDetails },
    signal,
  )) {
    if (details instanceof Failure) throw details;
    const absent = details.etcd?.peerUrls.find((url) => details.lostAddresses?.missing.includes(hostOf(url)));
    // If etcd also listens on the missing address, the machine has moved. The check of etcd's listeners reports that
    // case and recommends `readdress`.
    if (absent !== undefined && details.lostAddresses?.isListenedOn !== true)
      throw refusalFailure({
        reason: 'address-missing',
        node,
        what: `etcd is configured for ${absent}, which is neither in its member list nor an address of this node`,
        next: `on ${node}, correct --initial-advertise-peer-urls in ${details.etcd?.source ?? ''}`,
      });
    const peer = details.certificates.find(({ role }) => role === 'etcd-peer');
    const lacking = peer?.facts?.notCovered ?? [];
    if (lacking.length > 0)
      throw refusalFailure({
        reason: 'address-not-certified',
        node,
        what: `etcd has moved to ${lacking.join(', ')}, which the certificate ${peer?.file ?? ''} does not cover`,
        next: advise`to issue new certificates and bring the cluster back: $ kubectl etcd readdress`,
      });
  }
}
