/** The repairs that give a node a new member, with data from its peers: rejoin, add and replace. */
import { joinAdvice } from '../../../core/base/errors/advice.ts';
import { Failure, wrongUsage } from '../../../core/base/errors/failure.ts';
import { fencesOfNode } from '../../../core/cluster/access/register.ts';
import { type Cluster, withStates } from '../../cluster/cluster.ts';
import { findHashDifferences, findRevisionDifferences } from '../../cluster/data-differences.ts';
import { healthFacts, inspect, quickConnectMs } from '../../cluster/inspect.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { withGuardRecorded } from '../../operation/plan-parts.ts';
import { type Propose, defineRepair, type RepairSources, type Draft } from '../../operation/propose.ts';
import { fetchOperation } from '../../operation/session.ts';
import { findFencedWrites } from '../../safety/fenced-writes.ts';
import { clusterApiPauseAdvice, findClusterApiOwner } from '../cluster-api.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import { checkRejoin, abandonedClusterIds } from './check-rejoin.ts';
import { inspectJoiningNode, notReachedRefusal } from './inspect-joining-node.ts';
import { draftKubeadmJoin, needsKubeadmJoin, reinstalledNodeAdvice } from './kubeadm-join.ts';
import { inspectMembers } from './membership.ts';
import { controlPlaneKeepsServing, planJoin, type JoinSpec } from './plan-join.ts';
import { findLeavingMember, type LeavingMember } from './plan-replace.ts';
import { draftMachineSetup } from './set-up-machine.ts';
import { formatJoinPlan } from './show-join-plan.ts';

export interface JoinRequest {
  readonly node: string;
  readonly allowDataLoss?: boolean | undefined;
  /** Nodes that lost their data and started their own cluster. Their member lists are ignored. */
  readonly wiped?: readonly string[] | undefined;
  /** IDs of etcd clusters to abandon, so that their nodes may join a cluster with fewer members. */
  readonly dropCluster?: readonly string[];
  readonly peerUrl?: string;
  readonly clientUrl?: string;
  /** The SSH destination of a reinstalled machine to set up first. A list only says how to reach the nodes. */
  readonly ssh?: string | undefined;
}

export interface ReplaceRequest extends JoinRequest {
  /** The node that replaces `node`. Default: a new machine with the same name. */
  readonly with?: string;
  readonly dead?: readonly string[];
}

/** `member rejoin`: rebuilds the node's member from its peers. */
export const proposeRejoin: Propose<JoinRequest> = defineRepair((request, sources) =>
  draftJoin('rejoin', request, sources),
);

/** `member add`: adds a member on a node that has none. */
export const proposeAdd: Propose<JoinRequest> = defineRepair((request, sources) =>
  draftSetupAndJoin('add', request, sources),
);

/** `member replace`: replaces a node with a fresh machine of the same or another name. */
export const proposeReplace: Propose<ReplaceRequest> = defineRepair((request, sources) =>
  draftSetupAndJoin('replace', request, sources),
);

type JoinKind = 'rejoin' | 'add' | 'replace';

/** Drafts a join. If `ssh` names a machine, sets that machine up first, because planning the join needs its agent. */
async function draftSetupAndJoin(joinKind: JoinKind, request: ReplaceRequest, sources: RepairSources): Promise<Draft> {
  const { node, ssh, with: target = node } = request;
  const join = (currentSources: RepairSources) => draftJoin(joinKind, request, currentSources);
  return await (ssh === undefined || ssh.includes(',')
    ? join(sources)
    : draftMachineSetup({ command: joinKind === 'add' ? 'add' : 'replace', node, target, ssh, join }, sources));
}

