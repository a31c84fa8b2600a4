import { setTimeout as sleep } from 'node:timers/promises';
import { raceAbort } from '../../../core/base/async/abort.ts';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import {
  signerRevocations,
  type RevocationRecord,
  activeNodeRecords,
  type StoreOrScheduleRecord,
} from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import type { NetworkAccessFile } from './access-file-format.ts';
import { AgentConnection } from './agent-connection.ts';
import { RemoteSession, type AgentSession } from './agent-session.ts';
import type { ClusterConnection, ConnectionBy } from './connection.ts';
import { dialAddress, clusterNodeFromAddress, type AgentAddress } from './dial-address.ts';
import { PreopenedAgentConnections } from './preopened-connections.ts';
import { syncAccessFile } from './sync-access-file.ts';
import { IdleConnectionPool, withConnectionReuse } from './idle-connections.ts';
import { expiredFailure, hasExpired, localAccessOf } from './local-access.ts';

const requestTimeoutMs = 1_500;

/**
 * Connects directly to the agents. The first to answer supplies the node list.
 * @throws {Failure} `access-file-expired`, `access-refused`, `agent-untrusted`, `clocks-differ`.
 */
export async function connectDirectly(options: {
  readonly access: NetworkAccessFile;
  readonly path: string;
  readonly signal: AbortSignal;
}): Promise<ConnectionBy<'access-file'>> {
  const { access, path, signal } = options;
  if (hasExpired(access)) throw expiredFailure(options);
  const savedAddressesByNode = new Map(access.nodes.map((agentAddress) => [agentAddress.name, agentAddress]));
  const earlyConnections = new PreopenedAgentConnections([...savedAddressesByNode.keys()], (name) =>
    dialAddress(withApiServerHosts(savedAddressesByNode.get(name), access), access, signal),
  );
  const idlePool = new IdleConnectionPool();
  const clusterInfo = await fetchClusterInfoFromAnyAgent({ earlyConnections, idlePool }, access, signal);
  if (clusterInfo !== undefined) await syncAccessFile(path, access, clusterInfo);
  const currentAddresses = clusterInfo?.agentAddresses ?? access.nodes;
  const agentAddresses = new Map(
    currentAddresses.map((agentAddress) => [
      agentAddress.name,
      withFormerAddresses(agentAddress, savedAddressesByNode.get(agentAddress.name)),
    ]),
  );
  return {
    route: 'access-file',
    // Prefer the agent's answer: the cluster may have been renamed, or restored from another cluster's snapshot.
    cluster: { name: clusterInfo?.name ?? access.cluster.name, uid: clusterInfo?.uid ?? access.cluster.uid },
    access: { path, holder: access.holder, expiresAt: access.expiresAt },
    localAccess: localAccessOf(options),
    containerEngine: access.containerEngine,
    nodes: [...agentAddresses.values()].map(clusterNodeFromAddress),
    open: withConnectionReuse<ClusterConnection['open']>(async ({ name }, signal) => {
      const agentAddress = agentAddresses.get(name);
      // If the node has a new address, dial again, because the preopened connection went to the old address.
      if (!hasNoNewAddress(agentAddress, savedAddressesByNode.get(name))) {
        return dialAddress(agentAddress, access, signal);
      }
      return (await raceAbort(earlyConnections.take(name), signal)) ?? dialAddress(agentAddress, access, signal);
    }, idlePool),
  };
}

/**
 * Lists a node's current addresses first, then its former addresses. Trying a former address is safe: if another node
 * now has it, that node's certificate fails the name check.
 */
function withFormerAddresses(agentAddress: AgentAddress, formerAddress: AgentAddress | undefined): AgentAddress {
  return { ...agentAddress, addresses: [...new Set([...agentAddress.addresses, ...(formerAddress?.addresses ?? [])])] };
}

/**
 * Adds the API servers' hosts for a node that has no address of its own in the file. A file stored by an earlier
 * release has only the default route's address, which may be missing, or the same on every node. Once one agent answers,
 * the file is updated.
 */
export function withApiServerHosts(
  agentAddress: AgentAddress | undefined,
  { nodes, cluster }: Pick<NetworkAccessFile, 'nodes' | 'cluster'>,
): AgentAddress | undefined {
  if (agentAddress === undefined) return undefined;
  const { name, addresses, port } = agentAddress;
  const otherAddresses = nodes.flatMap((node) => (node.name !== name && node.port === port ? node.addresses : []));
  if (addresses.some((address) => !otherAddresses.includes(address))) return agentAddress;
  const hosts = cluster.apiServers.flatMap(({ url }) => (URL.canParse(url) ? hostOf(url) : []));
  return { ...agentAddress, addresses: [...new Set([...hosts, ...addresses])] };
}

