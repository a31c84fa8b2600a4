/**
 * Tells a machine that has moved from a configuration that is wrong. A difference between etcd's flags and its member
 * list fits both, so the machine's own addresses decide. Pure; shared by `doctor`, `config repair` and `readdress`.
 */
import { isIP } from 'node:net';
import { staleAdvertisedUrls, whyUnsafeToStart } from '../../../core/cluster/view/hazards.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
import { isMachineSpecific } from '../../../core/cluster/operation/address-moves.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { type Cluster, memberDisplayName, type ReachableNode } from '../../cluster/cluster.ts';
import { desiredPeerUrls, isSameUrls } from './moves.ts';

/** Undefined if the agent hasn't checked this address. */
function hasAddress({ addresses, lostAddresses }: NodeDetails, host: string): boolean | undefined {
  if ([...(addresses?.own ?? []), ...(lostAddresses?.unused ?? [])].includes(host)) return true;
  return [...(addresses?.missing ?? []), ...(lostAddresses?.missing ?? [])].includes(host) ? false : undefined;
}

/** Whether only etcd's flags tie this address to the node: the machine lacks it, and the member isn't listed there. */
export function isStrayAddress(details: NodeDetails, host: string): boolean {
  return hasAddress(details, host) === false && !(details.storedPeerUrls ?? []).map(hostOf).includes(host);
}

/** The node's entry in the member list. Goes by the ID in its data, because its configured name may be another's. */
function listedMemberOf({ name, details, data, state }: ReachableNode, { members }: Cluster) {
  const id = details.member?.memberId ?? data?.own?.memberId ?? state?.raft?.memberId;
  if (id === undefined) return members.find(({ node }) => node === name);
  return [...members, ...(data?.own?.members ?? [])].find((member) => member.id === id);
}

/** The other member that is listed at this address. */
function ownerOf(host: string, node: ReachableNode, cluster: Cluster): string | undefined {
  const ownId = listedMemberOf(node, cluster)?.id;
  const owner = cluster.members.find(({ id, peerUrls }) => id !== ownId && peerUrls.map(hostOf).includes(host));
  return owner && memberDisplayName(owner);
}

function serverCertificateOf({ certificates }: NodeDetails) {
  return certificates.find(({ role }) => role === 'etcd-server')?.facts;
}

/** An etcd that can't start, because it is told to listen on addresses that were never its machine's. */
export interface WrongAddresses {
  readonly node: string;
  readonly etcd: EtcdSetup;
  readonly wrong: readonly string[];
  /** The member's address according to the member list. The machine has it. */
  readonly listed: string;
  /** Set if the address is another member's. The name and the initial cluster may then be that member's too. */
  readonly copy?: { readonly of: string; readonly ownName: string };
  /** Whether `listed` is the only address that can have been meant. */
  readonly isUnambiguous: boolean;
  /** The observations, as lines of evidence. */
  readonly seen: readonly string[];
}

export function findWrongAddresses(node: ReachableNode, cluster: Cluster): WrongAddresses | undefined {
  const { name, details } = node;
  const { etcd, addresses, lostAddresses } = details;
  const member = listedMemberOf(node, cluster);
  if (etcd === undefined || member === undefined || details.fencedBy !== undefined) return undefined;
  // Every machine has a loopback address, so it is a node's own only in local mode.
  const listed = member.peerUrls
    .filter((url) => etcd.host === 'process' || !isLoopback(url))
    .map(hostOf)
    .find((host) => hasAddress(details, host) === true);
  if (listed === undefined) return undefined;

  const certifiedNames = serverCertificateOf(details)?.names ?? [];
  const flagsWith = (host: string) =>
    (addresses?.unusableListeners ?? []).flatMap(({ flag, address }) => (address === host ? flag : []));
  const isForPeers = (host: string) =>
    etcd.peerUrls.map(hostOf).includes(host) || flagsWith(host).includes('listen-peer-urls');
  const unusable =
    addresses?.unusableListeners.map(({ address }) => address) ??
    (lostAddresses?.isListenedOn === true ? lostAddresses.missing : []);
  // A client address that the certificate names was the machine's, on a second network, and has really been lost.
  const wrong = [...new Set(unusable)].filter(
    (host) =>
      !member.peerUrls.map(hostOf).includes(host) &&
      (isForPeers(host) || ownerOf(host, node, cluster) !== undefined || !certifiedNames.includes(host)),
  );
  const [first] = wrong;
  if (first === undefined) return undefined;

  const owner = ownerOf(first, node, cluster);
  // A member list that was read from disk may lack the names of the members that joined later.
  const isNameTaken = cluster.members.some(
    (other) => other.id !== member.id && [other.name, other.node].includes(etcd.name),
  );
  const ownName = member.name || (isNameTaken ? name : etcd.name);
  const hasOneNetwork = certifiedNames.filter((host) => isIP(host) > 0 && isMachineSpecific(host)).join() === listed;
  return {
    node: name,
    etcd,
    wrong,
    listed,
    ...(owner !== undefined && { copy: { of: owner, ownName } }),
    isUnambiguous:
      cluster.members.some(({ id }) => id === member.id) &&
      wrong.length === 1 &&
      (isForPeers(first) || (hasOneNetwork && flagsWith(first).includes('listen-client-urls'))),
    seen: [
      `${name}: ${etcd.configFile ?? etcd.environmentFile ?? etcd.source} has ${wrong.join(', ')}${
        owner === undefined
          ? describeFlags(wrong.flatMap(flagsWith))
          : `, the address of ${owner}${isNameTaken ? `, and the name ${etcd.name}` : ''}`
      }`,
      `${name} has not moved: it has ${listed}, as in etcd's member list${certifiedNames.includes(listed) ? ' and its certificate' : ''}`,
    ],
  };
}

