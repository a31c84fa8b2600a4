import { createCertificateAuthority, type CertificateAndKey } from '../../../core/cluster/access/certificates.ts';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import {
  emptyRegistry,
  mergeRegistries,
  activeNodeRecords,
  upsertClusterRecord,
  upsertNodeRecord,
  type ApiServerRecord,
  type AgentRegistry,
  activeFences,
  fencesOfReplacedNode,
} from '../../../core/cluster/access/register.ts';
import { mayHaveEtcdMachines } from '../../../core/cluster/view/etcd-machines.ts';
import { nodeByAddress, type NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import { advise, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { AgentReport, MembersReply } from '../../../core/base/protocol/messages.ts';
import { shareBackupHistory } from '../../cluster/backup-states.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';

export interface Enrollment {
  /** The CA certificate. */
  readonly authority: string;
  /** The registry that all responding agents now share. */
  readonly register: AgentRegistry;
  /** Nodes that received the CA in this run. */
  readonly addedNodes: readonly string[];
  /** Why the other nodes could not be enrolled. */
  readonly failures: ReadonlyMap<string, Failure>;
}

export interface NewNodes {
  /** The names that the installation doesn't know. */
  readonly unknown: readonly string[];
  /** The names that belonged to another machine, or to this one before a reinstall. */
  readonly reused: readonly string[];
}

/** Tells the user who is about to get the CA's key. */
export function describeNewNodes({ unknown, reused }: NewNodes, clusterName: string): string {
  return [
    ...unknown.map((node) => `${node} is new to ${clusterName}.`),
    ...reused.map((node) => `The name ${node} now belongs to a machine with another identity, as after a reinstall.`),
    "Enrolling a machine hands it the key of the agents' CA, and with it every control-plane node and the stores' credentials.",
  ].join('\n');
}

export interface EnrollOptions {
  /** Must use the nodes' sockets, through the API server or locally. */
  readonly connection: ClusterConnection;
  readonly clusterName: string;
  readonly apiServer: ApiServerRecord | undefined;
  /** False if the connection covers only some control-plane nodes. The others then stay enrolled. */
  readonly coversAllNodes?: boolean;
  /**
   * Called before nodes join an existing installation, and so receive the CA key. Throw a `not-confirmed` failure to
   * exclude those nodes.
   */
  readonly confirmNew?: ((nodes: NewNodes) => Promise<void>) | undefined;
  readonly signal: AbortSignal;
}

/**
 * Gives the installation's CA to every responding agent, creating one if no agent has it. Running it again only enrolls
 * new nodes. The CA key passes through this process's memory, but is stored only on the nodes.
 * @throws {Failure} `two-authorities`.
 */
export async function enrollNodes(options: EnrollOptions): Promise<Enrollment> {
  const { connection, coversAllNodes = true, confirmNew, signal } = options;
  const states = await askEachAgent(connection, accessApi.state.request(), signal);
  const failures = new Map<string, Failure>();
  for (const [node, state] of states) if (state instanceof Failure) failures.set(node, state);
  const respondingAgents = [...states].flatMap(([node, state]) => (state instanceof Failure ? [] : [{ node, state }]));
  const enrolledAgents = respondingAgents.filter(({ state }) => state.authority !== undefined);
  assertSingleCa(enrolledAgents);

  const [firstEnrolledAgent] = enrolledAgents;
  const authority =
    firstEnrolledAgent === undefined
      ? createCertificateAuthority({ clusterName: options.clusterName })
      : await askAgent(
          connection,
          getNodeByName(connection, firstEnrolledAgent.node),
          accessApi.getAuthority.request(),
          signal,
        );
  const mergedRegistry = enrolledAgents.reduce(
    (result, { state }) => mergeRegistries(result, state.register),
    emptyRegistry,
  );
  const registryWithCluster = withThisCluster(mergedRegistry, { ...options, connection });
  let registry = coversAllNodes
    ? await withoutDepartedNodes(registryWithCluster, connection, signal)
    : registryWithCluster;

  const unenrolledNodes = respondingAgents.filter(({ state }) => state.authority === undefined).map(({ node }) => node);
  const previouslyEnrolledNodes = new Set(activeNodeRecords(mergedRegistry).map(({ name }) => name));
  if (firstEnrolledAgent !== undefined && unenrolledNodes.length > 0) {
    const { unknown = [], reused = [] } = Object.groupBy(unenrolledNodes, (node) =>
      previouslyEnrolledNodes.has(node) ? 'reused' : 'unknown',
    );
    await confirmNew?.({ unknown, reused }).catch((error: unknown) => {
      if (!(error instanceof Failure) || error.reason !== 'not-confirmed') throw error;
      for (const node of unenrolledNodes) failures.set(node, error);
    });
  }
  const addedNodes = unenrolledNodes.filter((node) => !failures.has(node));
  if (reusesFencedNodeName(registry, addedNodes)) {
    const liveConnection = { ...connection, nodes: connection.nodes.filter(({ name }) => !failures.has(name)) };
    const memberReplies = await askEachAgent(liveConnection, agentApi.members.request(), signal);
    const memberListsByNode = new Map(
      [...memberReplies].flatMap(([node, reply]) => (reply instanceof Failure ? [] : [[node, reply]])),
    );
    // Lift the fences before the new agents get the registry, because the agents would enforce them at once.
    registry = unfenceReplacedMachines(registry, { addedNodes, members: memberListsByNode, at: new Date() });
  }
  const reachableConnection = () => ({
    ...connection,
    nodes: connection.nodes.filter(({ name }) => !failures.has(name)),
  });
  // Share the backup history both before and after enrolling. Before, because enrollment starts the schedules, which
  // need the history. After, because only an enrolled agent saves it.
  const sharesHistory = firstEnrolledAgent !== undefined && addedNodes.length > 0;
  if (sharesHistory) await shareBackupHistory(reachableConnection(), signal);
  // Go one node at a time, so that if the first node refuses, there is nothing to undo on the other nodes.
  for (const node of addedNodes) {
    const state = await sendAuthority(connection, node, { authority, register: registry }, signal).catch(
      (error: unknown) => {
        signal.throwIfAborted();
        if (!(error instanceof Failure)) throw error;
        failures.set(node, error);
      },
    );
    if (state !== undefined) registry = mergeRegistries(registry, state.register);
  }
  if (sharesHistory) await shareBackupHistory(reachableConnection(), signal);
  // Every node has now reported its address, so distribute the complete registry.
  const replies = await askEachAgent(
    reachableConnection(),
    accessApi.mergeRegister.request({ body: registry }),
    signal,
  );
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) failures.set(node, reply);
    else registry = mergeRegistries(registry, reply);
  }
  return {
    authority: authority.certificate,
    register: registry,
    addedNodes: addedNodes.filter((node) => !failures.has(node)),
    failures,
  };
}

