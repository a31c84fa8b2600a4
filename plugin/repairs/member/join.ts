/** The repairs that give a node a new member, with data from its peers: rejoin, add and replace. */
import { posix } from 'node:path';
import { joinAdvice } from '../../../core/advice.ts';
import { wrongUsage, advise, refusalFailure } from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import { findHashDifferences, findRevisionDifferences } from '../../cluster/data-differences.ts';
import { healthFacts, inspect, quickConnectMs } from '../../cluster/inspect.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { type Propose, proposing, type Sources, type Draft } from '../../operation/propose.ts';
import { fetchOperationRecords } from '../../operation/session.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import { checkRejoin, givenUpClusterIds, type RejoinCheckResult } from './check-rejoin.ts';
import { clusterApiPauseAdvice } from './cluster-api.ts';
import { inspectJoiningNode } from './inspect-joining-node.ts';
import { inspectMembers } from './membership.ts';
import { controlPlaneKeepsServing, planJoin, type JoinSpec } from './plan-join.ts';
import type { RejoinPlanInput } from './plan-rejoin.ts';
import { findLeavingMember } from './plan-replace.ts';
import { draftMachineSetup } from './set-up-machine.ts';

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
  readonly ssh?: string | undefined;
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
    lines: joinAdvice([lines, await clusterApiPauseAdvice(connection, signal)], ''),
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
  throw wrongUsage(`${flag} ${url} is not an etcd address`, `${flag} https://ADDRESS:PORT`);
}

// Finds writes that a fenced node has on disk and the recovered cluster lacks.

interface DivergedWrites {
  /** Log entries beyond what the recovery's survivor knew to be committed. */
  readonly entries: number;
  /** The node's revision, and the survivor's. */
  readonly revision: number;
  readonly recoveredRevision: number;
}

/**
 * Finds entries that only the old cluster has, written by members that a recovery left out. Undefined if there are
 * none, or if that is unknown.
 */
export function findDivergedWrites(nodeState: Pick<NodeState, 'raft'>, recovery: Plan): DivergedWrites | undefined {
  const { raft } = nodeState;
  for (const { does } of allSteps(recovery)) {
    if (does.kind !== 'force-new-cluster' || raft?.clusterId !== does.clusterId) continue;
    const entries = Math.max(raft.lastEntry?.index ?? 0, raft.appliedIndex) - does.commitAtLeast;
    if (entries > 0) return { entries, revision: raft.revision, recoveredRevision: does.revisionAtLeast };
  }
  return undefined;
}

/** Describes these writes in one sentence. */
export function describeDivergedWrites(node: string, { entries, revision, recoveredRevision }: DivergedWrites): string {
  return (
    `${node} has up to ${entries} ${entries === 1 ? 'entry' : 'entries'} of the old cluster's log that the new one lacks (its revision is ${revision}, ` +
    `and ${recoveredRevision} was recovered): they were written without the node used for the recovery, and stay in the old data`
  );
}

/**
 * Checks that the cluster has all of a fenced node's writes. Declaring a node dead isn't consent to discard them later.
 * @param fencing the plan that left the node out, if any node still has it.
 * @throws {Failure} `would-lose-writes`, exit code 5, unless that can be shown.
 */
export function assertFencedDataIsKept(
  nodeState: Pick<NodeState, 'node' | 'raft' | 'places'>,
  fencing: Plan | undefined,
): void {
  const { node, raft, places } = nodeState;
  if (places?.hasMember === false) return;
  const steps = fencing && allSteps(fencing).map(({ does }) => does);
  // A rejoin that is rolled back fences the node again under its own ID, which hides the original reason.
  const mayBeRebuilt =
    steps?.some(({ kind }) => ['exchange', 'force-new-cluster', 'fence', 'lift-fence'].includes(kind)) ?? true;
  const wasCompared = steps?.some((does) => does.kind === 'force-new-cluster' && does.clusterId === raft?.clusterId);
  const diverged = fencing && findDivergedWrites(nodeState, fencing);
  if (!mayBeRebuilt || (wasCompared === true && diverged === undefined)) return;
  throw refusalFailure({
    reason: 'would-lose-writes',
    node,
    what: 'its old data may have writes that the cluster lacks',
    why: diverged ? describeDivergedWrites(node, diverged) : 'that data was never compared with the cluster',
    next: advise`to rejoin anyway, keeping the old data on the node: $ kubectl etcd member rejoin ${node} --allow-data-loss`,
  });
}

/** The plan as shown before confirmation. */
function formatMemberPlan(
  plan: Plan,
  { says, checked }: { readonly says: string; readonly checked: RejoinCheckResult },
): string {
  const { facts, membership, warnings } = checked;
  const { node, through, stale } = facts;
  const others = membership.members.filter(({ learner, id }) => !learner && !stale.some((gone) => gone.id === id));
  const well = others.filter(({ isWell }) => isWell).length;
  const listed = stale.map(({ name, id }) => `${name || 'never started'} (${id})`).join(', ');
  return [
    says,
    listed === '' ? '  no member is listed for it' : `  a new member replaces ${listed}`,
    `  ${well} of the ${others.length} others are healthy, and keep running`,
    ...(node.fencedBy === undefined
      ? []
      : [
          `  it is fenced by operation ${node.fencedBy}, so its etcd stays stopped until its old data has been moved away`,
        ]),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    ...setupLines(facts),
    `  It copies ${formatSize(through.dbSizeBytes)} from the others. ` +
      (node.places.hasMember
        ? `Its old data (${formatSize(node.places.usedBytes)}) stays there until you delete it.`
        : `No data in ${node.places.dataDir}.`),
    ...(stale.length === 0
      ? []
      : ['  Once its old member has left the cluster, this can only be resumed, not rolled back.']),
    ...warnings.map((warning) => `  warning: ${warning}`),
    '',
  ]
    .map((line) => `${line}\n`)
    .join('');
}

/** Lists the files that the node will receive, calling out any private key. */
function setupLines({ node, through, setup }: Pick<RejoinPlanInput, 'node' | 'through' | 'setup'>): string[] {
  const { draft, fetch, pairs = [] } = setup ?? {};
  return [
    ...(draft === undefined
      ? []
      : [`  ${node.etcd.source} is based on the one on ${through.node}: this node has no etcd configuration yet.`]),
    ...(pairs.length === 0
      ? []
      : [
          `  Certificates in ${[...new Set(pairs.map(({ certFile }) => posix.dirname(certFile)))].join(', ')} are missing or do not match: new ones are issued.`,
        ]),
    ...(fetch === undefined
      ? []
      : [
          `  The PRIVATE KEY of etcd's CA is copied from ${fetch.from} to ${node.name}, from agent to agent: ${fetch.authorities.map(({ keyFile }) => keyFile).join(', ')}, readable only by root.`,
          '  Anyone who has it can issue certificates that etcd trusts. kubeadm has it on every control-plane node.',
        ]),
  ];
}