function describeFlags(flags: readonly string[]): string {
  return flags.length === 0 ? '' : ` in ${[...new Set(flags)].map((flag) => `--${flag}`).join(', ')}`;
}

/** The peer URLs in the member list, if etcd's flags name others, and `readdress` would put those in their place. */
export function outdatedPeerUrls({ name, details }: ReachableNode, { view }: Cluster): readonly string[] | undefined {
  const { etcd, member } = details;
  const storedPeerUrls = details.storedPeerUrls ?? member?.members.find(({ id }) => id === member.memberId)?.peerUrls;
  if (etcd === undefined || storedPeerUrls === undefined) return undefined;
  if (staleAdvertisedUrls(name, view) !== undefined) return undefined;
  if (member === undefined && whyUnsafeToStart(name, view) !== undefined) return undefined;
  return isSameUrls(desiredPeerUrls(etcd, storedPeerUrls), storedPeerUrls) ? undefined : storedPeerUrls;
}

/** The observation that proves that the node's machine has moved. Undefined if only its files suggest that. */
export function findProofOfMove(node: ReachableNode, cluster: Cluster): string | undefined {
  const { name, details, data } = node;
  const { etcd, lostAddresses } = details;
  const listedHosts = (listedMemberOf(node, cluster)?.peerUrls ?? details.storedPeerUrls ?? []).map(hostOf);
  const isAnotherMachines = (host: string) =>
    cluster.nodes.some((other) => other.name !== name && other.details && hasAddress(other.details, host) === true);
  const hasLeft = (host: string) => `${name} no longer has ${host}, its address in etcd's member list`;

  if (lostAddresses?.isListenedOn === true) {
    const lostHost = listedHosts.find((host) => hasAddress(details, host) === false);
    if (lostHost !== undefined) return hasLeft(lostHost);
    // The member list has a host name or an address on another network, or can't be read.
    const uncertified = serverCertificateOf(details)?.notCovered ?? [];
    return lostAddresses.missing.some((host) => uncertified.includes(host) || isAnotherMachines(host))
      ? undefined
      : `${name} lacks ${lostAddresses.missing.join(', ')}`;
  }

  // Otherwise, someone may have edited the flags after a move.
  const [proof] = (outdatedPeerUrls(node, cluster) ?? []).flatMap((url) => {
    const host = hostOf(url);
    if (etcd?.peerUrls.map(hostOf).includes(host) === true || isIP(host) + Number(isLoopback(url)) === 0) return [];
    const { result } = data?.peers.find((probe) => probe.url === url) ?? {};
    // Behind NAT, the member answers at an address that its machine doesn't have.
    if (result === 'answers' && !isAnotherMachines(host)) return [];
    if (isLoopback(url)) return `etcd's member list has ${name} at ${url}, where no other machine can reach it`;
    return (hasAddress(details, host) ?? result !== 'unreachable') ? [] : hasLeft(host);
  });
  return proof;
}
