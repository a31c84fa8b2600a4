/** Removes the agents from their nodes, and their objects from the cluster. */
import { backupRecordFiles } from '../../../core/backups/record-files.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { joinAdvice } from '../../../core/base/errors/advice.ts';
import { advise, catchFailure, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection } from '../../connect/agent/connection.ts';
import { agentNamespace, type KubernetesClusterClient } from '../../connect/kubeconfig/cluster.ts';
import type { KubernetesObject } from '../../connect/kubeconfig/connection.ts';
import type { Progress } from '../../report/progress.ts';
import { isForeignDeclaration } from './foreign-declaration.ts';
import type { KeptNamespace } from './leftovers.ts';
import { inspectNamespace, namespaceObject, namespaceOrigin } from './namespace.ts';
import { objectsToUninstall } from './objects.ts';

const pollIntervalMs = 500;

interface WaitOptions {
  /** When to stop waiting for deletions, on the clock of `performance.now()`. */
  readonly deadlineMs: number;
  readonly progress: Progress;
  readonly signal: AbortSignal;
}

/**
 * Deletes our objects, and then the namespace if it is ours and holds nothing else.
 * @throws {Failure} `not-gone` if something is still there at the deadline.
 */
export async function deleteObjects(
  cluster: KubernetesClusterClient,
  options: WaitOptions,
): Promise<{ readonly hasDeleted: boolean; readonly keptNamespace: KeptNamespace | undefined }> {
  const deletedObjects = await removeExisting(cluster, objectsToUninstall());
  // Wait until the pods are gone before deleting the namespace. Otherwise Kubernetes waits half their grace period
  // before it checks the namespace again.
  if (deletedObjects.some(({ kind }) => kind === 'DaemonSet')) {
    await waitUntilGone('the agents are', async () => (await cluster.agentPods()).length > 0, options);
  }
  const { deletedObjects: deletedWithNamespace, keptNamespace } = await cleanUpNamespace(cluster);
  deletedObjects.push(...deletedWithNamespace);
  for (const object of deletedObjects) {
    const subject = `the ${object.kind ?? ''} ${object.metadata?.name ?? ''} is`;
    await waitUntilGone(subject, () => cluster.exists(object), options);
  }
  return { hasDeleted: deletedObjects.length > 0, keptNamespace };
}

/** Deletes what is left of ours in the namespace, and the namespace itself unless somebody else uses it. */
async function cleanUpNamespace(
  cluster: KubernetesClusterClient,
): Promise<{ readonly deletedObjects: KubernetesObject[]; readonly keptNamespace?: KeptNamespace }> {
  const origin = await namespaceOrigin(cluster);
  if (origin === 'absent') return { deletedObjects: [] };
  const { own, foreign, unknown } = await inspectNamespace(cluster);
  const ownObjects = own.map(({ apiVersion, kind, metadata: { name } }) => ({
    apiVersion,
    kind,
    metadata: { name, namespace: agentNamespace },
  }));
  if (origin === 'ours' && foreign.length === 0 && unknown.length === 0) {
    return { deletedObjects: await removeExisting(cluster, [...ownObjects, namespaceObject]) };
  }
  const deletedObjects = await removeExisting(cluster, ownObjects);
  // Applying nothing takes back the labels that `install` added, which allow privileged pods.
  if (origin === 'foreign') await cluster.apply(namespaceObject);
  return { deletedObjects, keptNamespace: { isOurs: origin === 'ours', foreign, unknown } };
}

/** Deletes the objects one after the other. @returns those that existed. */
async function removeExisting(
  cluster: KubernetesClusterClient,
  objects: readonly KubernetesObject[],
): Promise<KubernetesObject[]> {
  const deletedObjects: KubernetesObject[] = [];
  for (const object of objects) {
    if (await cluster.remove(object)) deletedObjects.push(object);
  }
  return deletedObjects;
}

