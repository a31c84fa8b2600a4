import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { autoEnrollVariable } from '../../core/cluster/access/names.ts';
import { activeFences } from '../../core/cluster/access/register.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import type { Failure } from '../../core/base/errors/failure.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import type { AgentConfiguration } from '../configuration.ts';
import type { Routes } from '../../core/api/server/route.ts';
import { createAgentServer } from '../http/server.ts';
import { TlsListener } from '../http/tls-listener.ts';
import { createLocalEtcdAccessor } from '../setups/local-etcd.ts';
import { ReservedPorts } from '../setups/reserved-ports.ts';
import { AgentIdentity } from './agent-identity.ts';
import type { EnrollmentDependencies, SharedHistory } from './auto-enrollment/auto-enrollment.ts';
import { ClusterNetwork } from './cluster-network.ts';
import { createFencedNodeRegistry, broadcastClusterUid, type FencedNodeRegistry } from './fences.ts';
import { createInstallationClient, type InstallationClient } from './installation.ts';
import { RevocationSyncTracker } from './missed-revocations.ts';
import { PeerAgentClient } from './peers.ts';
import { ReachedPeers } from './reached-peers.ts';
import { RelayConnections } from './relays.ts';
import { accessRoutes } from './routes.ts';
import { createSharedRegister, type SharedRegister, syncRegisterWithPeers } from './shared-register.ts';
import { AccessStateStore } from './store.ts';

export interface AccessServices {
  /** The routes served on both the local socket and the TLS port. */
  readonly routes: Routes;
  readonly sharedRegister: SharedRegister;
  readonly reservedPorts: ReservedPorts;
  /** Provides the backup history that automatic enrollment sends and receives. Enrollment waits for this call. */
  readonly provideHistory: (history: SharedHistory) => void;
  readonly close: () => Promise<void>;
}

/** Streams a response from another node's agent. @throws {Failure} including those that the other agent reports. */
export type StreamingPeerRequestFn = (
  node: string,
  request: AgentRequest,
  signal: AbortSignal,
) => AsyncIterable<Buffer>;

/** Tells all agents the UID of the cluster's kube-system namespace. */
export type ClusterUidBroadcaster = (uid: string, signal: AbortSignal) => Promise<void>;

/**
 * Wires up the agent's access state on disk, its TLS port, and its connections to the other agents.
 * @param createOwnRoutes builds the routes that concern this node only.
 */
export async function createAccessServices(
  configuration: AgentConfiguration,
  log: (line: string) => void,
  createOwnRoutes: (
    requestFromPeer: StreamingPeerRequestFn,
    fences: FencedNodeRegistry,
    broadcastUid: ClusterUidBroadcaster,
    installation: InstallationClient,
  ) => Routes,
): Promise<AccessServices> {
  const { node, port, listenHost: host } = configuration;
  const { access, etcd, network, reached, relays, peers } = createPeerServices(configuration);
  const announce = async () => access.announce({ addresses: await network.ownAddresses(), port });
  const revocationSync = new RevocationSyncTracker(node);
  let enrollmentFailure: Failure | undefined;
  const listenerState = () => ({
    ...listener.state,
    problem: access.isEnrolled ? listener.state.problem : enrollmentFailure,
  });
  const agentRoutes = accessRoutes(
    {
      access,
      peers,
      reached,
      announce,
      revocationSync,
      listener: listenerState,
      spare: (serial) => listener.spare(serial),
    },
    createOwnRoutes(
      (...request) => peers.bytes(...request),
      createFencedNodeRegistry({ access, peers }),
      (uid, signal) => broadcastClusterUid({ access, peers }, uid, signal),
      createInstallationClient({ access, peers }),
    ),
  );
  const routes: Routes = [
    ...agentRoutes,
    ...relays.routes({ host: network.listenAddress ?? '127.0.0.1', port: () => listener.port }),
  ];
  const http2Server = createAgentServer(routes, node);
  const reservedPorts = new ReservedPorts(etcd);
  const listener = new TlsListener({
    node,
    host,
    port,
    http2: http2Server,
    credentials: () => access.credentials(),
    isRevoked: (serial) => access.isRevoked(serial),
    readyForUsers: revocationSync.firstSync,
    portOwner: () => reservedPorts.ownerOf(port),
    isDeclared: configuration.isDeclared ?? false,
    log,
  });
  const shutdown = new AbortController();
  reservedPorts.onRead(() => listener.releaseIfReserved());
  await Promise.all([reservedPorts.watch(shutdown.signal), network.readConfiguration()]);
  access.onChange(() => {
    if (access.isEnrolled) listener.refresh();
  });
  await reached.load();
  await access.open();
  revocationSync.onRegisterLoaded(access.isEnrolled && peers.others().length > 0);
  void revocationSync.firstSync.then(() => {
    if (revocationSync.problem !== undefined) {
      log(`${revocationSync.problem.what}: ${revocationSync.problem.why ?? ''}`);
    }
  });
  const { promise: history, resolve: provideHistory } = Promise.withResolvers<SharedHistory>();
  if (enrollsAutomatically(configuration)) {
    const onAttempt = (problem: Failure | undefined) => (enrollmentFailure = problem);
    await startAutoEnrollment(configuration, { etcd, access, peers, history, log, onAttempt }, shutdown.signal);
  }
  const syncLoop = runCertRenewalAndSyncLoop({
    access,
    peers,
    announce,
    network,
    reached,
    onRound: (nowMs) => listener.dropUntrusted(nowMs),
    onSyncAttempt: (hasReply) => revocationSync.onSyncAttempt(hasReply),
    signal: shutdown.signal,
  });
  return {
    routes,
    sharedRegister: createSharedRegister({ access, peers }),
    reservedPorts,
    provideHistory,
    close: async () => {
      shutdown.abort();
      relays.close();
      await listener.close();
      await syncLoop;
    },
  };
}