async function draftJoin(joinKind: JoinKind, request: ReplaceRequest, sources: RepairSources): Promise<Draft> {
  const { progress, signal } = sources;
  const { node: oldNode, with: node = oldNode, dead: deadNodes = [], dropCluster: droppedClusterIds = [] } = request;
  const peerUrls = parseUrlFlag('--peer-url', request.peerUrl);
  const clientUrls = parseUrlFlag('--client-url', request.clientUrl);

  // Inspect the cluster.
  const connection = await connectToInspect(sources);
  const inspection = { ...(await inspectMembers(connection, sources, request.wiped)), droppedClusterIds };
  const { nodeStates } = inspection;
  const refusal = installerRefusal({ does: joinKind, node: oldNode, by: node }, { connection, nodeStates });
  if (refusal !== undefined) return refusal;
  for (const name of [node, oldNode]) getNodeByName(connection, name);
  if (joinKind !== 'rejoin' && node === oldNode) {
    const kind = joinKind === 'add' ? 'member-add' : joinKind;
    const kubeadmJoin = { kind, node, peerUrl: peerUrls?.[0], connection, inspection, signal } as const;
    if (await needsKubeadmJoin(kubeadmJoin)) return await draftKubeadmJoin(kubeadmJoin);
    const failure = inspection.unreachableNodes.get(node);
    if (failure !== undefined) throw notReachedRefusal(node, failure, await reinstalledNodeAdvice(kubeadmJoin));
  }
  // Under systemd, a bare machine in a list of logins needs the same setup as one that is named alone.
  const { sshDestination: ssh } = getNodeByName(connection, node);
  const isBare = nodeStates.some((state) => state.node === node && state.bare !== undefined);
  if (
    isBare &&
    ssh !== undefined &&
    request.ssh?.includes(',') === true &&
    nodeStates.some(({ etcd }) => etcd?.host === 'systemd')
  ) {
    return await draftSetupAndJoin(joinKind, { ...request, ssh }, sources);
  }
  const leavingMember = node === oldNode ? undefined : findLeavingMember(oldNode, inspection, deadNodes);
  const joinSpec: JoinSpec = { kind: joinKind === 'add' ? 'member-add' : joinKind, leavingMember };

  // Check that the node can join.
  progress.wait(`checking the member on ${node}`);
  const joiningNode = await inspectJoiningNode(connection, inspection, {
    node,
    replaces: leavingMember?.node,
    peerUrls,
    clientUrls,
    isNewMachine: request.ssh !== undefined,
    signal,
    leavingIds: idsLeavingFirst(leavingMember),
  });
  const checkResult = checkRejoin(node, joiningNode.inspection, {
    replaces: leavingMember ?? (joinKind === 'add' ? 'none' : 'own'),
    host: joiningNode,
    isFaulty: 'because' in request,
  });

  // Compare the node's old data with the cluster's.
  const consent = {
    ...sources.consent,
    allowDataLoss: request.allowDataLoss ?? sources.consent.allowDataLoss,
    abandonedClusterIds: abandonedClusterIds(checkResult.membership, inspection),
  };
  const nodeState = nodeStates.find((state) => state.node === node);
  const cluster = await withFencingPlan(joiningNode.inspection, { node, connection, signal });
  const divergenceWarnings = cluster.nodeStates
    .flatMap((state) => findFencedWrites(state) ?? [])
    .flatMap(({ text, isProven }) => (isProven ? `the cluster lacks ${text}; they stay in the old data` : []));
  const mayHaveStaleCache =
    nodeState?.status !== undefined && controlPlaneKeepsServing(checkResult, joiningNode.inspection);
  const hasDifferentData = mayHaveStaleCache && (await membersDiffer(connection, sources));

  // Build and describe the plan.
  const origin = newPlanOrigin(joinSpec.kind, connection);
  const joinPlan = planJoin(joinSpec, {
    ...origin,
    checkResult,
    inspection: joiningNode.inspection,
    divergenceWarnings,
    hasDifferentData,
  });
  const plan = withGuardRecorded(joinPlan, cluster.nodeStates);
  const lines = formatJoinPlan(plan, joinSpec, checkResult);
  const { fetch: caKeyCopy } = joiningNode.setup;
  return {
    is: 'operation',
    connection,
    plan,
    cluster,
    consent,
    lines: joinAdvice([lines, clusterApiPauseAdvice(await findClusterApiOwner(connection, nodeStates, signal))], ''),
    warning: caKeyCopy && `This copies the private key of etcd's CA from ${caKeyCopy.from} to ${node}.`,
    replan: () => draftJoin(joinKind, request, sources),
  };
}

/** Looks up the plan that has fenced the node, which the safety review compares the node's data with. */
async function withFencingPlan(
  cluster: Cluster,
  {
    node,
    connection,
    signal,
  }: { readonly node: string; readonly connection: ClusterConnection; readonly signal: AbortSignal },
): Promise<Cluster> {
  const state = cluster.nodeStates.find((candidate) => candidate.node === node);
  if (state?.fencedBy === undefined) return cluster;
  const fences = cluster.nodes.flatMap(({ access }) => fencesOfNode(access?.register ?? {}, node));
  const ids = new Set([state.fencedBy, ...fences.map(({ operation }) => operation)]);
  const [fencingPlan, ...laterFencingPlans] = await Promise.all(
    [...ids].map(async (id) => {
      const replies = await fetchOperation(connection, id, signal);
      const [operation] = [...replies.values()].flatMap((reply) => (reply instanceof Failure ? [] : reply));
      return operation?.plan ?? null;
    }),
  );
  return withStates(cluster, [{ ...state, fencingPlan, laterFencingPlans }]);
}

/** The IDs of the replaced node's members, if they leave before the new member joins. */
function idsLeavingFirst(leavingMember: LeavingMember | undefined): string[] {
  if (leavingMember === undefined || leavingMember.leavesAfterJoin) return [];
  return leavingMember.members.map(({ id }) => id);
}

async function membersDiffer(connection: ClusterConnection, { progress, signal }: RepairSources): Promise<boolean> {
  progress.wait("comparing the members' data");
  const inspection = await inspect(connection, [...healthFacts, 'fullHash'], {
    signal,
    connectTimeoutMs: quickConnectMs(connection),
  });
  return [...findHashDifferences(inspection), ...findRevisionDifferences(inspection)].length > 0;
}

/** Validates a single URL. etcd requires an explicit port. */
function parseUrlFlag(flag: string, url: string | undefined): readonly string[] | undefined {
  if (url === undefined) return undefined;
  if (URL.canParse(url) && /^https?:\/\/[^/]+:\d+\/?$/.test(url)) return [url.replace(/\/$/, '')];
  throw wrongUsage(`${flag} ${url} is not an etcd address`, `${flag} https://ADDRESS:PORT`);
}
