/** Converts node states into the input for an installer's guide. Pure. */
import type { KnownMember } from '../../core/cluster-view/account.ts';
import { nodeOfMember, type NodeAddresses } from '../../core/cluster-view/node-of-member.ts';
import { omitUndefined } from '../../core/defined.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { InstallerNodeSetup } from '../../core/protocol/distributions.ts';
import type { EtcdSetup, Installer } from '../../core/protocol/messages.ts';
import type { ControlPlaneServer } from './guide.ts';

/** The installer that manages etcd, if any. One node reporting it is enough. */
export function detectEtcdInstaller(
  etcds: readonly (Pick<EtcdSetup, 'managedBy'> | undefined)[],
): Installer | undefined {
  return etcds.flatMap((etcd) => etcd?.managedBy ?? [])[0];
}

export function toControlPlaneServers(
  nodes: readonly NodeAddresses[],
  nodeStates: readonly NodeState[],
  detailsByNode: ReadonlyMap<string, InstallerNodeSetup>,
): ControlPlaneServer[] {
  const members = listMembersWithNodes(nodes, nodeStates);
  return nodes.map(({ name, addresses }) => {
    const own = nodeStates.find(({ node }) => node === name)?.etcd;
    const member = members.find(({ node }) => node === name);
    const [peerUrl] = member?.peerUrls ?? own?.peerUrls ?? [];
    return {
      name,
      addresses,
      ...omitUndefined({
        details: detailsByNode.get(name),
        memberId: member?.id,
        peerHost: peerUrl && hostOf(peerUrl),
      }),
    };
  });
}

/** The members that any node lists, running or not, each with its node. */
export function listMembersWithNodes(
  nodes: readonly NodeAddresses[],
  nodeStates: readonly NodeState[],
): (KnownMember & { readonly node: string | undefined })[] {
  const identities = nodes.map(({ name: node, addresses }) => {
    const { etcd, raft } = nodeStates.find((state) => state.node === node) ?? {};
    return { node, addresses, name: etcd?.name, peerUrls: etcd?.peerUrls, data: { own: { memberId: raft?.memberId } } };
  });
  return nodeStates
    .flatMap(({ members }) => members ?? [])
    .map((member) => ({ ...member, node: nodeOfMember(member, identities) }));
}

export function hostOf(url: string): string {
  return URL.canParse(url) ? new URL(url).hostname.replace(/^\[(.*)\]$/, '$1') : '';
}

/**
 * Picks the server to start with: one whose agent answers, preferably not configured to join another. Undefined if no
 * agent answers.
 */
export function chooseFirstServer(servers: readonly ControlPlaneServer[]): ControlPlaneServer | undefined {
  const rank = ({ details }: ControlPlaneServer) => (details === undefined ? 2 : Number(details.joins !== undefined));
  return servers
    .filter(({ details }) => details !== undefined)
    .toSorted((one, other) => rank(one) - rank(other) || (one.name < other.name ? -1 : 1))[0];
}
