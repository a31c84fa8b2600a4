/** Works out which nodes have moved, and where to. Pure; shared by `readdress` and `doctor`. */
import { isIP } from 'node:net';
import { inLines } from '../../../core/base/errors/advice.ts';
import { wrongUsage, advise, refusalFailure, Failure } from '../../../core/base/errors/failure.ts';
import type { HostMove } from '../../../core/cluster/operation/address-moves.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { fetchAllOperations } from '../../operation/session.ts';

export interface NodeAddressChange extends HostMove {
  readonly node: string;
}

/** Parses `NODE=ADDRESS` arguments. @throws {Failure} `wrong-usage`. */
export function parseAddresses(args: readonly string[]): ReadonlyMap<string, string> {
  const addressByNode = new Map<string, string>();
  const usageError = (what: string) => wrongUsage(what, advise`$ kubectl etcd readdress cp1=10.0.1.11 cp2=10.0.1.12`);
  for (const arg of args) {
    const [, node, text = ''] = /^([^=]+)=\[?([^\]%]+)\]?$/.exec(arg) ?? [];
    if (node === undefined || isIP(text) === 0) throw usageError(`"${arg}" is not NODE=ADDRESS, with an IP address`);
    const address = isIP(text) === 6 ? hostOf(`http://[${text}]`) : text;
    if (address === '0.0.0.0' || address === '::') throw usageError(`${address} is not the address of a machine`);
    if (addressByNode.has(node)) throw usageError(`${node} is named twice`);
    if ([...addressByNode.values()].includes(address)) throw usageError(`two nodes cannot both have ${address}`);
    addressByNode.set(node, address);
  }
  return addressByNode;
}

type LostAddresses = Pick<NodeDetails, 'node' | 'lostAddresses'>;

/**
 * Proposes a move if the node has lost one address and has exactly one unused address of the same family. Ignores an
 * address that another node has too, as behind Vagrant's NAT. While other nodes keep their addresses, the new one must
 * be on a network of the members: a node whose network card is down may still have a second card.
 */
export function proposeAddressChange(
  { node, lostAddresses }: LostAddresses,
  nodes: readonly LostAddresses[] = [],
): NodeAddressChange | undefined {
  const haveOthersStayed = nodes.some((other) => other.lostAddresses === undefined);
  if (lostAddresses?.isOffNetwork === true && haveOthersStayed) return undefined;
  const sharedAddresses = nodes.flatMap((other) => (other.node === node ? [] : (other.lostAddresses?.unused ?? [])));
  const [from, ...otherMissing] = lostAddresses?.missing ?? [];
  const [to, ...otherUnused] = (lostAddresses?.unused ?? []).filter(
    (address) => isIP(address) === isIP(from ?? '') && !sharedAddresses.includes(address),
  );
  if (from === undefined || to === undefined || otherMissing.length + otherUnused.length > 0) return undefined;
  return { node, from, to };
}

/**
 * Whether the node's address has changed. A missing address alone doesn't prove it: behind NAT, etcd advertises an
 * address that its machine doesn't have, yet still starts and finds a leader.
 */
export function hasAddressChanged({ lostAddresses, member }: Pick<NodeDetails, 'lostAddresses' | 'member'>): boolean {
  return lostAddresses !== undefined && (lostAddresses.isListenedOn === true || (member?.status.leader ?? '0') === '0');
}

export function isSameUrls(urls: readonly string[], otherUrls: readonly string[]): boolean {
  return urls.toSorted().join() === otherUrls.toSorted().join();
}

/**
 * The peer URLs that the member list should have. Keeps the listed URLs if none are configured, because etcd then
 * reports a meaningless default.
 */
export function desiredPeerUrls(
  { peerUrls }: Pick<EtcdSetup, 'peerUrls'>,
  listedUrls: readonly string[] = [],
): string[] {
  const isUnset = peerUrls.length === 0 || peerUrls.join() === 'http://localhost:2380';
  return [...(isUnset && listedUrls.length > 0 ? listedUrls : peerUrls)];
}

/**
 * The address change for a node's configuration: to the address that the user gave, or else to the proposed one.
 * @returns undefined if the configuration is already correct, or a refusal if the move would be a guess.
 */
export function resolveAddressChange(
  details: NodeDetails,
  etcd: EtcdSetup,
  newAddress: string | undefined,
  nodes: readonly LostAddresses[] = [],
): NodeAddressChange | Failure | undefined {
  const { node, lostAddresses } = details;
  if (newAddress === undefined) {
    if (!hasAddressChanged(details)) return undefined;
    return (
      (lostAddresses?.isListenedOn === true ? proposeAddressChange(details, nodes) : undefined) ??
      unclearAddressRefusal(details)
    );
  }
  // Ignore loopback addresses, which every machine has, except in local mode.
  const urls = [...etcd.peerUrls, ...etcd.advertisedClientUrls].filter(
    (url) => etcd.host === 'process' || !isLoopback(url),
  );
  const configuredHosts = [...new Set(urls.map(hostOf))].filter((host) => isIP(host) === isIP(newAddress));
  if (lostAddresses?.isListenedOn === true && lostAddresses.missing.includes(newAddress)) {
    return unclearAddressRefusal(details);
  }
  if (configuredHosts.includes(newAddress)) return undefined;
  const lostHosts = configuredHosts.filter((host) => lostAddresses?.missing.includes(host));
  const [from, ...otherCandidates] = lostHosts.length > 0 ? lostHosts : configuredHosts;
  if (from !== undefined && otherCandidates.length === 0) return { node, from, to: newAddress };
  return refusalFailure({
    reason: 'address-unclear',
    node,
    what: `cannot tell which address ${newAddress} replaces`,
    why: `etcd advertises ${[...etcd.peerUrls, ...etcd.advertisedClientUrls].join(', ')}`,
    next: advise`change the URLs in ${etcd.configFile ?? etcd.environmentFile ?? etcd.source}; then: $ kubectl etcd readdress`,
  });
}

function unclearAddressRefusal({ node, lostAddresses }: NodeDetails): Failure {
  const { missing = [], unused = [] } = lostAddresses ?? {};
  return refusalFailure({
    reason: 'address-unclear',
    node,
    what: `the machine does not have the address ${missing.join(', ')}, and its new address is unclear`,
    why: unused.length === 0 ? undefined : `it has ${unused.join(', ')}`,
    next:
      unused.length === 0
        ? advise`name the address: $ kubectl etcd readdress ${node}=ADDRESS`
        : inLines(unused.map((to) => advise`if etcd is to use ${to}: $ kubectl etcd readdress ${`${node}=${to}`}`)),
  });
}

/**
 * The plans of all completed `readdress` operations. The latest isn't enough, because a worker may have missed earlier
 * moves too.
 */
export async function completedReaddressPlans(connection: ClusterConnection, signal: AbortSignal): Promise<Plan[]> {
  const plans = [...(await fetchAllOperations(connection, signal)).values()]
    .flatMap((operations) => (operations instanceof Failure ? [] : operations))
    .filter(({ journal }) => journal.some((record) => record.event === 'closed' && record.outcome === 'done'))
    .flatMap(({ plan }) => (plan.kind === 'readdress' ? [[plan.id, plan] as const] : []));
  return [...new Map(plans).values()];
}
