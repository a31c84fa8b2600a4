import type { ApiServerRecord } from '../../core/cluster/access/register.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { wrongUsage, advise, Failure, catchFailure, refusalFailure } from '../../core/base/errors/failure.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { hostAndPort, isLoopback } from '../../core/base/network/url.ts';
import { fetchAgentReports } from '../cluster/ask-agent.ts';
import { isAgentReport } from '../cluster/inspect-cluster.ts';
import { accessDirectory, loadAccessFiles } from '../connect/agent/access-directory.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import { type ClusterNodeInfo, type ClusterConnection, nodesWithAgent } from '../connect/agent/connection.ts';
import { connectDirectly } from '../connect/agent/direct.ts';
import { connectToCluster } from '../connect/connect.ts';
import type { CommandContext, ClusterAccessFlags } from '../connect/context.ts';
import { guessSshDestination, guessSshDestinations } from '../connect/ssh/guess-destinations.ts';
import { defaultClusterName } from './agent-flags.ts';
import { probeClosedAgentPorts, saveSshLogins } from './closed-ports.ts';
import { enrollNodesAndSaveAccessFile, type EnrollmentResult } from './enroll/enroll-and-save.ts';
import type { EnrollOptions } from './enroll/enroll.ts';
import { chooseApiServerToRecord } from './node-api-server.ts';
import { assertAnyAgentUpgraded } from './not-upgraded.ts';
import { startAgents, type FailedMachine, type StartedAgent, type StartOptions } from './start-agents.ts';

interface DeployOptions extends StartOptions {
  readonly lifeSeconds?: number | undefined;
  /** The UID of kube-system, used if no machine knows it. */
  readonly clusterUid?: string | undefined;
  /**
   * The API server URL that users connect to. It overrides the URL in the kubelet's kubeconfig, which may point to the
   * kubelet's own node.
   */
  readonly serverUrl?: string;
  /** An existing installation to join, if none of the machines is enrolled yet. */
  readonly findInstallation?: () => Promise<ClusterConnection>;
  /**
   * Set when deploying to a clone of a running cluster. The agents then form their own installation. The user's
   * kubeconfig and existing access files are ignored, because they point to the original cluster.
   */
  readonly isSeparate?: boolean;
  /** Makes the question before machines join an existing installation. */
  readonly confirmNew?: (clusterName: string) => EnrollOptions['confirmNew'];
  /** The folder for the access file, instead of the usual one. */
  readonly directory?: string | undefined;
}

export interface DeployedAgents {
  /** Uses the SSH connections, so it is valid only while they are open. */
  readonly connection: ClusterConnection;
  readonly access: EnrollmentResult;
  /** The nodes whose port doesn't answer from this machine. */
  readonly closedPortNodes: readonly string[];
  readonly failedMachines: readonly FailedMachine[];
  readonly apiServer: ReturnType<typeof chooseApiServerToRecord>;
  /** The first machine on which an agent was installed. */
  readonly firstDestination: string;
}

/**
 * Copies the program to the machines, starts an agent on each, gives them one CA, and writes the access file. A failing
 * machine doesn't stop the others.
 * @throws {Failure} the first machine's failure, if all fail.
 */
export async function deployAgents(options: DeployOptions): Promise<DeployedAgents> {
  const { lifeSeconds, directory, progress } = options;
  const { signal } = options.context;
  await using resources = new AsyncDisposableStack();

  const { agents, failedMachines } = await startAgents(options, resources);
  const [firstAgent] = agents;
  if (firstAgent === undefined) throw failedMachines[0]?.failure ?? noHostsFailure();

  progress.wait('enrolling the nodes');
  const newAgentsConnection = connectToAgents(agents, firstAgent);
  const reports = await askEachAgent(
    { ...newAgentsConnection, sharedSession: (node) => lendSession(agents, node) },
    agentApi.report.request(),
    signal,
  );
  assertAnyAgentUpgraded({ connection: newAgentsConnection, reports });
  const installation = await chooseInstallation(agents, newAgentsConnection, options);
  const { cluster, apiServer } = identifyCluster(agents, installation, options);
  const connection = { ...withInstallationNodes(newAgentsConnection, installation), cluster };
  const enrollment = await enrollNodesAndSaveAccessFile({
    connection: { ...connection, sharedSession: (node) => lendSession(agents, node) },
    clusterName: cluster.name,
    apiServer: apiServer?.server,
    lifeSeconds,
    signal,
    coversAllNodes: false,
    confirmNew: options.confirmNew?.(cluster.name),
    ...omitUndefined({ directory }),
  });

  // Save an SSH login for each node whose agent port is blocked, so that later commands can fall back to SSH.
  const closedPortNodes = await probeClosedAgentPorts(enrollment.file.access, signal);
  const remoteAgents = agents.filter(({ isLocal }) => !isLocal);
  const destinationsByNode = new Map(remoteAgents.map(({ node, destination }) => [node.name, destination]));
  const file = await saveSshLogins(enrollment.file, { closedPortNodes, logins: destinationsByNode });
  return {
    connection,
    access: { ...enrollment, file },
    closedPortNodes,
    failedMachines,
    apiServer,
    firstDestination: firstAgent.destination,
  };
}