/** @param subject what we wait for, with its verb, such as `the agents are`. */
async function waitUntilGone(
  subject: string,
  exists: () => Promise<boolean>,
  { deadlineMs, progress, signal }: WaitOptions,
): Promise<void> {
  progress.wait(`waiting until ${subject} gone`);
  const timeoutMs = deadlineMs - performance.now();
  await pollUntil({ timeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    if (!(await exists())) return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({
      reason: 'not-gone',
      what: `timed out waiting until ${subject} gone`,
      next: advise`see what blocks the deletion: $ kubectl get namespace kubectl-etcd -o yaml`,
    });
  });
}

export async function assertNotDeployedByAnotherTool(
  cluster: KubernetesClusterClient,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<void> {
  const declaration = (await cluster.installedSettings())?.declaration;
  if (declaration === undefined || (await isForeignDeclaration(declaration, { connection }, signal))) return;
  throw refusalFailure({
    reason: 'declared',
    what: 'Helm or another tool has deployed the agents, and would deploy them again',
    why: 'the agents remove themselves from the nodes when that tool deletes their DaemonSet',
    next: 'remove them from your Git repository, or: helm uninstall kubectl-etcd -n kubectl-etcd',
  });
}

/** Describes the consequences of removing the agents. Undefined if none are installed. */
export async function describeUninstall(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (nodesWithAgent(connection).length === 0) return undefined;
  const { name } = connection.cluster;
  const reply = await catchFailure(askAnyAgent(connection, scheduleApi.list.request(), signal));
  signal.throwIfAborted();
  const consequences =
    'The agents forget their stores and schedules. Access files stop working, also for jobs that take backups. Existing backups are kept.';
  if (reply instanceof Failure) return `warning: any scheduled backups of ${name} will stop. ${consequences}`;
  const activeSchedules = reply.schedules.filter(({ paused }) => paused !== true);
  if (activeSchedules.length === 0) return `${name} has no backup schedule in its agents. ${consequences}`;
  const scheduleList = activeSchedules.map((schedule) => `schedule ${schedule.name} to ${schedule.store}`).join(', ');
  return `warning: the backups of ${name} will stop, and nobody will be notified: ${scheduleList}. ${consequences}`;
}

interface AgentRemovalResult {
  /** For each node, the names of what is left in its state directory. */
  readonly keptFiles: ReadonlyMap<string, readonly string[]>;
  /** Nodes whose agent was unreachable, and why. */
  readonly failures: ReadonlyMap<string, Failure>;
}

/** Bash commands that remove an unreachable agent by hand, as root. */
export const manualRemovalCommands = joinAdvice(
  [
    advise`$ systemctl disable --now kubectl-etcd-agent; $ rm -rf /etc/systemd/system/kubectl-etcd-agent.service `,
    '/var/lib/kubectl-etcd/{program,access,tools,agent.env,installed,etcd-version,member.json} ',
    `/var/lib/kubectl-etcd/backup/{${backupRecordFiles.join(',')}} /usr/local/bin/kubectl-etcd`,
  ],
  '',
);

/** Removes the agent from every node: unit, program, keys. The caller deletes the pods. A node without a pod counts as not reached. */
export async function removeInstalledAgents(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<AgentRemovalResult> {
  const agentConnection = { ...connection, nodes: connection.nodes.filter(({ agent }) => agent !== undefined) };
  const request = agentApi.remove.request({ body: {} });
  const keptFiles = new Map<string, readonly string[]>();
  const failures = new Map<string, Failure>();
  for (const [node, reply] of await askEachAgent(agentConnection, request, signal)) {
    if (reply instanceof Failure) failures.set(node, reply);
    else if (reply.kept.length > 0) keptFiles.set(node, reply.kept);
  }
  // Report nodes without a pod only if another node has one. If none does, nothing is installed.
  if (agentConnection.nodes.some(({ agent }) => agent?.pod !== '')) {
    for (const { name, agent } of connection.nodes) if (agent === undefined) failures.set(name, noPodFailure(name));
  }
  return { keptFiles, failures };
}

function noPodFailure(node: string): Failure {
  return new Failure({ reason: 'no-agent', what: 'there is no agent pod on that node', node });
}