/** Creates this agent's identity, and what it needs to call the other agents. */
function createPeerServices(configuration: AgentConfiguration) {
  const { node, stateDirectory, certificateLifeMs } = configuration;
  const store = new AccessStateStore(join(stateDirectory, 'access'));
  const access = new AgentIdentity({ node, store, lifeMs: certificateLifeMs });
  const etcd = createLocalEtcdAccessor(configuration);
  const network = new ClusterNetwork(configuration, etcd, () => access.register);
  const reached = new ReachedPeers(store);
  const relays = new RelayConnections();
  const peers = new PeerAgentClient({
    node,
    relays,
    register: () => access.register,
    credentials: () => access.credentials(),
    addressesOf: (record) => network.addressesToDial(record),
    onReached: (record) => void reached.onReached(record),
  });
  return { access, etcd, network, reached, relays, peers };
}

function enrollsAutomatically({ variables, isDeclared, isTemporary }: AgentConfiguration): boolean {
  // A temporary agent must neither write to etcd nor get the CA.
  return (variables[autoEnrollVariable] === 'true' || isDeclared === true) && isTemporary !== true;
}

/** Loads the enrollment code, and starts its loop in the background. */
async function startAutoEnrollment(
  configuration: AgentConfiguration,
  dependencies: Omit<EnrollmentDependencies, 'cluster' | 'founder'>,
  signal: AbortSignal,
): Promise<void> {
  const { access, log } = dependencies;
  const { KUBECTL_ETCD_CLUSTER_NAME: cluster = '' } = configuration.variables;
  const { runEnrollmentLoop } = await import('./auto-enrollment/auto-enrollment.ts');
  const { Founder } = await import('./auto-enrollment/founder.ts');
  const founder = configuration.isDeclared === true ? new Founder({ access, configuration, log }) : undefined;
  const { AgentsNamespace } = await import('../api-server/agents-namespace.ts');
  const clusterUid = () => new AgentsNamespace(configuration).clusterUid(signal).catch(() => undefined);
  void runEnrollmentLoop({ ...dependencies, cluster, clusterUid, founder }, signal);
}

const pollIntervalMs = 60_000;
/**
 * Retry interval while another node hasn't received our registry. This happens after startup, for example, when other
 * agents may still be starting.
 */
const retryIntervalMs = scaledDelayMs(10_000);
/**
 * A shorter retry interval, used in two cases: for a fenced node, which may not know that it is fenced and must be
 * stopped within 10 s of becoming reachable; and when all agents start at once, since none may be listening yet.
 */
