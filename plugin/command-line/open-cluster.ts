import { existsSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { inLines, type Message } from '../../core/base/errors/advice.ts';
import { advise, exitCode, Failure, catchFailure, type ExitCode, wrongUsage } from '../../core/base/errors/failure.ts';
import type { Reason } from '../../core/base/errors/reasons.ts';
import { defaultSocketPath } from '../../core/base/protocol/paths.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, ClusterAccessFlags, UnconnectedInput } from '../connect/context.ts';
import { hasEndpointFlag, hasEndpointHint, needsNodeFailure } from '../connect/endpoints/selection.ts';
import { perCommand } from '../connect/per-command.ts';
import { connectToCluster, withSelectedEtcd } from '../connect/connect.ts';
import type { PodUse } from '../deliver/pods/before-install.ts';
import { adviceToUseVariables, checkVariables, noteOutputVariables } from './ignored-variables.ts';

/**
 * How a command reaches installed agents. Default: through the API server, or directly if it is down.
 * - `operation`: directly, because the command may stop the API server. If no agent can be reached that way, falls back
 * to the API server, since a node can finish the operation without the plugin.
 * - `prefer-direct`: like `operation`, but for commands that stop nothing. If there is no access file, they connect in
 * the default way instead of asking for one.
 * - `quickly`: for brief reads. The API server lists the nodes and authorizes the user, and then the agents are asked
 * directly if possible.
 * - `inspecting`: like `quickly`, but a node without an agent is inspected locally if the API server is slow.
 */
export type ConnectMode = 'operation' | 'prefer-direct' | 'quickly' | 'inspecting';

interface OpenClusterOptions extends UnconnectedInput<ClusterAccessFlags> {
  readonly connect?: ConnectMode | undefined;
  /** The machines named in --ssh. */
  readonly machines?: readonly string[];
  /** Set for commands that work before `install`. */
  readonly pods?: PodUse | undefined;
  /** Set if etcd's API isn't enough. Names what needs the node, for the refusal. */
  readonly needsNode?: string | undefined;
  /** Set if the command has etcdctl's -w. */
  readonly hasWriteOut?: boolean;
}

/**
 * How long to wait for the API server before checking whether this machine is a node without an agent. Such a node is
 * inspected locally whatever the API server answers, so waiting longer is pointless.
 */
const apiServerWaitMs = 1_500;

/** The route that a command has already found. `doctor` connects again, for example to check its advice. */
interface KnownRoute {
  /** Set after a fallback to this machine, so that later connections don't wait for the API server again. */
  localMachines?: readonly string[];
  /** The connection through temporary pods, so that the pods are reused. */
  podConnection?: ClusterConnection;
  /** Set once we talk to etcd itself. */
  usesEndpoints?: boolean;
}
const knownRouteOf = perCommand((): KnownRoute => ({}));

/**
 * Connects to etcd itself if etcdctl's flags ask for that, and otherwise to the agents. The ETCDCTL_* variables alone
 * are the last resort.
 * @throws {Failure} if the cluster can't be reached, with advice on how to connect from this machine; `needs-node`.
 */
export async function openCluster(options: OpenClusterOptions): Promise<ClusterConnection> {
  const { flags, context, machines = [] } = options;
  if (knownRouteOf(context).usesEndpoints !== true && !hasEndpointFlag(flags)) {
    const connection = await catchFailure(openAgents(options));
    if (!(connection instanceof Failure)) return connection;
    if (machines.length > 0) throw connection;
    if (!hasEndpointHint(flags, context.environment)) throw withEndpointsAdvice(connection, options);
    const { hasNoOtherRoute } = await import('../connect/endpoints/last-resort.ts');
    const connectByDefault = () => connectToCluster(flags, context);
    if (!(await hasNoOtherRoute(connection, { flags, environment: context.environment, connectByDefault }))) {
      throw connection;
    }
  }
  chooseEndpoints(options);
  return await (await import('../connect/endpoints/connect-endpoints.ts')).connectToEndpoints(flags, context);
}

function withEndpointsAdvice(failure: Failure, { needsNode }: OpenClusterOptions): Failure {
  const { reason, what, why, exit, advice } = failure;
  if (reason !== 'no-kubeconfig' || needsNode !== undefined) return failure;
  const next = inLines([advice, "or talk to etcd itself, with etcdctl's --endpoints, --cacert, --cert and --key"]);
  return new Failure({ reason, what, why, exit, cause: failure, next });
}

/** Makes the command talk to etcd itself. @throws {Failure} `needs-node`. */
function chooseEndpoints({ context, needsNode }: OpenClusterOptions): void {
  if (needsNode !== undefined) throw needsNodeFailure(needsNode);
  const { terminal } = context;
  knownRouteOf(context).usesEndpoints = true;
  terminal.runningCommand &&= { ...terminal.runningCommand, usesEndpoints: true };
}

/**
 * Connects by the first route that applies: the machines in --ssh, the installed agents, a temporary agent on this
 * machine if it is one of the cluster's nodes, or temporary pods.
 */
async function openAgents({
  connect,
  machines: sshMachines = [],
  pods,
  flags,
  context,
}: OpenClusterOptions): Promise<ClusterConnection> {
  const knownRoute = knownRouteOf(context);
  if (knownRoute.podConnection !== undefined) return withSelectedEtcd(knownRoute.podConnection, flags);
  const machines = sshMachines.length > 0 ? sshMachines : (knownRoute.localMachines ?? []);
  if (machines.length > 0) {
    const { connectToMachines } = await import('../deliver/machines/connect.ts');
    // Default to a direct connection, because `doctor` reuses this connection for remedies that stop the API server.
    const connectNormally = () =>
      connectWithMode(connect === 'prefer-direct' || connect === 'quickly' ? connect : 'operation', flags, context);
    return withSelectedEtcd(await connectToMachines(machines, { flags, context, connectNormally }), flags);
  }
  const hasAccessFlag = flags.access !== undefined && flags.access !== '';
  if (!hasAccessFlag) assertNotInSnapshotShell(flags, context);
  const isDiagnosis = connect === 'inspecting' && pods === 'all';
  const findThisNode = async (failure?: Failure) => {
    const { findLocalFallbackDestination } = await import('../deliver/machines/without-agents.ts');
    return await findLocalFallbackDestination(failure, { flags, context, isDiagnosis });
  };
  const connectLocally = (localMachine: string) => {
    knownRoute.localMachines = [localMachine];
    return openAgents({ connect, flags, context });
  };
  const pendingConnection = catchFailure(connectWithMode(connect, flags, context));
  const isConnectingSlowly =
    connect === 'inspecting' && !hasAccessFlag && (await isPendingAfter(pendingConnection, apiServerWaitMs));
  const earlyFallback = isConnectingSlowly && !existsSync(defaultSocketPath) ? await findThisNode() : undefined;
  if (earlyFallback !== undefined) return await connectLocally(earlyFallback);
  const result = await pendingConnection;
  // If this machine is a node and only the API server route was found, connect locally instead. This happens when the
  // agents don't recognize the URL in the node's kubeconfig, such as a load balancer's.
  const localNode =
    !(result instanceof Failure) && result.hasOnlyApiServer === true && includesThisMachine(result)
      ? await findThisNode()
      : undefined;
  if (localNode !== undefined) return await connectLocally(localNode);
  if (!(result instanceof Failure) && (hasAccessFlag || hasAgents(result))) return withSelectedEtcd(result, flags);
  if (result instanceof Failure && (hasAccessFlag || context.signal.aborted)) throw result;
  const localMachine = await findThisNode(result instanceof Failure ? result : undefined);
  if (localMachine !== undefined) return await connectLocally(localMachine);
  if (result instanceof Failure) throw result;
  if (pods === undefined || result.route !== 'api-server' || result.unsupported !== undefined) {
    return withSelectedEtcd(result, flags);
  }
  const { connectBeforeInstall } = await import('../deliver/pods/before-install.ts');
  const connection = await connectBeforeInstall(result, { podTargets: pods, flags, context });
  if (hasAgents(connection)) knownRoute.podConnection = connection;
  return withSelectedEtcd(connection, flags);
}

/** `snapshot open --shell` sets this variable to the path of the snapshot's kubeconfig. */
export const snapshotShellVariable = 'KUBECTL_ETCD_OPEN_SNAPSHOT';

/** A snapshot lists nodes and agent pods that can't be reached through it, so they would all seem to be down. */
function assertNotInSnapshotShell({ kubeconfig }: ClusterAccessFlags, { environment }: CommandContext): void {
  const snapshotKubeconfig = environment[snapshotShellVariable];
  if (snapshotKubeconfig === undefined || (kubeconfig ?? environment['KUBECONFIG']) !== snapshotKubeconfig) return;
  throw wrongUsage(
    'this shell uses a snapshot, but the command needs the running cluster',
    'leave the shell with exit, or name the cluster with --kubeconfig FILE',
  );
}

/** Agents are contacted only after the connection is open, so these failures come later. */
const agentsUnreachableReasons: readonly Reason[] = [
  'no-agent',
  'no-agents',
  'no-pod',
  'agent-unreachable',
  'agent-silent',
  'agent-not-answering',
  'exec-refused',
  'unsupported-cluster',
];

/**
 * Runs a command, giving it a function that connects on demand. If the command doesn't succeed and the agents are
 * missing or unreachable, adds a hint on how to run the advised commands anyway.
 */
export async function withCluster(
  options: OpenClusterOptions,
  runCommand: (open: () => Promise<ClusterConnection>) => Promise<ExitCode>,
): Promise<ExitCode> {
  const { context } = options;
  const { terminal } = context;
  if (hasEndpointFlag(options.flags)) chooseEndpoints(options);
  let lastConnection: ClusterConnection | undefined;
  let openFailure: Failure | undefined;
  const open = async () => {
    const connection = await catchFailure(openCluster(options));
    if (connection instanceof Failure) throw (openFailure = connection);
    await checkVariables(connection, options);
    return (lastConnection = connection);
  };
  const outcome = await catchFailure(runCommand(open));
  if (lastConnection === undefined && options.hasWriteOut === true) noteOutputVariables(context);
  if (outcome === exitCode.done) return outcome;
  if (outcome instanceof Failure && isUnexplainedMismatch(outcome) && lastConnection !== undefined) {
    throw await (await import('./offer-upgrade.ts')).offerUpgradeAfter(outcome, lastConnection, options);
  }
  const containerHint = lastConnection && (await containerAdvice(lastConnection, context.signal));
  const hint = containerHint ?? lastConnection?.toInstall?.hint();
  if (outcome instanceof Failure) {
    const { reason, what, why, node, exit, advice, next } = outcome;
    const hasRouteFailed = outcome === openFailure || agentsUnreachableReasons.includes(reason);
    const couldUseEndpoints = options.needsNode === undefined && knownRouteOf(context).usesEndpoints !== true;
    const hints = [
      containerHint !== undefined || next?.includes('kubectl etcd') === true ? hint : undefined,
      hasRouteFailed && couldUseEndpoints && !context.signal.aborted ? adviceToUseVariables(context) : undefined,
    ];
    if (hints.every((each) => each === undefined)) throw outcome;
    throw new Failure({ reason, what, why, node, exit, cause: outcome, next: inLines([advice, ...hints]) });
  }
  if (hint !== undefined && (containerHint !== undefined || terminal.hasShownCommand)) terminal.note(advise`\n${hint}`);
  return outcome;
}

/** Whether one older agent has blocked a change. Its session doesn't know which upgrade fits the cluster. */
function isUnexplainedMismatch({ reason, node, exit }: Failure): boolean {
  return reason === 'agent-too-old' && node !== undefined && exit === exitCode.refused;
}

/**
 * For a kind cluster, explains how to get to agents that are unreachable from this machine. The usual advice assumes
 * SSH or an open port.
 */
async function containerAdvice(connection: ClusterConnection, signal: AbortSignal): Promise<Message | undefined> {
  if (connection.containerEngine === undefined || signal.aborted) return undefined;
  return await (await import('../deliver/closed-ports.ts')).adviceForUnreachedContainers(connection, signal);
}

function isPendingAfter(promise: Promise<unknown>, delayMs: number): Promise<boolean> {
  return Promise.race([promise.then(() => false), sleep(delayMs, true, { ref: false })]);
}

/**
 * Whether this machine is one of the nodes. Compares addresses, because a clone of the cluster would have the same CA,
 * UID and node names.
 */
function includesThisMachine({ nodes }: ClusterConnection): boolean {
  const localAddresses = Object.values(networkInterfaces()).flatMap((entries) => entries ?? []);
  return localAddresses.some(({ address }) => nodes.some(({ addresses }) => addresses.includes(address)));
}

function hasAgents({ nodes, isUnenrolled }: ClusterConnection): boolean {
  return isUnenrolled !== true && nodes.some(({ agent }) => agent !== undefined);
}

async function connectWithMode(
  mode: ConnectMode | undefined,
  flags: ClusterAccessFlags,
  context: CommandContext,
): Promise<ClusterConnection> {
  if (mode === undefined || mode === 'quickly' || mode === 'inspecting') {
    return connectToCluster(flags, context, { skipsExec: mode !== undefined });
  }
  const { connectForOperation, lacksAccessFile } = await import('../connect/for-operation.ts');
  try {
    return await connectForOperation(flags, context, { needsAccessFile: mode === 'prefer-direct' });
  } catch (error) {
    if (mode === 'prefer-direct' && error instanceof Failure && lacksAccessFile(error, flags)) {
      return connectToCluster(flags, context);
    }
    throw error;
  }
}