async function sendAuthority(
  connection: ClusterConnection,
  node: string,
  { authority, register: registry }: { readonly authority: CertificateAndKey; readonly register: AgentRegistry },
  signal: AbortSignal,
): Promise<AccessState> {
  const body: BodyOf<typeof accessApi.setAuthority> = {
    certificate: authority.certificate,
    key: authority.key,
    register: registry,
  };
  const request = accessApi.setAuthority.request({ body });
  return askAgent(connection, getNodeByName(connection, node), request, signal);
}

function withThisCluster(
  registry: AgentRegistry,
  {
    connection,
    clusterName: name,
    apiServer,
  }: { connection: ClusterConnection; clusterName: string; apiServer: ApiServerRecord | undefined },
): AgentRegistry {
  const oldRecord = registry.cluster;
  const otherServers = (oldRecord?.apiServers ?? []).filter(({ url }) => url !== apiServer?.url);
  const apiServers = apiServer === undefined ? otherServers : [...otherServers, apiServer];
  const { uid } = connection.cluster;
  const newRecord = { name, ...(uid === undefined ? {} : { uid }), apiServers };
  const isUnchanged =
    oldRecord?.name === name &&
    oldRecord.uid === uid &&
    JSON.stringify(oldRecord.apiServers) === JSON.stringify(apiServers);
  return isUnchanged ? registry : upsertClusterRecord(registry, newRecord);
}

