/** Finds out what is installed, chooses the cluster's name, and rolls out the agents' DaemonSet. */
import type { ApiServerRecord } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { isAgentReport } from '../../cluster/inspect-cluster.ts';
import { filesWithCaOf, findAccessFile, loadAccessFiles } from '../../connect/agent/access-directory.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection, type ClusterNodeInfo } from '../../connect/agent/connection.ts';
import { connectToCluster } from '../../connect/connect.ts';
import type { ClusterAccessFlags, UnconnectedInput } from '../../connect/context.ts';
import { fetchEnrolledName } from '../../connect/enrolled-name.ts';
import {
  type KubernetesClusterClient,
  type InstalledSettings,
  type NodePlatform,
} from '../../connect/kubeconfig/cluster.ts';
import { apiServerOf } from '../../connect/kubeconfig/connection.ts';
import { connectThroughApi } from '../../connect/through-api-server.ts';
import type { Progress } from '../../report/progress.ts';
import { defaultClusterName } from '../agent-flags.ts';
import type { InstalledBuild } from '../downgrade.ts';
import { assertAnyAgentUpgraded } from '../not-upgraded.ts';
import type { PodProgramUploader } from '../program/pod-uploader.ts';
import type { ProgramCache } from '../program/program-cache.ts';
import { assertPodsCanMountHost, waitForAgents, type AgentRolloutStatus } from '../wait-for-agents.ts';
import { assertAnyAppliedAgentAnswers } from './applied.ts';
import { isForeignDeclaration } from './foreign-declaration.ts';
import {
  installationObjects,
  podTemplateLabelValue,
  validateClusterName,
  type HostAgentBinarySpec,
  type InstallationChoices,
} from './objects.ts';
import { chooseImageCommonToNodes } from './shared-image.ts';

type TargetInput = UnconnectedInput<ClusterAccessFlags & { readonly name?: string; readonly image?: string }>;

/** The cluster as it was before this command changed anything. */
export interface InstallTarget {
  readonly cluster: KubernetesClusterClient;
  readonly uid: string;
  readonly apiServer: ApiServerRecord;
  readonly isOpenShift: boolean;
  readonly nodes: readonly ClusterNodeInfo[];
  /** The nodes' platforms. Empty if --image was given. */
  readonly platforms: readonly NodePlatform[];
  /** Undefined if the agents' DaemonSet doesn't exist. */
  readonly installation: InstalledSettings | undefined;
  /** Covers only the agents whose pods are ready. */
  readonly readyConnection: ClusterConnection;
}

export async function inspectTarget(
  cluster: KubernetesClusterClient,
  flags: TargetInput['flags'],
): Promise<InstallTarget> {
  const discovery = await cluster.discover();
  const { nodes, uid, unsupported } = discovery;
  if (unsupported !== undefined) throw unsupported;
  const [installation, isOpenShift, platforms] = await Promise.all([
    cluster.installedSettings(),
    cluster.isOpenShift(),
    flags.image === undefined ? cluster.nodePlatforms() : [],
  ]);
  const apiServer = apiServerOf(cluster.config);
  const readyConnection = connectThroughApi(cluster, {
    ...discovery,
    nodes: nodes.filter(({ agent }) => agent?.ready === true),
  });
  return { cluster, uid, apiServer, isOpenShift, nodes, platforms, installation, readyConnection };
}

export async function isDeployedByAnotherTool(
  target: InstallTarget,
  { flags, context }: TargetInput,
): Promise<boolean> {
  const declaration = target.installation?.declaration;
  if (declaration === undefined) return false;
  const agents = { connection: target.readyConnection, newName: flags.name };
  return !(await isForeignDeclaration(declaration, agents, context.signal));
}

export interface NameChoice {
  readonly name: string;
  readonly isFromFlag: boolean;
  /** True if the name may still change, because agents whose pods aren't ready yet may report a different one. */
  readonly isProvisional: boolean;
  /** When the DaemonSet was created, if it has the default cluster name. See `fetchEnrolledName`. */
  readonly defaultSince: string | undefined;
}

export async function chooseClusterName(target: InstallTarget, { flags, context }: TargetInput): Promise<NameChoice> {
  const { cluster, uid, apiServer, installation, readyConnection } = target;
  const { signal } = context;
  const defaultName = defaultClusterName(cluster.config.getCurrentCluster()?.name, uid);
  const defaultSince = installation?.name === defaultName ? installation.createdAt : undefined;
  // Prefer the name that the agents report, because the DaemonSet may have been restored from another cluster's
  // snapshot.
  const knownName = flags.name ?? (await fetchEnrolledName(readyConnection, installation?.name, signal, defaultSince));
  const name = validateClusterName(
    knownName ?? installation?.name ?? (await findNameInAccessFiles(apiServer, uid)) ?? defaultName,
  );
  const isProvisional = knownName === undefined && (installation?.name !== undefined || name === defaultName);
  return { name, isFromFlag: flags.name !== undefined, isProvisional, defaultSince };
}

