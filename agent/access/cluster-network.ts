import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { activeNodeRecords, type AgentRegistry, type NodeRecord } from '../../core/cluster/access/register.ts';
import { hostOf } from '../../core/base/network/url.ts';
import { findApiServer } from '../api-server/api-server.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { connectionFault } from '../etcd/ask-peer.ts';
import { HostFilesystem, type HostNode } from '../host/fs/root.ts';
import { type AddressClues, detectNodeAddresses, isRoutable } from '../host/own-addresses.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { inspectPeers, parseInitialCluster } from '../setups/peers.ts';

/** A hung container runtime, disk or DNS server must not keep the agents from talking to each other. */
const readTimeoutMs = 3_000;
const lookupTimeoutMs = 1_000;
/** Without a running etcd, the member list comes from its files, which can take seconds of CPU. */
const memberSearchIntervalMs = 5 * 60_000;
/** Addresses are tried a quarter of a second apart, so more wouldn't get their turn. */
const maxGuesses = 8;

/** The network that etcd uses, which is the only one on which the nodes are known to reach each other. */
export class ClusterNetwork {
  /** Set if the agent listens on only one address. */
  readonly listenAddress: string | undefined;
  /** In local mode, the agents share one machine and listen on loopback, so there is no network to look at. */
  readonly #isLocalMode: boolean;
  readonly #etcd: LocalEtcdAccessor;
  readonly #host: HostNode;
  readonly #getRegistry: () => AgentRegistry;
  #configured: Pick<AddressClues, 'ownMember' | 'otherMembers' | 'apiServer'> = {
    ownMember: [],
    otherMembers: [],
    apiServer: [],
  };
  /** The addresses of the current and former members, as of the last search. */
  #foundMembers: readonly string[] = [];
  #peerPort = '';
  #lastSearchMs = -Infinity;
  #pendingRead: Promise<void> | undefined;

  constructor(
    { node, hostRoot, listenHost }: Pick<AgentConfiguration, 'node' | 'hostRoot' | 'listenHost'>,
    etcd: LocalEtcdAccessor,
    getRegistry: () => AgentRegistry,
  ) {
    this.listenAddress = listenHost === '::' || listenHost === '0.0.0.0' ? undefined : listenHost;
    this.#isLocalMode = this.listenAddress !== undefined && !isRoutable(this.listenAddress);
    this.#etcd = etcd;
    this.#host = { node, root: new HostFilesystem(hostRoot) };
    this.#getRegistry = getRegistry;
  }

  /** Reads the settings of etcd and the API server. Resolves within 3 s, and never rejects. */
  async readConfiguration(): Promise<void> {
    if (this.#isLocalMode) return;
    this.#pendingRead ??= this.#read().finally(() => (this.#pendingRead = undefined));
    await Promise.race([this.#pendingRead, sleep(readTimeoutMs, undefined, { ref: false })]);
  }

  /** Looks up the members' addresses, unless that was done recently. Call it if an agent doesn't answer. Never rejects. */
  async searchMembers(): Promise<void> {
    if (this.#isLocalMode || performance.now() - this.#lastSearchMs < memberSearchIntervalMs) return;
    this.#lastSearchMs = performance.now();
    const { others = [] } = (await inspectPeers(this.#etcd, this.#host).catch(() => undefined)) ?? {};
    const formerUrls = (this.#getRegistry().formerMembers ?? [])
      .toSorted((a, b) => Date.parse(b.at) - Date.parse(a.at))
      .flatMap(({ peerUrls }) => peerUrls);
    const addresses = await addressesOf([...others.flatMap(({ urls }) => urls), ...formerUrls]);
    if (addresses.length > 0) this.#foundMembers = addresses;
  }

  /** The addresses that this node should announce, best first. */
  async ownAddresses(): Promise<string[]> {
    if (this.listenAddress !== undefined) return [this.listenAddress];
    const nodes = activeNodeRecords(this.#getRegistry());
    return await detectNodeAddresses({
      ...this.#configured,
      announced: this.#getRegistry().nodes.find(({ name }) => name === this.#host.node)?.addresses ?? [],
      otherAgents: [
        ...nodes.flatMap(({ name, addresses }) => (name === this.#host.node ? [] : addresses)),
        ...this.#foundMembers,
      ],
    });
  }

  addressesToDial(record: NodeRecord): string[] {
    const { ownMember, otherMembers } = this.#configured;
    const memberAddresses = [...this.#foundMembers, ...otherMembers].filter((address) => !ownMember.includes(address));
    return addressesToDial(record, activeNodeRecords(this.#getRegistry()), memberAddresses);
  }

  /** Whether a node accepts connections on etcd's peer port, which we assume to be the same as ours. */
  async isEtcdUp({ addresses: [address] }: NodeRecord): Promise<boolean> {
    if (address === undefined || this.#peerPort === '') return false;
    if (![...this.#foundMembers, ...this.#configured.otherMembers].includes(address)) return false;
    const host = isIP(address) === 6 ? `[${address}]` : address;
    return (await connectionFault(`http://${host}:${this.#peerPort}`)) === undefined;
  }

  async #read(): Promise<void> {
    const [config, apiServer] = await Promise.all([
      this.#etcd.find().catch(() => undefined),
      readManifests(this.#host.root)
        .then((manifests) => findApiServer(manifests, this.#host))
        .catch(() => undefined),
    ]);
    const { etcd } = config ?? {};
    // Keep what we know while a repair has moved etcd's manifest aside.
    if (etcd === undefined && this.#configured.ownMember.length > 0) return;
    this.#peerPort = URL.parse(etcd?.peerUrls[0] ?? '')?.port ?? '';
    const memberUrls =
      etcd === undefined
        ? (apiServer?.etcdServers.split(',') ?? [])
        : parseInitialCluster(etcd).flatMap(({ urls }) => urls);
    const [ownMember, otherMembers, apiServerAddresses] = await Promise.all([
      addressesOf([...(etcd?.peerUrls ?? []), ...(etcd?.advertisedClientUrls ?? [])]),
      addressesOf(memberUrls),
      addressesOf(apiServer === undefined ? [] : [apiServer.endpoint.url]),
    ]);
    this.#configured = { ownMember, otherMembers, apiServer: apiServerAddresses };
  }
}

/**
 * Where to look for a node's agent. A node record stored by an earlier release may have only the default
 * route's address. For such a node, also try the members' addresses that no agent has announced.
 * Guessing is safe, because only the right agent has the node's certificate. Pure.
 */
export function addressesToDial(
  { addresses }: Pick<NodeRecord, 'addresses'>,
  nodes: readonly Pick<NodeRecord, 'addresses'>[],
  memberAddresses: readonly string[],
): string[] {
  if (addresses.some((address) => memberAddresses.includes(address))) return [...addresses];
  const guesses = memberAddresses.filter((address) => !nodes.some((node) => node.addresses.includes(address)));
  return [...addresses, ...[...new Set(guesses)].slice(0, maxGuesses)];
}

/** The routable IP addresses behind URLs. Leaves out names that don't resolve in time. */
async function addressesOf(urls: readonly string[]): Promise<string[]> {
  const hosts = new Set(urls.filter((url) => URL.canParse(url)).map(hostOf));
  const addresses = await Promise.all(
    [...hosts].map(async (host) => {
      if (isIP(host) !== 0) return [host];
      const lookedUp = lookup(host, { all: true }).then((entries) => entries.map(({ address }) => address));
      return await Promise.race([lookedUp, sleep(lookupTimeoutMs, [], { ref: false })]).catch(() => []);
    }),
  );
  return [...new Set(addresses.flat().filter(isRoutable))];
}
