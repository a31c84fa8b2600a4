/** The repairs that give a node a new member, with data from its peers: rejoin, add and replace. */
import { wrongUsageFailure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { findHashDifferences, findRevisionDifferences } from '../../cluster/data-differences.ts';
import { healthFacts, inspect, quickConnectMs } from '../../cluster/inspect.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { type Propose, proposing, type Sources, type Draft } from '../../operation/propose.ts';
import { fetchOperationRecords } from '../../operation/session.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import { checkRejoin, givenUpClusterIds } from './check-rejoin.ts';
import { clusterApiPauseAdvice } from './cluster-api.ts';
import { inspectJoiningNode } from './inspect-joining-node.ts';
import { inspectMembers } from './membership.ts';
import { controlPlaneKeepsServing, planJoin, type JoinSpec } from './plan-join.ts';
import { findLeavingMember } from './plan-replace.ts';
import { draftMachineSetup } from './set-up-machine.ts';
import { formatMemberPlan } from './show-plan.ts';
import { assertFencedDataIsKept, findDivergedWrites, describeDivergedWrites } from './writes-without-others.ts';

export interface JoinRequest {
  readonly node: string;
  readonly allowDataLoss?: boolean | undefined;
  /** Nodes that lost their data and started their own cluster. Their member lists are ignored. */
  readonly wiped?: readonly string[] | undefined;
  /** IDs of etcd clusters to abandon, so that their nodes may join a cluster with fewer members. */
  readonly dropCluster?: readonly string[];
  readonly peerUrl?: string;
  readonly clientUrl?: string;
  /** A reinstalled machine, for clusters that run etcd under systemd. */
  readonly ssh?: string;
}

export interface ReplaceRequest extends JoinRequest {
  /** The node that takes its place. Default: a new machine with the same name. */
  readonly with?: string;
  readonly dead?: readonly string[];
}

/** `member rejoin`: rebuilds the node's member from its peers. */
export const proposeRejoin: Propose<JoinRequest> = proposing((request, sources) =>
  draftJoin('rejoin', request, sources),
);

/** `member add`: adds a member on a node that has none. */
export const proposeAdd: Propose<JoinRequest> = proposing((request, sources) =>
  draftSetupAndJoin('add', request, sources),
);

/** `member replace`: replaces a node with a fresh machine of the same or another name. */
export const proposeReplace: Propose<ReplaceRequest> = proposing((request, sources) =>
  draftSetupAndJoin('replace', request, sources),
);

type JoinKind = 'rejoin' | 'add' | 'replace';

/** A machine named by `ssh` is set up first, because planning needs its agent. */
async function draftSetupAndJoin(does: JoinKind, request: ReplaceRequest, sources: Sources): Promise<Draft> {
  const { node, ssh, with: target = node } = request;
  const join = (from: Sources) => draftJoin(does, request, from);
  return await (ssh === undefined ? join(sources) : draftMachineSetup({ node, target, ssh, join }, sources));
}

async function draftJoin(does: JoinKind, request: ReplaceRequest, sources: Sources): Promise<Draft> {
  const { progress, signal } = sources;
  const { node: old, with: node = old, dead = [], dropCluster: dropped = [] } = request;
  const [peerUrls, clientUrls] = [urlFlag('--peer-url', request.peerUrl), urlFlag('--client-url', request.clientUrl)];
  const connection = await connectToInspect(sources);
  const inspection = { ...(await inspectMembers(connection, sources, request.wiped)), dropped };
  const { nodeStates } = inspection;
  const managed = installerRefusal({ does, node: old, by: node }, { connection, nodeStates });
  if (managed !== undefined) return managed;
  for (const name of [node, old]) getNodeByName(connection, name);
  const leaving = node === old ? undefined : findLeavingMember(old, inspection, dead);
  const joins: JoinSpec = { kind: does === 'add' ? 'member-add' : does, leaving };

  progress.wait(`checking the member on ${node}`);
  const host = await inspectJoiningNode(connection, inspection, {
    node,
    replaces: leaving?.node,
    peerUrls,
    clientUrls,
    isNewMachine: request.ssh !== undefined,
    signal,
    leaving: leaving === undefined || leaving.whenAdded ? [] : leaving.members.map(({ id }) => id),
  });
  const checked = checkRejoin(node, host.inspection, { replaces: leaving ?? (does === 'add' ? 'none' : 'own'), host });
  const consent = {
    ...sources.consent,
    allowDataLoss: request.allowDataLoss ?? sources.consent.allowDataLoss,
    givenUp: givenUpClusterIds(checked.membership, inspection),
  };
  const nodeState = nodeStates.find((each) => each.node === node);
  const apart = does === 'add' ? [] : await writtenWithoutOthers(connection, nodeState, { consent, signal });
  const mayCacheItsData = nodeState?.status !== undefined && controlPlaneKeepsServing(checked, host.inspection);
  const plan = planJoin(joins, {
    checked,
    inspection: host.inspection,
    apart,
    hasDifferentData: mayCacheItsData && (await membersDiffer(connection, sources)),
    ...newPlanOrigin(joins.kind, connection),
  });

  const warnings = [...checked.warnings, ...apart];
  const lines = formatMemberPlan(plan, {
    says: titleOf(joins, node, plan.cluster.name),
    checked: { ...checked, warnings },
  });
  const { fetch } = host.setup;
  return {
    is: 'operation',
    connection,
    plan,
    cluster: host.inspection,
    consent,
    lines: lines + (await clusterApiPauseAdvice(connection, signal)),
    warning: fetch && `This copies the private key of etcd's CA from ${fetch.from} to ${node}.`,
    planAgain: () => draftJoin(does, request, sources),
  };
}

async function membersDiffer(connection: ClusterConnection, { progress, signal }: Sources): Promise<boolean> {
  progress.wait("comparing the members' data");
  const inspection = await inspect(connection, [...healthFacts, 'fullHash'], {
    signal,
    connectWithinMs: quickConnectMs(connection),
  });
  return [...findHashDifferences(inspection), ...findRevisionDifferences(inspection)].length > 0;
}

function titleOf({ kind, leaving }: JoinSpec, node: string, cluster: string): string {
  if (kind === 'member-add') return `Add a member on ${node} to ${cluster}`;
  if (leaving !== undefined) return `Replace the member on ${leaving.node} with one on ${node} in ${cluster}`;
  return kind === 'replace'
    ? `Replace the member on ${node} in ${cluster} with a new one`
    : `Bring back ${node} in ${cluster}`;
}

/**
 * Warns about writes that a node accepted while cut off from the cluster, before a recovery fenced it. Those writes are
 * set aside with the node's old data.
 * @throws {Failure} if doctor proposed this as lossless, but writes may be lost.
 */
async function writtenWithoutOthers(
  connection: ClusterConnection,
  nodeState: NodeState | undefined,
  { consent, signal }: Pick<Sources, 'consent' | 'signal'>,
): Promise<string[]> {
  if (nodeState?.fencedBy === undefined) return [];
  const { kept } = await fetchOperationRecords(connection, nodeState.fencedBy, signal);
  const [fencing] = kept.values();
  if (consent.isStrict === true && consent.allowDataLoss !== true) assertFencedDataIsKept(nodeState, fencing?.plan);
  const apart = fencing === undefined ? undefined : findDivergedWrites(nodeState, fencing.plan);
  return apart === undefined ? [] : [describeDivergedWrites(nodeState.node, apart)];
}

/** Validates a single URL. etcd requires an explicit port. */
function urlFlag(flag: string, url: string | undefined): readonly string[] | undefined {
  if (url === undefined) return undefined;
  if (URL.canParse(url) && /^https?:\/\/[^/]+:\d+\/?$/.test(url)) return [url.replace(/\/$/, '')];
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${flag} ${url} is not an etcd address`,
    next: `${flag} https://ADDRESS:PORT`,
  });
}
