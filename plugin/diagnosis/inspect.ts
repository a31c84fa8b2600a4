/** Collects everything that the rules need. */
import { setTimeout as sleep } from 'node:timers/promises';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { backupDiscoveryApi } from '../../core/api/routes/node-files.ts';
import { type FactName, factNames, facts, timeoutMsOf } from '../../core/api/facts.ts';
import { Failure, catchFailure, isOneOf } from '../../core/base/errors/failure.ts';
import { parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { addUnreadableExample, type UnreadableObjects } from '../../core/base/protocol/inspection.ts';
import { findBrokenLinks } from '../cluster/agent-links.ts';
import { fetchClusterIdentifiers } from '../cluster/cluster-identifiers.ts';
import {
  clusterOf,
  emptyClusterOf,
  type InspectedNode,
  reachableNode,
  reachableNodes,
  withAnswers,
  type Cluster,
} from '../cluster/cluster.ts';
import { hasReadyApiServer } from '../cluster/control-plane.ts';
import { inspectWorkers } from '../cluster/inspect-workers.ts';
import { healthFacts, inspect, quickConnectMs } from '../cluster/inspect.ts';
import { inspectUntilDataReadable } from '../cluster/survivors/unreadable-data.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName, shareConnections } from '../connect/agent/connection.ts';
import { fetchMergedOperation } from '../operation/resume/merged-operation.ts';
import { lostControlPlaneNodes } from '../repairs/certs/plan-publish.ts';
import { completedReaddressPlans } from '../repairs/readdress/moves.ts';
import { mapOldAddressesToNew } from '../repairs/readdress/worker-moves.ts';
import type { Progress } from '../report/progress.ts';
import { fetchPublicationReport } from '../workers/publication.ts';
import { isTooEarlyToTell } from './checks.ts';
import { nodesToAskAgain } from './cut-short.ts';
import { diagnose, needsBackupSearch } from './diagnose.ts';
import { suspectsOf } from './evidence.ts';
import { mayLeasesRecover, takeoverSeconds } from './rules/kubernetes/leases.ts';
import { shouldKubernetesWork } from '../cluster/kubernetes-reports.ts';

interface Options {
  readonly signal: AbortSignal;
  readonly progress: Pick<Progress, 'wait'>;
  /** The nodes and members that the user has declared dead. */
  readonly dead?: readonly string[] | undefined;
  /**
   * If true, repeats the health inspection once if an agent was unreachable. A busy machine may miss one connection
   * attempt, which must not abort a repair or make us advise declaring the node dead.
   */
  readonly retriesConnecting?: boolean;
}

/**
 * How long to wait for a member's data to become readable. If etcd has just started, the agent reads its files only
 * after they have been idle for three seconds.
 */
const readTimeoutMs = 5_000;
const recheckDelayMs = 1_000;
const inDepth = { tryWrite: true, isForAnyRole: true };
/** Long enough for an agent to search for backups (5 s) and verify them (20 s). */
const backupSearchTimeoutMs = 35_000;
/**
 * The time limit for continuing the scan for unreadable objects. It is shorter when the cluster is in trouble, so that
 * the scan neither delays an urgent report nor burdens a slow etcd.
 */
const scanBudgetMs = { normal: 60_000, inTrouble: 10_000 };

/**
 * Inspects the cluster for `doctor`. Checks the health of all nodes first, because the result decides which other facts
 * to request. Works with every access role.
 */
export async function inspectForDiagnosis(connection: ClusterConnection, options: Options): Promise<Cluster> {
  const { signal, progress, dead: deadNodes = [] } = options;
  const inspectHealth = () =>
    inspect(connection, healthFacts, { signal, connectTimeoutMs: quickConnectMs(connection) });
  const mayBeBusy = ({ name, unread }: InspectedNode) =>
    unread.details?.reason === 'agent-unreachable' && !deadNodes.includes(name);
  const firstAttempt = await withOutageFacts(inspectHealth, connection, options);
  const health =
    options.retriesConnecting === true && firstAttempt.nodes.some(mayBeBusy) ? await inspectHealth() : firstAttempt;
  const sshLogins = connection.ssh?.nodes.length ? connection.ssh.nodes : undefined;
  const cluster = clusterOf({
    ...(await inspectInDepth(await withMissedRollbacks(health, connection, signal), connection, options)),
    deadNodes,
    sshLogins,
    unidentifiedMachines: connection.ssh?.unidentified,
  });
  if (reachableNodes(cluster).length === 0 || connection.etcd !== undefined) return cluster;
  // Look for causes first, because a known cause makes waiting for the leases unnecessary. If we do wait, look again
  // afterwards, because the earlier facts are then stale.
  const examinedCluster = await withTroubleFacts(cluster, connection, options);
  const recheckedCluster = await waitForKubernetesToSettle(examinedCluster, connection, options);
  const settledCluster =
    recheckedCluster === examinedCluster
      ? recheckedCluster
      : await withTroubleFacts(recheckedCluster, connection, options);
  const scannedCluster = await withRemainingObjects(
    await withScansOnOtherNodes(settledCluster, connection, signal),
    connection,
    options,
  );
  if (!needsBackupSearch(scannedCluster)) return scannedCluster;
  progress.wait('looking for backups on the nodes');
  return await withFoundBackups(scannedCluster, connection, signal);
}

/**
 * Inspects the health, and reads the remaining facts at the same time if the nodes that are declared dead leave no
 * majority. Without a quorum, both requests mostly wait for the same timeouts. If a member has a leader after all, those
 * facts are dropped, because the rules expect its files to be read after its status.
 */
async function withOutageFacts(
  inspectHealth: () => Promise<Cluster>,
  connection: ClusterConnection,
  { signal, dead: deadNodes = [] }: Options,
): Promise<Cluster> {
  const unknownCluster = emptyClusterOf(connection);
  const livingNodes = unknownCluster.nodes.map(({ name }) => name).filter((name) => !deadNodes.includes(name));
  if (livingNodes.length > unknownCluster.nodes.length / 2) return await inspectHealth();
  const factsFor = (node: InspectedNode) => (livingNodes.includes(node.name) ? missingFacts(node, unknownCluster) : []);
  using reading = new DisposableStack();
  const controller = reading.adopt(new AbortController(), (adopted) => adopted.abort());
  const pendingFacts = inspect(connection, factsFor, {
    ...inDepth,
    connectTimeoutMs: quickConnectMs(connection),
    signal: AbortSignal.any([signal, controller.signal]),
  }).catch(() => undefined);
  const health = await inspectHealth();
  if (reachableNodes(health).some(({ details }) => (details.member?.status.leader ?? '0') !== '0')) return health;
  // A node without a state may have missed the connection attempt, so it is asked again in the usual way.
  const readNodes = (await pendingFacts)?.nodes.filter(({ state }) => state !== undefined) ?? [];
  return withAnswers(health, (name) => {
    const [node, read] = [reachableNode(health, name), readNodes.find((other) => other.name === name)];
    if (node === undefined || read === undefined) return undefined;
    return Object.fromEntries(missingFacts(node, health).map((fact) => [fact, read[fact] ?? read.unread[fact]]));
  });
}

/**
 * Marks an open operation as rolling back if any node's journal says so. A node that was off during the rollback
 * doesn't know of it, and the nodes that have closed the operation no longer report it.
 */
export async function withMissedRollbacks(
  cluster: Cluster,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Cluster> {
  const reachable = reachableNodes(cluster);
  const answering = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => reachable.some((node) => node.name === name)),
  };
  const rolledBackIds = new Set<string>();
  for (const id of new Set(reachable.flatMap(({ details }) => details.openOperation?.id ?? []))) {
    // Only an administrator may read the journals. Other roles get each node's own account.
    const operation = await catchFailure(fetchMergedOperation(answering, id, signal));
    if (!(operation instanceof Failure) && operation.state.undoing) rolledBackIds.add(id);
  }
  if (rolledBackIds.size === 0) return cluster;
  const nodes = cluster.nodes.map((node) =>
    node.details?.openOperation !== undefined && rolledBackIds.has(node.details.openOperation.id)
      ? { ...node, details: { ...node.details, openOperation: { ...node.details.openOperation, undoing: true } } }
      : node,
  );
  return clusterOf({ ...cluster, nodes });
}