/**
 * Builds a connection to the agents that were just started. Its cluster name is left empty for the caller to fill in.
 */
function connectToAgents(agents: readonly StartedAgent[], defaultAgent: StartedAgent): ClusterConnection {
  return {
    route: 'shell',
    cluster: { name: '', uid: undefined },
    nodes: agents.map(({ node }) => node),
    open: (node) => (agentOn(agents, node) ?? defaultAgent).open(),
  };
}

/** Returns the existing installation that the new agents must join, if there is one. */
async function chooseInstallation(
  agents: readonly StartedAgent[],
  newAgentsConnection: ClusterConnection,
  { isSeparate, findInstallation, destinations, flags, context }: DeployOptions,
): Promise<ClusterConnection | undefined> {
  if (isSeparate === true || agents.some(({ isEnrolled }) => isEnrolled)) return undefined;
  if (findInstallation !== undefined) return await findInstallation();
  const apiServer = kubeletApiServerOf(agents);
  // Machines without a kubelet kubeconfig may be the external etcd of a cluster that already has agents.
  if (apiServer === undefined) {
    return await findInstallationToJoin(newAgentsConnection, { destinations, flags }, context);
  }
  const startedMachines = agents.map(({ destination }) => destination);
  await assertNoOtherInstallation({ machines: startedMachines, apiServer }, context.signal);
  return undefined;
}

/** Chooses the name, UID and API server to record for the cluster. */
function identifyCluster(
  agents: readonly StartedAgent[],
  installation: ClusterConnection | undefined,
  { isSeparate, serverUrl, clusterUid, flags, context }: DeployOptions,
) {
  const kubeletServer = kubeletApiServerOf(agents);
  const server = kubeletServer ? { ...kubeletServer, url: serverUrl ?? kubeletServer.url } : installation?.apiServer;
  const apiServer = isSeparate === true ? undefined : chooseApiServerToRecord(server, flags, context);
  const clusterRecord = agents.find(({ cluster }) => cluster !== undefined)?.cluster;
  const defaultName = defaultClusterName(apiServer?.clusterName, undefined);
  const name = installation?.cluster.name ?? flags.name ?? clusterRecord?.name ?? defaultName;
  const uid = installation?.cluster.uid ?? clusterRecord?.uid ?? clusterUid;
  return { cluster: { name, uid }, apiServer };
}

function withInstallationNodes(
  newAgentsConnection: ClusterConnection,
  installation: ClusterConnection | undefined,
): ClusterConnection {
  if (installation === undefined) return newAgentsConnection;
  const newNames = new Set(newAgentsConnection.nodes.map(({ name }) => name));
  const existingNodes = installation.nodes.filter(
    ({ name, agent, isExternal }) => agent !== undefined && isExternal !== true && !newNames.has(name),
  );
  return {
    ...newAgentsConnection,
    nodes: [...newAgentsConnection.nodes, ...existingNodes],
    open: (node, signal) => (newNames.has(node.name) ? newAgentsConnection : installation).open(node, signal),
  };
}

function lendSession(agents: readonly StartedAgent[], node: ClusterNodeInfo): Promise<AgentSession> | undefined {
  const session = agentOn(agents, node)?.session;
  return session?.isOpen === true ? Promise.resolve(session.lend()) : undefined;
}

function agentOn(agents: readonly StartedAgent[], { name }: ClusterNodeInfo): StartedAgent | undefined {
  return agents.find(({ node }) => node.name === name);
}

function kubeletApiServerOf(agents: readonly StartedAgent[]): ApiServerRecord | undefined {
  return agents.find(({ apiServer }) => apiServer !== undefined)?.apiServer;
}

/** @throws {Failure} if an agent was not installed, or one of these nodes was not enrolled. */
export function checkDeployedAgents({ failedMachines, access }: DeployedAgents, nodes: readonly string[]): void {
  const failure = failedMachines[0]?.failure ?? nodes.flatMap((node) => access.failures.get(node) ?? [])[0];
  if (failure !== undefined) throw failure;
}

function noHostsFailure(): Failure {
  return wrongUsage('--ssh has no hosts', advise`$ kubectl etcd install --ssh root@cp1,root@cp2,root@cp3`);
}

/**
 * Finds the installation that these etcd machines must join. That is the installation in the kubeconfig's cluster, but
 * only if that cluster's API servers use the etcd on these machines, since the kubeconfig could point anywhere.
 * @param machines the new agents, which are not enrolled yet.
 * @throws {Failure} `other-agents` if that cluster's agents don't answer, or if its API server is down: the agents' CA
 * can be fetched only through the API server or SSH.
 */