const urgentRetryIntervalMs = scaledDelayMs(3_000);
/** Debounces bursts of changes, such as a revocation and the other agents' replies to it. */
const debounceMs = scaledDelayMs(3_000);
/** Changes are sent immediately; this periodic full sync catches any that were lost. */
const fullSyncIntervalMs = 10 * 60_000;

/**
 * Background loop that runs until `signal`: renews the certificate, announces this node's addresses and syncs the
 * registry. Never fails: unreachable nodes are retried later.
 */
async function runCertRenewalAndSyncLoop(options: {
  readonly access: AgentIdentity;
  readonly peers: PeerAgentClient;
  /** Adds this node to the registry, and returns whether that changed anything. */
  readonly announce: () => Promise<boolean>;
  readonly network: ClusterNetwork;
  readonly reached: ReachedPeers;
  readonly onRound: (nowMs: number) => void;
  /** Called after each sync attempt, with whether any agent replied. */
  readonly onSyncAttempt: (hasReply: boolean) => void;
  readonly signal: AbortSignal;
}): Promise<void> {
  const { access, peers, network, reached, onRound, signal } = options;
  let lastFullSyncMs = -Infinity;
  /** The registry last sent to each node, as JSON. */
  let sentRegistries = new Map<string, string>();
  while (!signal.aborted) {
    access.renewIfDue(Date.now());
    onRound(Date.now());
    if (access.isEnrolled) {
      await options.announce().catch(() => false);
      if (performance.now() - lastFullSyncMs > fullSyncIntervalMs) {
        sentRegistries = new Map();
        lastFullSyncMs = performance.now();
      }
      // The agent that made a change has already sent it to the reachable nodes. Send it to the nodes that were down.
      const outdatedPeers = findOutdatedPeers(peers, sentRegistries, access);
      if (outdatedPeers.length > 0) {
        const registryJson = JSON.stringify(access.register);
        const syncResult = await syncRegisterWithPeers({ access, peers }, signal, outdatedPeers).catch(() => ({
          told: [],
          unreached: [],
        }));
        for (const node of syncResult.told) sentRegistries.set(node, registryJson);
        options.onSyncAttempt(syncResult.told.length > 0);
        for (const peer of peers.others()) {
          if (!syncResult.unreached.some(({ node }) => node === peer.name)) continue;
          void network.searchMembers();
          if (reached.has(peer)) void network.isEtcdUp(peer).then((isUp) => reached.onUnreached(peer, isUp));
        }
      }
    }
    const isUrgent = activeFences(access.register).length > 0 || sentRegistries.size === 0;
    const retryMs = isUrgent ? urgentRetryIntervalMs : retryIntervalMs;
    const hasOutdatedPeers = access.isEnrolled && findOutdatedPeers(peers, sentRegistries, access).length > 0;
    const waitMs = Math.min(hasOutdatedPeers ? retryMs : pollIntervalMs, access.renewsInMs(Date.now()));
    const wasEnrolled = access.isEnrolled;
    const shouldSettle = () => wasEnrolled && peers.others().every((peer) => reached.has(peer));
    await waitForNextRound(access, { waitMs, shouldSettle }, signal);
    void network.readConfiguration();
  }
}

function findOutdatedPeers(
  peers: PeerAgentClient,
  sentRegistries: ReadonlyMap<string, string>,
  { register }: AgentIdentity,
): string[] {
  const registryJson = JSON.stringify(register);
  return peers
    .others()
    .map(({ name }) => name)
    .filter((name) => sentRegistries.get(name) !== registryJson);
}

/**
 * Waits for `waitMs` or for a change.
 * @param shouldSettle whether to wait for further changes. False if the change may be the first CA, or a new node.
 */
async function waitForNextRound(
  access: AgentIdentity,
  { waitMs, shouldSettle }: { readonly waitMs: number; readonly shouldSettle: () => boolean },
  signal: AbortSignal,
): Promise<void> {
  const waitController = new AbortController();
  const combinedSignal = AbortSignal.any([signal, waitController.signal]);
  const timer = sleep(waitMs, undefined, { signal: combinedSignal, ref: false });
  const change = access
    .waitForChange(combinedSignal)
    .then(() => (shouldSettle() ? sleep(debounceMs, undefined, { signal: combinedSignal, ref: false }) : undefined));
  const waits = [timer, change];
  await Promise.race(waits).catch(() => undefined);
  waitController.abort();
  await Promise.allSettled(waits);
}