/** Conditions for the facts that are requested from only some of the reachable nodes. */
const factConditions: { readonly [Name in FactName]?: (node: InspectedNode, cluster: Cluster) => boolean } = {
  controlPlane: ({ details }) => details?.etcd?.host !== 'process',
  earlierData: ({ details }) => details?.noEtcd?.reason === 'etcd-not-found' && details.fencedBy === undefined,
  formerMembers: ({ access }) => access?.register.formerMembers !== undefined,
  kubernetes: servesKubernetes,
  unreadableObjects: ({ name }, { quorum, respondingNodes }) => {
    const intactNodes = respondingNodes.filter(({ backups }) => backups?.damage === undefined);
    // Prefer a node that runs an API server, because only such a node has the keys to decrypt the objects.
    return (
      quorum === 'kept' &&
      name === (intactNodes.find(({ details }) => details.apiServer !== undefined) ?? intactNodes[0])?.name
    );
  },
};

/** The facts that a node is asked for after its health, unless it has already been asked. */
function missingFacts(node: InspectedNode, health: Cluster): FactName[] {
  return factNames
    .filter((name) => !healthFacts.includes(name) && facts[name].isExpensive !== true)
    .filter((name) => (node[name] ?? node.unread[name]) === undefined)
    .filter((name) => factConditions[name]?.(node, health) ?? true);
}

