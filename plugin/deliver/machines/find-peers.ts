/** Finds the rest of a cluster from the machines that we already have. */
import { agentApi } from '../../../core/api/routes/agent.ts';
import { Failure, catchFailure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { Peer, PeersReply } from '../../../core/base/protocol/messages.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
import type { ClusterNodeInfo } from '../../connect/agent/connection.ts';
import { despiteRestart, type SshLogin } from '../../connect/ssh/agent-over-ssh.ts';
import { loginOf, loginsFromThisMachine } from '../../connect/ssh/guess-destinations.ts';
import { readKubeletApiServer, haveDifferentCaCertificates } from '../node-api-server.ts';
import type { Machine } from './machine.ts';
import type { MachineConnections } from './machines.ts';

const requestTimeoutMs = 20_000;
const parallelLoginDelayMs = 1_500;
const loginRejectionReasons: readonly Reason[] = ['ssh-host-key', 'ssh-refused', 'no-root'];

/** A node that has a member, but that we could not log in to. Nothing is known about its state. */
export interface UnknownNode extends Pick<ClusterNodeInfo, 'name' | 'addresses'> {
  /** Our best guess for --ssh. */
  readonly destination: string;
  readonly why: string;
  /** Its SSH server answered, but the login needs another user, a password or a confirmed host key. */
  readonly needsLogin?: boolean;
}

interface FoundPeer {
  readonly machine: Machine;
  readonly peers: PeersReply;
}

export interface PeerSearch {
  readonly machines: MachineConnections;
  /** Nodes whose agents are reached on their port. */
  readonly enrolledNodes: readonly Pick<ClusterNodeInfo, 'name' | 'addresses'>[];
  /** Why the login failed, for destinations that the user named. */
  readonly loginFailures: ReadonlyMap<string, Failure>;
  readonly signal: AbortSignal;
}

/**
 * Asks each machine for the other members of its etcd, and logs in to those members' machines. Repeats with the new
 * machines until no more members turn up.
 */
export async function findPeers(
  namedMachines: ReadonlyMap<Machine, PeersReply>,
  search: PeerSearch,
): Promise<{ readonly allMachines: Machine[]; readonly unknownNodes: UnknownNode[] }> {
  const peersByMachine = new Map(namedMachines);
  const unknownNodes = new Map<Peer, UnknownNode>();
  const isAlreadyReached = (peer: Peer) =>
    [...peersByMachine].some(
      ([machine, { own: localMember, bare }]) =>
        machine.node === peer.name ||
        hostsOf(peer).some((host) => bare?.addresses.includes(host)) ||
        (localMember !== undefined && isSamePeer(localMember, peer)),
    ) ||
    search.enrolledNodes.some(
      ({ name, addresses }) => name === peer.name || hostsOf(peer).some((host) => addresses.includes(host)),
    );
  for (;;) {
    const listings = [...peersByMachine].flatMap(([source, { others }]) =>
      others.map((peer) => ({ by: source, peer })),
    );
    const newListings = listings.filter(
      ({ peer }, index) =>
        !isAlreadyReached(peer) &&
        ![...unknownNodes.keys(), ...listings.slice(0, index).map((listing) => listing.peer)].some((other) =>
          isSamePeer(other, peer),
        ),
    );
    if (newListings.length === 0) break;
    await Promise.all(
      newListings.map(async ({ by: source, peer }) => {
        const outcome = await reachPeer(peer, source, search);
        if ('why' in outcome) unknownNodes.set(peer, outcome);
        else peersByMachine.set(outcome.machine, outcome.peers);
      }),
    );
  }
  return {
    allMachines: [...peersByMachine.keys()],
    unknownNodes: [...unknownNodes].flatMap(([peer, node]) => (isAlreadyReached(peer) ? [] : [node])),
  };
}

/**
 * Logs in to a peer by its address, or else by its name. Uses the same SSH user as for `source`, the machine that
 * listed the peer.
 */
async function reachPeer(peer: Peer, source: Machine, search: PeerSearch): Promise<UnknownNode | FoundPeer> {
  const { machines, loginFailures } = search;
  const addresses = hostsOf(peer);
  const userPrefixes = source.login.isLocal === true ? loginsFromThisMachine() : [loginOf(source.destination)];
  const hosts = [...addresses.map((address) => (address.includes(':') ? `[${address}]` : address)), peer.name].filter(
    Boolean,
  );
  const name = peer.name || (addresses[0] ?? 'unnamed');
  const earlierLoginFailure = [...loginFailures].find(([destination]) =>
    hosts.includes(destination.replace(/^.*@|:\d+$/g, '')),
  );
  if (earlierLoginFailure !== undefined) {
    return { name, addresses, destination: earlierLoginFailure[0], why: formatFailureSummary(earlierLoginFailure[1]) };
  }
  const failures: UnknownNode[] = [];
  for await (const { destination, login } of tryLogins(userPrefixes, hosts, (candidate) =>
    machines.tryLogIn(candidate),
  )) {
    const outcome = await connectAndVerifyPeer(peer, { source, destination, login }, search);
    if (typeof outcome !== 'string') return outcome;
    const needsLogin = login instanceof Failure && loginRejectionReasons.includes(login.reason);
    failures.push({ name, addresses, destination, why: outcome, needsLogin });
  }
  search.signal.throwIfAborted();
  return (
    failures.find(({ needsLogin }) => needsLogin) ??
    failures[0] ?? { name, addresses, destination: `${userPrefixes[0]}HOST`, why: 'it has no address' }
  );
}

/**
 * Tries each user at each of a machine's addresses, but moves on to the next user after one refusal. Since OpenSSH 9.8,
 * sshd blocks a client after about four refusals, which would also lock the user out of their own ssh logins.
 */
export async function* tryLogins(
  userPrefixes: readonly string[],
  hosts: readonly string[],
  logIn: (destination: string) => Promise<SshLogin | Failure>,
): AsyncGenerator<{ readonly destination: string; readonly login: SshLogin | Failure }> {
  const unreachableHosts = new Set<string>();
  for (const user of userPrefixes) {
    // Skip addresses that were unreachable for an earlier user, since they would only time out again.
    const attempts = hosts
      .filter((host) => !unreachableHosts.has(host))
      .map((host) => ({ host, start: once(() => logIn(`${user}${host}`)) }));
    for (const { host, start } of attempts) {
      // If this attempt is slow, start the others in parallel, so that a powered-off machine doesn't cost one timeout
      // per address.
      const timer = setTimeout(
        () => void Promise.allSettled(attempts.map((attempt) => attempt.start())),
        parallelLoginDelayMs,
      );
      const login = await start().finally(() => clearTimeout(timer));
      yield { destination: `${user}${host}`, login };
      if (!(login instanceof Failure)) continue;
      if (login.reason === 'ssh-unreachable') unreachableHosts.add(host);
      if (login.reason === 'ssh-refused') break;
    }
  }
}

/**
 * Connects to the agent behind a login, and checks that its machine really is the peer's.
 * @returns the machine, or the reason why it can't be used.
 */
async function connectAndVerifyPeer(
  peer: Peer,
  attempt: { readonly source: Machine; readonly destination: string; readonly login: SshLogin | Failure },
  search: PeerSearch,
): Promise<FoundPeer | string> {
  const { source, destination, login } = attempt;
  if (login instanceof Failure) return formatFailureSummary(login);
  // An old address, or a common name such as cp2, may lead to a machine of another cluster.
  const apiServer = (await search.machines.opened(login))?.apiServer ?? (await readKubeletApiServer(login.root));
  if (haveDifferentCaCertificates(source.apiServer, apiServer)) return `${destination} belongs to another cluster`;
  // Unless we run on a cluster node, require both machines to have a CA to compare. From outside the cluster, a private
  // address could lead to an unrelated machine.
  if (
    source.login.isLocal !== true &&
    (source.apiServer?.caFingerprint === undefined || apiServer?.caFingerprint === undefined)
  ) {
    return `nothing shows that ${destination} belongs to this cluster; if it does, name it in --ssh`;
  }
  const machine = await catchFailure(search.machines.open(destination, login));
  if (machine instanceof Failure) return formatFailureSummary(machine);
  const foundPeer = { machine, peers: await fetchPeers(machine, search) };
  return isMachineOf(peer, foundPeer, source) ? foundPeer : `${destination} does not have this member`;
}

/**
 * Whether the machine that we reached hosts this peer. A matching member URL is enough. A matching name counts only if
 * the CAs show that the machine is in the same cluster.
 */
function isMachineOf(peer: Peer, { machine, peers: { own: localMember } }: FoundPeer, source: Machine): boolean {
  if (localMember !== undefined && isSamePeer({ ...localMember, name: '' }, peer)) return true;
  const isSameCluster = machine.apiServer?.caFingerprint !== undefined && source.apiServer?.caFingerprint !== undefined;
  return isSameCluster && [localMember?.name, machine.node].includes(peer.name);
}

export async function fetchPeers({ agent }: Machine, { signal }: Pick<PeerSearch, 'signal'>): Promise<PeersReply> {
  const ask = async () => (await agent.shared()).ask(agentApi.peers.request(), { timeoutMs: requestTimeoutMs, signal });
  return await despiteRestart(ask, signal);
}

function isSamePeer(first: Peer, second: Peer): boolean {
  return (
    (first.name !== '' && first.name === second.name) ||
    first.urls.some((url) => !isLoopback(url) && second.urls.includes(url))
  );
}

export function hostsOf({ urls }: Peer): string[] {
  return [...new Set(urls.filter((url) => URL.canParse(url) && !isLoopback(url)).map(hostOf))];
}