async function findInstallationToJoin(
  machines: ClusterConnection,
  {
    destinations,
    flags,
  }: { readonly destinations: readonly string[]; readonly flags: ClusterAccessFlags & { readonly name?: string } },
  context: CommandContext,
): Promise<ClusterConnection | undefined> {
  const { signal } = context;
  const reports = await askEachAgent(machines, agentApi.report.request(), signal);
  const servedUrls = successfulReplies(reports)
    .flatMap(({ etcd }) => etcd?.advertisedClientUrls ?? [])
    .filter((url) => !isLoopback(url));
  // If an agent didn't answer, we can't conclude that these machines serve no etcd. Fail, or we might create a second
  // installation in one cluster.
  const firstFailure = [...reports.values()].find((report) => report instanceof Failure);
  if (servedUrls.length === 0 && firstFailure !== undefined) throw firstFailure;
  if (servedUrls.length === 0) return undefined;
  const connection = await catchFailure(connectToCluster(flags, context));
  if (connection instanceof Failure) return undefined;
  const isNew = ({ name }: { readonly name: string }) => machines.nodes.some((node) => node.name === name);
  // When the plugin runs on an etcd machine, this connection may lead only to the agent that we just started. There is
  // then no installation to join.
  if (connection.cluster.uid === undefined && connection.nodes.every(isNew)) return undefined;
  const [details, memberLists] = await Promise.all([
    askEachAgent(connection, inspectionApi.details.request(), signal).then(successfulReplies),
    askEachAgent(connection, agentApi.members.request({ query: { allowRemote: true } }), signal).then(
      successfulReplies,
    ),
  ]);
  const usedUrls = [
    ...details.flatMap(({ apiServer }) => apiServer?.etcdServers ?? []),
    // If the API servers reach etcd through a load balancer, only the member list has etcd's real addresses.
    ...memberLists.flatMap(({ members }) => members.flatMap(({ clientUrls }) => clientUrls)),
  ].flatMap((url) => (isLoopback(url) ? [] : [hostAndPort(url)]));
  const [existingNode] = nodesWithAgent(connection).filter((node) => !isNew(node));
  const namesOtherCluster = flags.name !== undefined && flags.name !== connection.cluster.name;
  if (details.length === 0 && usedUrls.length === 0 && existingNode !== undefined && !namesOtherCluster) {
    throw refusalFailure({
      reason: 'other-agents',
      what: `cannot tell whether this etcd belongs to ${connection.cluster.name}`,
      why: "none of that cluster's agents answers",
      next: advise`if this etcd belongs to ${connection.cluster.name}, add a control-plane node to --ssh: $ kubectl etcd install --ssh ${[guessSshDestinations([existingNode]), ...destinations].join()}; if it belongs to another cluster, name that cluster with --name NAME`,
    });
  }
  if (!servedUrls.some((url) => usedUrls.includes(hostAndPort(url)))) return undefined;
  if (connection.route !== 'access-file') return connection;
  const otherNode = connection.nodes.find(({ name }) => name === details[0]?.node);
  const sshDestinations = [guessSshDestination(otherNode?.addresses[0] ?? 'NODE'), ...destinations].join();
  throw refusalFailure({
    reason: 'other-agents',
    what: `this etcd belongs to ${connection.cluster.name}, and its machines must be enrolled with that cluster's agents`,
    why: `the agents' CA has to be fetched through the API server, ${connection.hasNoPods === true ? 'but the agents have no pods' : 'which does not answer'}`,
    next: advise`to fetch the CA over SSH instead, add a control-plane node to --ssh: $ kubectl etcd install --ssh ${sshDestinations}`,
  });
}

function successfulReplies<Reply>(results: ReadonlyMap<string, Reply | Failure>): Reply[] {
  return [...results.values()].filter((result): result is Reply => !(result instanceof Failure));
}

/**
 * Refuses to create a second CA if agents of the same cluster already respond on other nodes.
 * @param apiServer identifies the cluster by its CA.
 * @throws {Failure} `other-agents`, exit code 5.
 */
export async function assertNoOtherInstallation(
  { machines, apiServer }: { readonly machines: readonly string[]; readonly apiServer: ApiServerRecord | undefined },
  signal: AbortSignal,
  directory = accessDirectory(),
): Promise<void> {
  const clusterCaFingerprint = apiServer?.caFingerprint;
  if (clusterCaFingerprint === undefined) return;
  const { files } = await loadAccessFiles(directory);
  for (const { path, access } of files) {
    if (!access.cluster.apiServers.some(({ caFingerprint }) => caFingerprint === clusterCaFingerprint)) continue;
    const connection = await connectDirectly({ path, access, signal }).catch(() => undefined);
    if (connection === undefined) continue;
    const reports = await fetchAgentReports(connection, connection.nodes, signal);
    const otherNode = connection.nodes.find(({ name }) => isAgentReport(reports.get(name)));
    if (otherNode === undefined) continue;
    throw refusalFailure({
      reason: 'other-agents',
      what: `this cluster already has an agent on ${otherNode.name}, and ${machines.join(', ')} must be enrolled through that agent`,
      why: `the access file ${path} lists that agent`,
      next: advise`add that node to --ssh: $ kubectl etcd install --ssh ${[guessSshDestination(otherNode.addresses[0] ?? otherNode.name), ...machines].join()}`,
    });
  }
}
