import { join } from 'node:path';
import { declaredVariable } from '../../core/access/declaration.ts';
import { autoEnrollVariable } from '../../core/access/names.ts';
import type { Failure } from '../../core/failure.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { detectNodeAddresses } from '../host/own-addresses.ts';
import { createLocalEtcdAccessor } from '../setups/local-etcd.ts';
import { ReservedPorts } from '../setups/reserved-ports.ts';
import { createAgentServer, type Routes } from '../serve/server.ts';
import { TlsListener } from '../serve/tls-listener.ts';
import { AgentIdentity } from './access.ts';
import { createFencedNodeRegistry, broadcastClusterUid, type FencedNodeRegistry } from './fences.ts';
import { createInstallationClient, type InstallationClient } from './installation.ts';
import { runCertRenewalAndSyncLoop } from './keeper.ts';
import { RevocationSyncTracker } from './missed-revocations.ts';
import { PeerAgentClient } from './peers.ts';
import { RelayConnections } from './relays.ts';
import { accessRoutes } from './routes.ts';
import { createSharedRegister, type SharedRegister } from './shared-register.ts';
import { AccessStateStore } from './store.ts';

export interface AccessServices {
  /** The routes served on both the local socket and the TLS port. */
  readonly routes: Routes;
  readonly shared: SharedRegister;
  readonly close: () => Promise<void>;
}

/** Streams a response from another node's agent. @throws {Failure} including those that the other agent reports. */
export type StreamingPeerRequestFn = (
  node: string,
  path: string,
  signal: AbortSignal,
  method?: 'GET' | 'POST',
  json?: unknown,
) => AsyncIterable<Buffer>;

/** Tells all agents the UID of the cluster's kube-system namespace. */
export type ClusterUidBroadcaster = (uid: string, signal: AbortSignal) => Promise<void>;

/**
 * Wires up the agent's access state on disk, its TLS port, and its connections to the other agents.
 * @param ownRoutes builds the routes that concern this node only.
 */
export async function createAccessServices(
  configuration: AgentConfiguration,
  say: (line: string) => void,
  ownRoutes: (
    fromPeer: StreamingPeerRequestFn,
    fences: FencedNodeRegistry,
    record: ClusterUidBroadcaster,
    installation: InstallationClient,
  ) => Routes,
): Promise<AccessServices> {
  const { node, port, listenHost: host, stateDirectory, certificateLifeMs } = configuration;
  const access = new AgentIdentity({
    node,
    store: new AccessStateStore(join(stateDirectory, 'access')),
    lifeMs: certificateLifeMs,
  });
  const relays = new RelayConnections();
  const peers = new PeerAgentClient({
    node,
    relays,
    register: () => access.register,
    credentials: () => access.credentials(),
  });
  // Announce the listen address if one was configured: in local mode the agents share one machine.
  const chosen = host === '::' || host === '0.0.0.0' ? undefined : [host];
  const announce = async () => {
    const towards = peers.others().flatMap(({ addresses }) => addresses);
    const known = access.register.nodes.find(({ name }) => name === node)?.addresses ?? [];
    return access.announce({ addresses: chosen ?? (await detectNodeAddresses(towards, known)), port });
  };
  const missed = new RevocationSyncTracker(node);
  let whyNotEnrolled: Failure | undefined;
  const listenerState = () => ({
    ...listener.state,
    problem: access.isEnrolled ? listener.state.problem : whyNotEnrolled,
  });
  const served = accessRoutes(
    { access, peers, announce, missed, listener: listenerState, spare: (serial) => listener.spare(serial) },
    ownRoutes(
      (...request) => peers.bytes(...request),
      createFencedNodeRegistry({ access, peers }),
      (uid, signal) => broadcastClusterUid({ access, peers }, uid, signal),
      createInstallationClient({ access, peers }),
    ),
  );
  const routes: Routes = {
    ...served,
    ...relays.routes({ host: chosen?.[0] ?? '127.0.0.1', port: () => listener.port }),
  };
  const http2 = createAgentServer(routes, node);
  const etcd = createLocalEtcdAccessor(configuration);
  const reserved = new ReservedPorts(etcd);
  const listener = new TlsListener({
    node,
    host,
    port,
    http2,
    credentials: () => access.credentials(),
    isRevoked: (serial) => access.isRevoked(serial),
    readyForPeople: missed.asked,
    portOwner: () => reserved.ownerOf(port),
  });
  const ended = new AbortController();
  await reserved.watch(() => listener.releaseIfReserved(), ended.signal);
  access.onChange(() => {
    if (access.isEnrolled) listener.refresh();
  });
  await access.open();
  missed.onRead(access.isEnrolled && peers.others().length > 0);
  void missed.asked.then(() => {
    if (missed.problem !== undefined) say(`${missed.problem.what}: ${missed.problem.why ?? ''}`);
  });
  const { [autoEnrollVariable]: autoEnroll, KUBECTL_ETCD_CLUSTER_NAME: cluster = '' } = configuration.variables;
  const isDeclared = configuration.variables[declaredVariable] === 'true';
  // A temporary agent must neither write to etcd nor get the CA.
  if ((autoEnroll === 'true' || isDeclared) && configuration.isTemporary !== true) {
    const { runEnrollmentLoop } = await import('./auto-enrollment/auto-enrollment.ts');
    const { Founder } = await import('./auto-enrollment/founder.ts');
    const founder = isDeclared ? new Founder({ access, configuration, say }) : undefined;
    const onAttempt = (problem: Failure | undefined) => (whyNotEnrolled = problem);
    void runEnrollmentLoop({ cluster, founder, etcd, access, peers, say, onAttempt }, ended.signal);
  }
  const keeping = runCertRenewalAndSyncLoop({
    access,
    peers,
    announce,
    onRound: (nowMs) => listener.dropUntrusted(nowMs),
    onAsked: (hasAnswer) => missed.onAsked(hasAnswer),
    signal: ended.signal,
  });
  return {
    routes,
    shared: createSharedRegister({ access, peers }),
    close: async () => {
      ended.abort();
      relays.close();
      await listener.close();
      await keeping;
    },
  };
}