export async function describeHostProgram(
  programCache: ProgramCache,
  { platforms, installation }: InstallTarget,
  autoEnroll: boolean,
): Promise<HostAgentBinarySpec> {
  const currentImage = installation?.program === undefined ? undefined : installation.image;
  const architectures = platforms.map(({ machine }) => machine);
  return {
    image: chooseImageCommonToNodes(platforms, currentImage),
    program: programCache.program.name,
    machines: platforms,
    listSha256ByMachine: autoEnroll ? await programCache.listSha256s(architectures) : undefined,
  };
}

interface Rollout {
  readonly target: InstallTarget;
  readonly choices: InstallationChoices;
  readonly installedAt: string;
  readonly uploader: PodProgramUploader | undefined;
  readonly progress: Progress;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/**
 * Applies the objects and waits for the agents. Applies them again if the agents report a different cluster name or a
 * later installation time.
 */
export async function rollOutAgents(rollout: Rollout, nameChoice: NameChoice) {
  const { target, choices, installedAt, uploader, progress } = rollout;
  // Deliver through the old pods first, so that every node has the program before any agent is replaced.
  uploader?.startUploads(target.nodes);
  await uploader?.waitForUploads(progress);
  await removeForeignDaemonSet(target, choices);
  let agents = await applyAndWait(rollout);
  assertPodsCanMountHost(agents.connection);

  const clusterName = await finalizeClusterName(nameChoice, agents.connection, rollout);
  // After a restore, the running agents may be newer than the DaemonSet and would refuse to be replaced.
  const newestTimestamp = newestInstallTime(agents.reports);
  const hasNewerAgents = newestTimestamp > installedAt;
  if (hasNewerAgents || clusterName !== choices.clusterName) {
    agents = await applyAndWait({
      ...rollout,
      choices: { ...choices, clusterName },
      installedAt: nextInstallTime(hasNewerAgents ? newestTimestamp : installedAt),
    });
  }
  assertAnyAgentUpgraded(agents);
  return { agents, clusterName };
}

/**
 * Deletes a DaemonSet that was restored from another cluster. Just applying ours over it would keep the fields set by
 * that cluster's deployment tool, including the declaration.
 */
async function removeForeignDaemonSet(target: InstallTarget, choices: InstallationChoices): Promise<void> {
  if (target.installation?.declaration === undefined) return;
  for (const object of installationObjects(choices)) {
    if (object.kind === 'DaemonSet') await target.cluster.remove(object);
  }
}

async function applyAndWait({ target, choices, installedAt, ...waitOptions }: Rollout): Promise<AgentRolloutStatus> {
  const { cluster, installation } = target;
  const objects = installationObjects({ ...choices, installedAt });
  for (const object of objects) await cluster.apply(object);
  const templateLabel = podTemplateLabelValue(objects);
  const isFirstInstall = installation === undefined;
  return await waitForAgents({ ...waitOptions, cluster, template: templateLabel, installedAt, isFirstInstall });
}

/** Asks the agents for the cluster's name again, because some may have had no working pod before the rollout. */
export async function finalizeClusterName(
  choice: NameChoice,
  connection: ClusterConnection,
  { target, progress, signal }: Pick<Rollout, 'target' | 'progress' | 'signal'>,
): Promise<string> {
  const daemonSetName = target.installation?.name;
  let { name } = choice;
  if (choice.isProvisional) {
    name = (await fetchEnrolledName(connection, daemonSetName, signal, choice.defaultSince)) ?? name;
  }
  if (!choice.isFromFlag && name !== (daemonSetName ?? choice.name)) {
    progress.state(`keeping the name ${name}, which the agents already have`);
  }
  return name;
}

/** A first install fails if no agent is up, because there is nothing to enroll. */
export function assertAnyAgentStarted(agents: AgentRolloutStatus): void {
  const failures = failuresOf(agents);
  const deliveryFailure = failures.find(({ reason }) => reason !== 'agent-not-answering');
  if (deliveryFailure !== undefined && failures.length === agents.connection.nodes.length) throw deliveryFailure;
}

export function failuresOf({ reports }: AgentRolloutStatus): Failure[] {
  return [...reports.values()].filter((report) => report instanceof Failure);
}

/**
 * Gets the build installed on each node. Connects by any available route, because an agent may have no working pod. If
 * an agent doesn't answer, uses the version in its pod's label.
 */
export async function fetchInstalledBuilds(
  nodes: readonly ClusterNodeInfo[],
  readyConnection: ClusterConnection,
  { flags, context }: TargetInput,
): Promise<InstalledBuild[]> {
  const result = await catchFailure(connectToCluster(flags, context));
  // If connecting failed, use the ready pods. A stale access file must not block `install`, which replaces that file.
  const connection = result instanceof Failure ? readyConnection : result;
  const nodesToUpdate = nodesWithAgent(connection).filter(({ name }) => nodes.some((node) => node.name === name));
  const reports = await askEachAgent(
    { ...connection, nodes: nodesToUpdate },
    agentApi.report.request(),
    context.signal,
  );
  return nodes.map(({ name, agent }) => {
    const report = reports.get(name);
    return { node: name, build: isAgentReport(report) ? (report.build ?? report.version) : agent?.version };
  });
}

/**
 * Looks in the local access files for the cluster name of an install made while the API server was down. We also match
 * by CA, because such a file may lack the cluster's UID, and may have the kubelet's server URL instead of the
 * kubeconfig's.
 */
async function findNameInAccessFiles(apiServer: ApiServerRecord, uid: string | undefined): Promise<string | undefined> {
  const { files } = await loadAccessFiles();
  const cluster = (findAccessFile(apiServer, files) ?? filesWithCaOf(apiServer, files)[0])?.access.cluster;
  return cluster?.uid === undefined || cluster.uid === uid ? cluster?.name : undefined;
}

/** The newest installation time that any agent reports, or empty. */
function newestInstallTime(reports: AgentRolloutStatus['reports']): string {
  return [...reports.values()].reduce((newestTimestamp, report) => {
    const timestamp = isAgentReport(report) ? (report.installedAt ?? '') : '';
    return timestamp > newestTimestamp ? timestamp : newestTimestamp;
  }, '');
}

/**
 * Chooses the installation timestamp, which stops an old DaemonSet that a restore brought back from replacing newer
 * agents. Keeps the existing timestamp if the choices are unchanged, so that reinstalling replaces no pods.
 */
export function resolveInstallTimestamp(
  choices: InstallationChoices,
  installation: Pick<InstalledSettings, 'installedAt' | 'template'> | undefined,
): string {
  const timestamp = installation?.installedAt ?? '';
  const isUnchanged =
    podTemplateLabelValue(installationObjects({ ...choices, installedAt: timestamp })) === installation?.template;
  return isUnchanged ? timestamp : nextInstallTime(timestamp);
}

/** The current time, but always after `installedAt`, even if this clock is behind. */
export function nextInstallTime(installedAt: string): string {
  const earliestMs = installedAt === '' ? 0 : Date.parse(installedAt) + 1;
  return new Date(Math.max(Date.now(), earliestMs)).toISOString();
}

/** Sets variables in a DaemonSet from plain manifests, and waits for its agents. */
export async function updateAppliedAgents(
  changes: ReadonlyMap<string, string>,
  { target: { cluster, installation }, ...wait }: Pick<Rollout, 'target' | 'progress' | 'timeoutMs' | 'signal'>,
): Promise<AgentRolloutStatus> {
  // The time tells an agent with the new settings from the one that it replaces.
  const installedAt = changes.size === 0 ? '' : nextInstallTime(installation?.installedAt ?? '');
  if (changes.size > 0) await cluster.setAgentVariables(new Map([...changes, ['KUBECTL_ETCD_INSTALLED', installedAt]]));
  const agents = await waitForAgents({
    ...wait,
    cluster,
    installedAt,
    template: undefined,
    uploader: undefined,
    isFirstInstall: false,
  });
  assertPodsCanMountHost(agents.connection);
  assertAnyAppliedAgentAnswers(agents);
  assertAnyAgentUpgraded(agents);
  return agents;
}

/**
 * How long to wait for the agents to enroll themselves. If we created a CA before they finish, the cluster would end up
 * with two CAs.
 */
const enrollmentTimeoutMs = 45_000;

export async function awaitSelfEnrollment(
  cluster: KubernetesClusterClient,
  signal: AbortSignal,
): Promise<ClusterConnection> {
  return await pollUntil({ timeoutMs: enrollmentTimeoutMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    const latestConnection = connectThroughApi(cluster, await cluster.discover());
    const states = await askEachAgent(latestConnection, accessApi.state.request(), signal);
    const isEnrolled = [...states.values()].every(
      (state) => !(state instanceof Failure) && state.authority !== undefined,
    );
    return isEnrolled || hasTimedOut() ? latestConnection : keepPolling;
  });
}