function hasNoNewAddress(currentAddress: AgentAddress | undefined, savedAddress: AgentAddress | undefined): boolean {
  if (currentAddress?.port !== savedAddress?.port) return false;
  const knownAddresses = new Set(savedAddress?.addresses);
  return currentAddress?.addresses.every((address) => knownAddresses.has(address)) === true;
}

interface ConnectionPools {
  readonly earlyConnections: PreopenedAgentConnections;
  readonly idlePool: IdleConnectionPool;
}

interface ClusterInfo {
  readonly agentAddresses: readonly AgentAddress[];
  /** The cluster's name. */
  readonly name: string | undefined;
  readonly uid: string | undefined;
  /** Set only if the stores differ from those in the access file. */
  readonly stores: readonly StoreOrScheduleRecord[] | undefined;
  readonly revocations: readonly RevocationRecord[];
}

/** Gets the node list from the first agent to answer; undefined if none answers in time. */
async function fetchClusterInfoFromAnyAgent(
  pools: ConnectionPools,
  access: NetworkAccessFile,
  signal: AbortSignal,
): Promise<ClusterInfo | undefined> {
  const raceController = new AbortController();
  const combinedSignal = AbortSignal.any([signal, raceController.signal]);
  try {
    const firstReply = Promise.any(
      access.nodes.map(({ name }) => fetchClusterInfo(name, access, pools, combinedSignal)),
    );
    const timeout = sleep(requestTimeoutMs, undefined, { signal: combinedSignal });
    return await Promise.race([firstReply, timeout]);
  } catch (error) {
    signal.throwIfAborted();
    const failures: unknown[] = error instanceof AggregateError ? error.errors : [];
    const specificFailure = failures
      .filter((failure) => failure instanceof Failure)
      .find((failure) => failure.reason !== 'agent-unreachable');
    if (specificFailure !== undefined) throw specificFailure;
    return undefined;
  } finally {
    raceController.abort(new Error('a different agent answered'));
  }
}

/** Asks one agent about the cluster. The connection remains for later callers, even if another agent is faster. */
async function fetchClusterInfo(
  name: string,
  access: NetworkAccessFile,
  { earlyConnections, idlePool }: ConnectionPools,
  signal: AbortSignal,
): Promise<ClusterInfo> {
  await earlyConnections.ready(name);
  signal.throwIfAborted();
  const socket = await earlyConnections.take(name);
  if (socket === undefined) throw new Error('the connection is closed');
  const connection = new AgentConnection(socket, name);
  // Return the connection to the pool when the signal aborts, which happens once any agent has answered. The abort also
  // cancels the request below, so the session needn't be disposed of.
  signal.addEventListener('abort', () => idlePool.release(connection), { once: true });
  const session = new RemoteSession(connection, name);
  const state = await session.ask(accessApi.state.request(), { timeoutMs: requestTimeoutMs, signal });
  const agentAddresses = activeNodeRecords(state.register).map(({ name, addresses, port }) => ({
    name,
    addresses,
    port,
  }));
  const stores = storeVersionsDiffer(state.stores, access.stores) ? await tryFetchStores(session, signal) : undefined;
  const { name: clusterName, uid } = state.register.cluster ?? {};
  return { agentAddresses, name: clusterName, uid, stores, revocations: signerRevocations(state.register) };
}

/** Whether the agent's store versions differ from the file's. Only administrators get them. */
function storeVersionsDiffer(
  agentStores: AccessState['stores'],
  fileStores: NetworkAccessFile['stores'] = [],
): boolean {
  if (agentStores === undefined) return false;
  const versions = new Map(fileStores.map(({ name, version }) => [name, version]));
  return (
    agentStores.length !== fileStores.length || agentStores.some(({ name, version }) => versions.get(name) !== version)
  );
}

/** Fetches the store definitions. Returns undefined on failure, since the next command will try again. */
async function tryFetchStores(
  session: AgentSession,
  signal: AbortSignal,
): Promise<readonly StoreOrScheduleRecord[] | undefined> {
  try {
    const options = { timeoutMs: requestTimeoutMs, signal };
    return (await session.ask(storeApi.definitions.request(), options)).stores;
  } catch {
    return undefined;
  }
}
