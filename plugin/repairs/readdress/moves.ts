/** Works out which nodes have moved, and where to. Pure; shared by `readdress` and `doctor`. */
import { isIP } from 'node:net';
import { wrongUsage, advise, refusalFailure, Failure } from '../../../core/failure.ts';
import type { HostMove } from '../../../core/operation/address-moves.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import type { NodeDetails } from '../../../core/protocol/inspection.ts';
import type { EtcdSetup } from '../../../core/protocol/messages.ts';
import { hostOf, isLoopback } from '../../../core/url.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { fetchAllOperations } from '../../operation/session.ts';

export interface NodeAddressChange extends HostMove {
  readonly node: string;
}

/** Parses `NODE=ADDRESS` arguments. @throws {Failure} `wrong-usage`. */
export function parseAddresses(words: readonly string[]): ReadonlyMap<string, string> {
  const given = new Map<string, string>();
  const wrong = (what: string) => wrongUsage(what, advise`$ kubectl etcd readdress cp1=10.0.1.11 cp2=10.0.1.12`);
  for (const word of words) {
    const [, node, text = ''] = /^([^=]+)=\[?([^\]%]+)\]?$/.exec(word) ?? [];
    if (node === undefined || isIP(text) === 0) throw wrong(`"${word}" is not NODE=ADDRESS, with an IP address`);
    const address = isIP(text) === 6 ? hostOf(`http://[${text}]`) : text;
    if (address === '0.0.0.0' || address === '::') throw wrong(`${address} is not the address of a machine`);
    if (given.has(node)) throw wrong(`${node} is named twice`);
    if ([...given.values()].includes(address)) throw wrong(`two nodes cannot both have ${address}`);
    given.set(node, address);
  }
  return given;
}

/** Proposes a move if the node has lost one address and has exactly one unused address of the same family. */
export function proposeAddressChange({
  node,
  lostAddresses,
}: Pick<NodeDetails, 'node' | 'lostAddresses'>): NodeAddressChange | undefined {
  const [from, ...alsoMissing] = lostAddresses?.missing ?? [];
  const [to, ...alsoUnused] = (lostAddresses?.unused ?? []).filter((each) => isIP(each) === isIP(from ?? ''));
  if (from === undefined || to === undefined || alsoMissing.length + alsoUnused.length > 0) return undefined;
  return { node, from, to };
}

/**
 * Whether the node's address has changed. A missing address alone doesn't prove it: behind NAT, etcd advertises an
 * address that its machine doesn't have, yet still starts and finds a leader.
 */
export function hasAddressChanged({ lostAddresses, member }: Pick<NodeDetails, 'lostAddresses' | 'member'>): boolean {
  return lostAddresses !== undefined && (lostAddresses.isListenedOn === true || (member?.status.leader ?? '0') === '0');
}

export function isSameUrls(one: readonly string[], other: readonly string[]): boolean {
  return one.toSorted().join() === other.toSorted().join();
}

/** The peer URLs that the member list should have. If the flag isn't set, etcd reports a meaningless default. */
export function wantedPeerUrls({ peerUrls }: Pick<EtcdSetup, 'peerUrls'>, listed: readonly string[] = []): string[] {
  const isUnset = peerUrls.length === 0 || peerUrls.join() === 'http://localhost:2380';
  return [...(isUnset && listed.length > 0 ? listed : peerUrls)];
}

/**
 * The address change for a node's configuration: to the address that the user gave, or else to the proposed one.
 * @returns undefined if the configuration is already correct, or a refusal if the move would be a guess.
 */
export function resolveAddressChange(
  details: NodeDetails,
  etcd: EtcdSetup,
  to: string | undefined,
): NodeAddressChange | Failure | undefined {
  const { node, lostAddresses } = details;
  if (to === undefined) {
    if (!hasAddressChanged(details)) return undefined;
    return (lostAddresses?.isListenedOn === true ? proposeAddressChange(details) : undefined) ?? unclear(details);
  }
  // Ignore loopback addresses, which every machine has, except in local mode.
  const urls = [...etcd.peerUrls, ...etcd.advertisedClientUrls].filter(
    (url) => etcd.host === 'process' || !isLoopback(url),
  );
  const configured = [...new Set(urls.map(hostOf))].filter((host) => isIP(host) === isIP(to));
  if (lostAddresses?.isListenedOn === true && lostAddresses.missing.includes(to)) return unclear(details);
  if (configured.includes(to)) return undefined;
  const missing = configured.filter((each) => lostAddresses?.missing.includes(each));
  const [from, ...more] = missing.length > 0 ? missing : configured;
  if (from !== undefined && more.length === 0) return { node, from, to };
  return refusalFailure({
    reason: 'address-unclear',
    node,
    what: `cannot tell which address ${to} replaces`,
    why: `etcd advertises ${[...etcd.peerUrls, ...etcd.advertisedClientUrls].join(', ')}`,
    next: advise`change the URLs in ${etcd.configFile ?? etcd.environmentFile ?? etcd.source}; then: $ kubectl etcd readdress`,
  });
}

function unclear({ node, lostAddresses }: NodeDetails): Failure {
  const { missing = [], unused = [] } = lostAddresses ?? {};
  return refusalFailure({
    reason: 'address-unclear',
    node,
    what: `the machine does not have the address ${missing.join(', ')}, and its new address is unclear`,
    why: unused.length === 0 ? undefined : `it has ${unused.join(', ')}`,
    next: advise`name the address: $ kubectl etcd readdress ${node}=ADDRESS`,
  });
}

/** The plans of the completed `readdress` operations. A worker may have missed any of them. */
export async function completedReaddressPlans(connection: ClusterConnection, signal: AbortSignal): Promise<Plan[]> {
  const plans = [...(await fetchAllOperations(connection, signal)).values()]
    .flatMap((kept) => (kept instanceof Failure ? [] : kept))
    .filter(({ journal }) => journal.some((record) => record.event === 'closed' && record.outcome === 'done'))
    .flatMap(({ plan }) => (plan.kind === 'readdress' ? [[plan.id, plan] as const] : []));
  return [...new Map(plans).values()];
}