/** Marks the nodes that have left the cluster as removed, so that nothing waits for them. */
async function withoutDepartedNodes(
  registry: AgentRegistry,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<AgentRegistry> {
  const unlistedNodes = activeNodeRecords(registry).filter(
    ({ name }) => !connection.nodes.some((node) => node.name === name),
  );
  if (unlistedNodes.length === 0) return registry;
  const [reports, memberLists] = await Promise.all([
    askEachAgent(connection, agentApi.report.request(), signal),
    askEachAgent(connection, agentApi.members.request({ query: { allowRemote: true } }), signal),
  ]);
  return departedNodes(unlistedNodes, {
    nodes: connection.nodes,
    reports: [...reports.values()],
    lists: [...memberLists.values()],
  }).reduce(
    (result, { name, addresses, port }) => upsertNodeRecord(result, { name, addresses, port, removed: true }),
    registry,
  );
}

function assertSingleCa(enrolledAgents: readonly { readonly node: string; readonly state: AccessState }[]): void {
  const nodesByFingerprint = new Map<string, string[]>();
  for (const { node, state } of enrolledAgents) {
    const fingerprint = state.authority?.fingerprint ?? '';
    nodesByFingerprint.set(fingerprint, [...(nodesByFingerprint.get(fingerprint) ?? []), node]);
  }
  if (nodesByFingerprint.size < 2) return;
  const groups = [...nodesByFingerprint].sort(([, nodesA], [, nodesB]) => nodesA.length - nodesB.length);
  throw refusalFailure({
    reason: 'two-authorities',
    what: 'the agents belong to different kubectl-etcd installations',
    why: groups.map(([fingerprint, nodes]) => `${nodes.join(', ')}: CA ${fingerprint.slice(0, 16)}`).join('; '),
    next: advise`give all of them a new CA, which invalidates all access files: $ kubectl etcd access replace-ca`,
  });
}

interface ControlPlaneReplies {
  readonly nodes: readonly NodeAddresses[];
  readonly reports: readonly (Pick<AgentReport, 'etcd' | 'noEtcd'> | Failure)[];
  readonly lists: readonly (Pick<MembersReply, 'members'> | Failure)[];
}

/**
 * Picks the nodes that have left the cluster. If etcd may run outside Kubernetes, a machine counts as departed only
 * when a member list shows that it has no member. Pure.
 * @param unlistedNodes the enrolled nodes that Kubernetes doesn't list as control-plane nodes.
 */
export function departedNodes<Node extends NodeAddresses>(
  unlistedNodes: readonly Node[],
  { nodes, reports, lists: memberLists }: ControlPlaneReplies,
): readonly Node[] {
  const externalEtcdFlags = reports.flatMap((report) =>
    report instanceof Failure ? [] : [mayHaveEtcdMachines(report)],
  );
  if (externalEtcdFlags.length > 0 && !externalEtcdFlags.includes(true)) return unlistedNodes;
  const members = memberLists.flatMap((list) => (list instanceof Failure ? [] : list.members));
  const hasMachine = (member: (typeof members)[number]) =>
    [...nodes, ...unlistedNodes].some(
      (node) => node.name === member.name || nodeByAddress(member, [node]) !== undefined,
    );
  // Keep all nodes unless every member can be matched to a machine. A member that uses a DNS alias could be on any
  // unlisted node.
  if (members.length === 0 || !members.every(hasMachine)) return [];
  const nodesWithMember = new Set(members.flatMap((member) => [member.name, nodeByAddress(member, unlistedNodes)]));
  return unlistedNodes.filter(({ name }) => !nodesWithMember.has(name));
}

interface NewlyEnrolledMachines {
  /** Nodes whose agents aren't enrolled yet. */
  readonly addedNodes: readonly string[];
  /** The member list reported by each responding node, new or not. */
  readonly members: ReadonlyMap<string, MembersReply>;
  readonly at: Date;
}

/** Whether a newly enrolled node has the name of a fenced one. */
function reusesFencedNodeName(registry: AgentRegistry, addedNodes: readonly string[]): boolean {
  return activeFences(registry).some(({ node }) => addedNodes.includes(node));
}

/**
 * Lifts the fences of machines that have joined etcd under a fenced node's name before they got an agent. An agent can
 * tell by itself only that its machine is empty, and would stop a member that the quorum may depend on. A fence is lifted only if another node, neither new nor fenced, lists the
 * machine's member in the same cluster. A member that was left out of the cluster is never listed there. Pure.
 */
export function unfenceReplacedMachines(
  registry: AgentRegistry,
  { addedNodes, members, at: liftedAt }: NewlyEnrolledMachines,
): AgentRegistry {
  const currentFences = activeFences(registry);
  const trustedReplies = [...members].flatMap(([node, reply]) =>
    addedNodes.includes(node) || currentFences.some((fence) => fence.node === node) ? [] : [reply],
  );
  const isInCluster = (node: string) => {
    const nodeReply = members.get(node);
    return trustedReplies.some(
      ({ etcdClusterId, members: listedMembers }) =>
        etcdClusterId === nodeReply?.etcdClusterId && listedMembers.some(({ id }) => id === nodeReply.memberId),
    );
  };
  const fences = addedNodes.filter(isInCluster).flatMap((node) => fencesOfReplacedNode(registry, node, liftedAt));
  return mergeRegistries(registry, { ...emptyRegistry, fences });
}