/**
 * Whether to run the Kubernetes checks on this node. They run on every node with a ready API server, because a webhook
 * may be unreachable from only one node.
 */
function servesKubernetes(node: InspectedNode, cluster: Cluster): boolean {
  return shouldKubernetesWork(cluster) && hasReadyApiServer(node) && node.details?.kubeadm === undefined;
}

async function inspectInDepth(health: Cluster, baseConnection: ClusterConnection, options: Options): Promise<Cluster> {
  const { signal } = options;
  using connection = shareConnections(baseConnection, signal);
  // In an outage, don't keep the user waiting for this. The repair's plan says where its fence may not arrive.
  const listeningNodes =
    health.quorum === 'kept'
      ? health.nodes.flatMap(({ name, access }) => (access?.listening === true ? name : []))
      : [];
  const [inspected, brokenLinks, earlyPublication, workers] = await Promise.all([
    withRemainingFacts(health, connection, options),
    findBrokenLinks(connection, listeningNodes, signal),
    fetchPublication(health, connection, signal),
    inspectSshWorkers(connection, signal),
  ]);
  const cluster = { ...inspected, brokenLinks };
  // If no API server was ready during the health inspection, try again. The second inspection may have found a working
  // API server that was just slow the first time.
  const publication = health.nodes.some(hasReadyApiServer)
    ? earlyPublication
    : await fetchPublication(cluster, connection, signal);
  if (publication instanceof Failure) {
    // Other failures mean that the check doesn't apply, for example because the cluster wasn't set up by kubeadm.
    const isCutShort = isOneOf(publication.reason, 'agent-silent', 'link-lost');
    return { ...cluster, ...workers, ...(isCutShort && { publicationFailure: publication }) };
  }
  // Drop unreachable nodes that belong to a former control plane, so that no rule advises powering them on.
  const lostNodes = lostControlPlaneNodes(publication, cluster.nodeStates);
  const nodes = cluster.nodes.filter(({ name, details }) => details !== undefined || !lostNodes.includes(name));
  return clusterOf({ ...cluster, ...workers, publication, nodes });
}

async function withRemainingFacts(
  health: Cluster,
  connection: ClusterConnection,
  { signal, progress }: Options,
): Promise<Cluster> {
  let cluster = health;
  const factsFor = (node: InspectedNode): FactName[] => {
    if (node.details === undefined) return [];
    // On a retry, fetch only the nodes' `state` again.
    return cluster === health ? missingFacts(node, health) : ['state'];
  };
  const inspectOnce = async () => {
    cluster = await inspect(connection, factsFor, { ...inDepth, signal, baseCluster: cluster });
    return cluster;
  };
  const onWait = (nodes: readonly string[]) => progress.wait(`reading the data on ${nodes.join(', ')}`);
  return await inspectUntilDataReadable(inspectOnce, { timeoutMs: readTimeoutMs, signal, onWait });
}

