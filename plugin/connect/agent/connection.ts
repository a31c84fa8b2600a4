import type { Duplex } from 'node:stream';
import type { ApiServerRecord } from '../../../core/cluster/access/register.ts';
import type { NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import type { HiddenMembersFailure, MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import { advise, Failure, wrongUsageFailure, isOneOf, type FailureDetails } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { ContainerEngine } from '../container-nodes.ts';
import type { SshLogin } from '../ssh/logins.ts';
import type { AgentSession } from './agent-session.ts';
import { getIdleConnectionPool } from './idle-connections.ts';
import type { LocalAccess } from './local-access.ts';

/**
 * What has deployed the agents' pods, and so has to upgrade them: `install`, `install --image`, plain manifests, or a
 * tool such as Helm that declares the agents' settings.
 */
export type AgentDeployer = 'install' | 'image' | 'manifests' | 'declaration';

/** A node and its agent, as listed by the API server or by the description of a local cluster. */
export interface ClusterNodeInfo extends NodeAddresses {
  /** Set for an etcd machine that isn't a Kubernetes node, when connected through the API server. */
  readonly isExternal?: boolean;
  /** Set if the node's SSH server answered but didn't let us in: the value of --ssh to try next. */
  readonly sshToTry?: string | undefined;
  /** Set if this command has logged in to the node: its value in --ssh. */
  readonly sshDestination?: string | undefined;
  readonly agent?: {
    readonly pod: string;
    readonly ready: boolean;
    /** From the pod's label; absent if there is no pod. */
    readonly version?: string | undefined;
    /** The pod template that the pod was created from; absent if `install` didn't create it. */
    readonly template?: string | undefined;
    /** The program that `install` must copy to the node; absent if the pod's image contains it. */
    readonly program?: string | undefined;
    /** Absent if the API server didn't list the pod. */
    readonly deployedBy?: AgentDeployer | undefined;
    readonly reason?: string;
    /** Set if we already know that this command can't reach the node. */
    readonly isUnreachable?: boolean;
    /** Set with --endpoints: there is no agent, and the plugin serves the member's routes itself. */
    readonly isInPlugin?: boolean;
  };
}

/** What Kubernetes itself shows about etcd. Part of the output of `status -o json`. */
export interface ApiServerView {
  readonly etcdCheckFails: boolean;
  readonly nodes: readonly {
    readonly name: string;
    /** Whether the node's kubelet is reporting. If not, the status in `etcdPod` is stale. */
    readonly kubeletReports: boolean;
    /** Null if the node has no etcd pod, or if the user isn't allowed to list pods. */
    readonly etcdPod: { readonly ready: boolean; readonly restarts: number } | null;
  }[];
  /** Why temporary pods failed. Null if they were not tried. */
  readonly whyNoPods: string | null;
}

export interface WorkerSshLogin extends SshLogin {
  /** The machine's name as given in --ssh. */
  readonly machine: string;
}

/** Opens a stream to a node's agent. Rejects with a Failure that names the node. */
type OpenStream = (node: ClusterNodeInfo, signal: AbortSignal) => Promise<Duplex>;

/** The fields that a connection has on every route. */
interface ConnectedCluster {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  readonly nodes: readonly ClusterNodeInfo[];
  readonly open: OpenStream;
  /** The kubeconfig's API server, if a kubeconfig was used. Set even if the server doesn't answer. */
  readonly apiServer?: ApiServerRecord;
  /** The access file in use, or else the one that this machine would need if the API server were down. */
  readonly localAccess?: LocalAccess | undefined;
  /** The program that runs the nodes of a kind cluster. */
  readonly containerEngine?: ContainerEngine | undefined;
  /** Selects an etcd on each node other than the cluster's own. Only read-only commands support this. */
  readonly etcd?: string;
  /**
   * The machines named in --ssh. `nodes` has the control-plane nodes as the user wrote them. `workers` has the logins
   * for worker nodes, which can be combined with any route.
   */
  readonly ssh?: {
    readonly nodes: readonly string[];
    readonly workers: readonly WorkerSshLogin[];
    /** The logins for `nodes`. */
    readonly logins?: ReadonlyMap<string, SshLogin>;
    /** The machines that don't answer, and aren't known as nodes. They may be workers, or nodes that have left. */
    readonly unidentified?: readonly string[];
  };
  /**
   * Returns an already open session, for nodes where opening a session is slow. Disposing of the result doesn't close
   * the shared connection.
   */
  readonly sharedSession?: (node: ClusterNodeInfo) => Promise<AgentSession> | undefined;
}

/** The routes to the agents, each with its own fields. */
interface Routes {
  /** An exec into each agent's pod. */
  'api-server': {
    /**
     * Set if no node has an agent and `install` would refuse this kind of cluster. The failure names the kind of
     * cluster, says what to do instead, and has exit code 1.
     */
    readonly unsupported?: Failure | undefined;
    /**
     * What Kubernetes shows about etcd. Set if no node has an agent, and the command supports temporary pods but is
     * running without them.
     */
    readonly apiServerView?: ApiServerView;
    /** True if the command may stop the API server, and the API server is also its only route to the agents. */
    readonly hasOnlyApiServer?: boolean;
    /** Connects directly with an access file. A firewall may block this. */
    readonly openDirect?: OpenStream;
    /** True if `open` itself connects directly once the API server has authorized the user. */
    readonly skipsExec?: boolean;
  };
  /** Mutual TLS to each agent's port. */
  'access-file': WithoutPods & {
    readonly access: { readonly path: string; readonly holder: string; readonly expiresAt: string };
  };
  /**
   * Connects to the local agent through its socket. That agent issues a certificate for connecting to the other agents'
   * ports.
   */
  'local-agent': WithoutPods & {
    readonly fromNode: string;
    /**
     * True if the local agent has no CA, for example because its installation was interrupted. Such an agent knows no
     * other nodes.
     */
    readonly isUnenrolled: boolean;
  };
  /** Connects through root shells: over SSH, or locally for the node that the plugin runs on (`fromNode`). */
  shell: { readonly fromNode?: string; readonly toInstall?: PendingInstallation };
  'temporary-pods': {
    readonly toInstall: PendingInstallation;
    /**
     * Set if only one node has a temporary pod so far. Starts pods on the other nodes, so that `open` can reach them
     * too.
     */
    readonly withAllNodes?: () => Promise<ClusterConnection>;
  };
  /** Straight to etcd. Each member that answers stands in for a node. */
  endpoints: {
    readonly endpoints: readonly GivenEndpoint[];
    readonly etcdClusterId: string;
    /** Set if only etcd's gRPC proxies answer. Code that needs the member list throws this. */
    readonly hiddenMembers: HiddenMembersFailure | undefined;
    /** Takes the place of `open`: the routes are served in this process, so there is no stream. */
    readonly openInPlugin: (node: ClusterNodeInfo) => Promise<AgentSession>;
  };
  /** The sockets of a test cluster on this machine. */
  sockets: object;
}

/** One of --endpoints, with the member that answered there or the reason why none did. */
export interface GivenEndpoint {
  readonly url: string;
  /** As the user wrote it, perhaps without a scheme. */
  readonly spelling: string;
  readonly node?: string;
  readonly member?: MemberEndpoint;
  readonly failure?: Failure;
}

/** None of --endpoints led to a member. */
export class NoEndpointAnswersFailure extends Failure {
  readonly endpoints: readonly GivenEndpoint[];

  constructor(details: FailureDetails, endpoints: readonly GivenEndpoint[]) {
    super(details);
    this.endpoints = endpoints;
  }
}

interface WithoutPods {
  /** Set if the API server answers, but the agents were installed without it and have no pods. */
  readonly hasNoPods?: boolean;
}

/** Nodes that have only a temporary agent, which can inspect but can't run an operation. */
interface PendingInstallation {
  readonly nodes: readonly string[];
  /** What a plan must say about machines that take an enrolled node's name. */
  readonly notice?: string | undefined;
  /** Installs permanent agents on these nodes, and makes `open` connect to them. A second call does nothing. */
  readonly install: () => Promise<void>;
  /** @throws {Failure} if a node couldn't run an installed agent. Called before a plan is shown, also in a dry run. */
  readonly assertInstallable?: () => Promise<void>;
  /** Runs the installation's read-only checks early, beside other work. `install` reports their failure. */
  readonly checkAhead?: () => Promise<unknown>;
  /**
   * Explains how to adapt the commands that we suggest, as long as the agents aren't installed. Undefined if the
   * commands work as printed.
   */
  readonly hint: () => string | undefined;
}

type RouteField = { [Route in keyof Routes]: keyof Routes[Route] }[keyof Routes];

/**
 * A connection over a specific route. The fields of other routes are typed `never`, because TypeScript would otherwise
 * let an object spread copy them in.
 */
export type ConnectionBy<Route extends keyof Routes> = Route extends unknown
  ? { readonly route: Route } & ConnectedCluster &
      Routes[Route] & { readonly [Field in Exclude<RouteField, keyof Routes[Route]>]?: never }
  : never;

/** A connected cluster: its identity, its nodes, and a route to each node's agent. */
export type ClusterConnection = ConnectionBy<keyof Routes>;

const openTimeoutMs = 10_000;
/**
 * This timeout is short because a reachable agent answers in milliseconds, while a port behind a firewall may never
 * answer.
 */
const openDirectTimeoutMs = 700;
/** The head start for a direct connection. It is shorter than an exec takes, so a failed attempt costs little. */
const headStartMs = 250;

/** Opens a session with the agent of `node`; dispose of it when done. */
export async function openSession(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  signal: AbortSignal,
): Promise<AgentSession> {
  if (node.agent === undefined) {
    throw new Failure({
      reason: 'no-agent',
      what: 'there is no agent',
      node: node.name,
      next: advise`$ kubectl etcd install`,
    });
  }
  if (connection.openInPlugin !== undefined) return await connection.openInPlugin(node);
  using deadline = new Deadline(openTimeoutMs, signal);
  try {
    const idlePool = signal.aborted ? undefined : getIdleConnectionPool(connection.open);
    const transport = idlePool?.take(node.name) ?? (await connection.open(node, deadline.signal));
    return new (await loadAgentSessionModule()).RemoteSession(transport, node.name, {
      etcd: connection.etcd,
      release: idlePool?.release,
    });
  } catch (error) {
    if (!deadline.hasPassed) throw error;
    throw new Failure({
      reason: 'agent-silent',
      what: `the agent cannot be reached within ${openTimeoutMs / 1000} s`,
      node: node.name,
      next: advise`check that the node is Ready: $ kubectl get nodes; check that its agent pod is running: $ kubectl -n kubectl-etcd get pods -o wide`,
      cause: error,
    });
  }
}

/**
 * Like `openSession`, but may return a shared session. Use it only for requests that finish by themselves, because
 * disposing of a shared session might not cancel them.
 */
export async function openShortRequestSession(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  signal: AbortSignal,
): Promise<AgentSession> {
  const sharedSession = connection.etcd === undefined ? connection.sharedSession?.(node) : undefined;
  return await (sharedSession ?? openSession(connection, node, signal));
}

/** Whether an exec failed on its way through the API server, the kubelet or the pod. The agent may still be healthy. */
export function isExecTransportFailure({ reason }: Failure): boolean {
  return isOneOf(reason, 'exec-refused', 'agent-gone', 'agent-not-answering', 'link-lost', 'api-unreachable');
}

/** Loads HTTP/2 lazily: it takes 10 ms, which can overlap with opening the connection. */
export const loadAgentSessionModule = once(() => import('./agent-session.ts'));

async function createSession(
  stream: Duplex,
  { name }: ClusterNodeInfo,
  connection: ClusterConnection,
): Promise<AgentSession> {
  return new (await loadAgentSessionModule()).RemoteSession(stream, name, connection);
}

/**
 * For quick requests: bypasses the API server if a direct connection opens quickly. An exec takes a third of a second.
 */
export function preferDirectConnection(connection: ClusterConnection): ClusterConnection {
  const { open, openDirect } = connection;
  if (openDirect === undefined) return connection;
  return {
    ...connection,
    open: async (node, signal) => {
      using deadline = new Deadline(headStartMs, signal);
      const directStream = await openDirect(node, deadline.signal).catch(() => undefined);
      return directStream ?? (await open(node, signal));
    },
  };
}

/**
 * Returns a connection for requests that the API server must authorize. It opens an exec to get the authorization, then
 * uses a direct connection instead if one is ready. This saves time because the API server accepts an exec before the
 * slow part, starting the process.
 */
export function connectDirectlyIfAuthorized(connection: ClusterConnection): ClusterConnection {
  const { open, openDirect, skipsExec } = connection;
  if (openDirect === undefined || skipsExec === true) return connection;
  return {
    ...connection,
    open: async (node, signal) => {
      using deadline = new Deadline(headStartMs, signal);
      const directAttempt = openDirect(node, deadline.signal).catch(() => undefined);
      try {
        const execStream = await open(node, signal);
        const directStream = await directAttempt;
        if (directStream !== undefined) execStream.destroy();
        return directStream ?? execStream;
      } catch (error) {
        void directAttempt.then((stream) => stream?.destroy());
        throw error;
      }
    },
  };
}

/** A session for transferring large data, such as a whole database. */
export interface BulkTransferSession {
  readonly session: AgentSession;
  /** True when going through the API server, where compression pays off. */
  readonly isThroughApiServer: boolean;
  /**
   * Resolves once the API server has authorized us, and rejects if it refuses. Until then, keep no received data and
   * make no lasting change.
   */
  readonly authorization: Promise<void>;
}

/**
 * Opens a session for transferring a whole database, bypassing the API server if possible to spare it the load. Still
 * opens the exec, for authorization and the audit log.
 */
export async function openBulkTransferSession(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  signal: AbortSignal,
): Promise<BulkTransferSession> {
  const refusalController = new AbortController();
  using deadline = new Deadline(openDirectTimeoutMs, AbortSignal.any([signal, refusalController.signal]));
  // Wrapping `open` bypasses the connection pool, so that each transfer has its own exec in the audit log.
  const execSession = openSession({ ...connection, open: (...args) => connection.open(...args) }, node, signal);
  const directAttempt = connection.openDirect?.(node, deadline.signal).catch(() => undefined);
  const authorization = execSession.then(
    () => undefined,
    (error: unknown) => {
      refusalController.abort(error);
      throw error;
    },
  );
  // Avoid an unhandled rejection; callers that await `authorization` still get the error.
  authorization.catch(() => undefined);
  const directStream = await directAttempt;
  if (directStream === undefined || refusalController.signal.aborted) {
    directStream?.destroy();
    const isThroughApiServer = connection.access === undefined && connection.fromNode === undefined;
    return { session: await execSession, isThroughApiServer, authorization };
  }
  void execSession.then((session) => session[Symbol.dispose]()).catch(() => undefined);
  return { session: await createSession(directStream, node, connection), isThroughApiServer: false, authorization };
}

/** @throws {Failure} `unknown-node`, listing the known nodes. */
export function getNodeByName(connection: ClusterConnection, name: string): ClusterNodeInfo {
  const match = connection.nodes.find((node) => node.name === name);
  if (match !== undefined) return match;
  throw wrongUsageFailure({
    reason: 'unknown-node',
    what: `there is no control-plane node "${name}"`,
    next: `use one of: ${connection.nodes.map((node) => node.name).join(', ')}`,
  });
}

/** Whether the agents should have a CA. Temporary agents have none, nor do those of a local test cluster. */
export function shouldAgentsBeEnrolled({ apiServer, fromNode, toInstall }: ClusterConnection): boolean {
  return toInstall === undefined && (apiServer !== undefined || fromNode !== undefined);
}

/** Nodes that have an agent, ready ones first. */
export function nodesWithAgent(connection: ClusterConnection): readonly ClusterNodeInfo[] {
  return connection.nodes
    .filter((node) => node.agent !== undefined)
    .sort((a, b) => Number(b.agent?.ready) - Number(a.agent?.ready));
}

/**
 * Sends all short requests to a node over one connection, until the result is disposed of. Otherwise, each concurrent
 * request costs a handshake, or an exec that starts a process on the node.
 */
export function shareConnections(connection: ClusterConnection, signal: AbortSignal): ClusterConnection & Disposable {
  const sessionsByNode = new Map<string, Promise<AgentSession>>();
  const borrowSession = async (node: ClusterNodeInfo) => {
    const pendingSession = sessionsByNode.get(node.name) ?? openSession(connection, node, signal);
    sessionsByNode.set(node.name, pendingSession);
    const session = await pendingSession;
    return session.isOpen ? session.lend() : await openSession(connection, node, signal);
  };
  return {
    ...connection,
    sharedSession: (node) => connection.sharedSession?.(node) ?? borrowSession(node),
    [Symbol.dispose]: () => {
      for (const pendingSession of sessionsByNode.values()) {
        pendingSession.then((session) => session[Symbol.dispose]()).catch(() => undefined);
      }
    },
  };
}