/** Fetches a report on whether the cluster's Kubernetes objects match the current control plane. */
async function fetchPublication(
  { nodes }: Cluster,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<NonNullable<Cluster['publication']> | Failure> {
  const servingNode = nodes.find(hasReadyApiServer);
  const nodeConnection = { ...connection, nodes: connection.nodes.filter(({ name }) => name === servingNode?.name) };
  const report = await catchFailure(fetchPublicationReport(nodeConnection, signal));
  signal.throwIfAborted();
  return report instanceof Failure ? report : { ...report, sshTargets: connection.ssh?.nodes ?? [] };
}

async function inspectSshWorkers(connection: ClusterConnection, signal: AbortSignal): Promise<Pick<Cluster, 'ssh'>> {
  if (connection.ssh === undefined || connection.ssh.workers.length === 0) return {};
  const [workers, plans] = await Promise.all([inspectWorkers(connection), completedReaddressPlans(connection, signal)]);
  return { ssh: { nodes: connection.ssh.nodes, workers, abandonedAddresses: mapOldAddressesToNew(plans) } };
}

/**
 * Repeats the inspection while an expired lease may still be renewed, or it is too early to report the cluster as
 * healthy. Returns at once on a healthy cluster.
 */
async function waitForKubernetesToSettle(
  initialCluster: Cluster,
  connection: ClusterConnection,
  { signal, progress }: Options,
): Promise<Cluster> {
  const startMs = performance.now();
  const waitedSeconds = () => (performance.now() - startMs) / 1000;
  let cluster = initialCluster;
  // An API server may have become ready during the inspection.
  const hasUncheckedApiServer = () =>
    cluster.nodes.some(
      (node) => servesKubernetes(node, initialCluster) && (node.kubernetes ?? node.unread.kubernetes) === undefined,
    );
  const mayChange = () =>
    mayLeasesRecover(cluster) || isTooEarlyToTell(cluster, diagnose(cluster).diagnosis.findings, waitedSeconds());
  const factsFor = (node: InspectedNode): FactName[] => {
    const controlPlane: FactName[] = node.controlPlane ? ['controlPlane'] : [];
    if (servesKubernetes(node, initialCluster)) return ['kubernetes', ...controlPlane];
    return nodesToAskAgain(initialCluster).includes(node.name) ? controlPlane : [];
  };
  while (hasUncheckedApiServer() || (mayChange() && waitedSeconds() < takeoverSeconds)) {
    progress.wait('waiting for the controllers and kubelets to report');
    if (!hasUncheckedApiServer()) await sleep(recheckDelayMs, undefined, { signal });
    cluster = await inspect(connection, factsFor, { signal, baseCluster: initialCluster });
  }
  return cluster;
}

/**
 * If the cluster has a problem, fetches the expensive facts that help find its cause. Asks the healthy nodes too,
 * because the broken nodes are compared with them.
 */
async function withTroubleFacts(
  cluster: Cluster,
  connection: ClusterConnection,
  { signal, progress }: Options,
): Promise<Cluster> {
  const expensiveFacts = factNames.filter((name) => facts[name].isExpensive === true);
  const factsFor = ({ controlPlane }: InspectedNode) =>
    (controlPlane?.components.length ?? 0) > 0 ? expensiveFacts : [];
  const hasProblem = diagnose(cluster).diagnosis.findings.some(
    (finding) =>
      finding.severity === 'critical' ||
      finding.rule === 'kubernetes-starting' ||
      suspectsOf(finding, cluster).length > 0,
  );
  if (!hasProblem || cluster.nodes.flatMap(factsFor).length === 0) return cluster;
  progress.wait('looking for the cause');
  return await inspect(connection, factsFor, { signal, baseCluster: cluster, isForAnyRole: true });
}

/**
 * Scans for unreadable objects on the other API server nodes too. Each API server has its own copy of the encryption
 * keys, so one may fail to read an object that another can. These nodes run only the first part of the scan, which
 * begins with the Secrets. The rest runs on a single node, preferably one that has found an unreadable object.
 */
async function withScansOnOtherNodes(
  cluster: Cluster,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Cluster> {
  const isEncrypted = cluster.nodeStates.some(({ encryption }) => encryption?.file !== undefined);
  if (!isEncrypted || !cluster.nodes.some(({ unreadableObjects: scan }) => scan?.count === 0)) return cluster;
  const factsFor = ({ details, backups, unreadableObjects: scan }: InspectedNode): FactName[] => {
    const canScan = details?.apiServer !== undefined && details.member !== undefined && backups?.damage === undefined;
    return canScan && scan === undefined ? ['unreadableObjects'] : [];
  };
  const scannedCluster = await inspect(connection, factsFor, { signal, baseCluster: cluster, isForAnyRole: true });
  const affectedNode = scannedCluster.nodes.find(({ unreadableObjects: scan }) => (scan?.count ?? 0) > 0);
  if (affectedNode === undefined) return cluster;
  const nodes = cluster.nodes.map((node) =>
    node.name === affectedNode.name ? affectedNode : { ...node, unreadableObjects: undefined },
  );
  return clusterOf({ ...cluster, nodes });
}

/** Continues the scan for unreadable objects, which takes several requests in a large cluster. */
async function withRemainingObjects(
  cluster: Cluster,
  connection: ClusterConnection,
  { signal, progress }: Options,
): Promise<Cluster> {
  const node = cluster.nodes.find((candidate) => candidate.unreadableObjects?.lastKey !== undefined);
  if (node?.unreadableObjects === undefined) return cluster;
  const isInTrouble = diagnose(cluster).diagnosis.findings.some(
    ({ severity, rule }) => severity === 'critical' || (severity === 'warning' && rule === 'slow-disk'),
  );
  const deadlineMs = performance.now() + (isInTrouble ? scanBudgetMs.inTrouble : scanBudgetMs.normal);
  let scan = node.unreadableObjects;
  while (scan.lastKey !== undefined && performance.now() < deadlineMs) {
    progress.wait(
      `checking whether all objects are readable: ${parseObjectKey(scan.lastKey)?.resource ?? 'other keys'}`,
    );
    const request = {
      ...inspectionApi.unreadableObjects.request({ query: { after: scan.lastKey } }),
      timeoutMs: timeoutMsOf('unreadableObjects'),
    };
    const nextScan = await catchFailure(askAgent(connection, getNodeByName(connection, node.name), request, signal));
    signal.throwIfAborted();
    // On failure, leave the scan incomplete, so that the report lists it as not checked.
    if (nextScan instanceof Failure) break;
    scan = mergeScans(scan, nextScan);
  }
  const nodes = cluster.nodes.map((other) => (other === node ? { ...node, unreadableObjects: scan } : other));
  return clusterOf({ ...cluster, nodes });
}

function mergeScans(previous: UnreadableObjects, next: UnreadableObjects): UnreadableObjects {
  const objects = [...previous.objects];
  for (const object of next.objects) addUnreadableExample(objects, object);
  const searches = [previous, next].flatMap((scan) => scan.encryption ?? []);
  const encryption = searches[0] && {
    ...searches[0],
    keyFiles: [...new Set(searches.flatMap(({ keyFiles }) => keyFiles))],
    isSearchComplete: searches.every(({ isSearchComplete }) => isSearchComplete),
  };
  return { ...next, objects, count: previous.count + next.count, encryption };
}

/** Adds the backups that the agents find on their nodes, and the searches that failed. */
async function withFoundBackups(
  cluster: Cluster,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Cluster> {
  const nodeNames = reachableNodes(cluster).map(({ name }) => name);
  const { uid } = cluster.identity;
  const request = {
    ...backupDiscoveryApi.search.request({ query: { scope: 'everywhere', clusterUids: [uid ?? ''] } }),
    timeoutMs: backupSearchTimeoutMs,
  };
  const searchResults = await Promise.all(
    nodeNames.map(async (node) => {
      const answer = await catchFailure(askAgent(connection, getNodeByName(connection, node), request, signal));
      return { node, answer };
    }),
  );
  signal.throwIfAborted();
  const nodes = searchResults.flatMap(({ node, answer }) => (answer instanceof Failure ? [] : [{ node, ...answer }]));
  const unsearched = searchResults.flatMap(({ node, answer }) =>
    answer instanceof Failure ? [{ node, failure: answer }] : [],
  );
  const needsIdentifiers = uid === undefined && nodes.some(({ backups }) => backups.length > 0);
  const identifiers = needsIdentifiers ? await fetchClusterIdentifiers(connection, nodeNames, signal) : [];
  const clusterUids = uid === undefined ? identifiers.flatMap((identifier) => identifier.uid ?? []) : [uid];
  return {
    ...cluster,
    foundBackups: {
      nodes,
      unsearched,
      clusterUids,
      authorities: identifiers.flatMap((identifier) => identifier.authorities),
    },
  };
}
