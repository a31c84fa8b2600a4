/** The commands that give a node a new member, with data from its peers: rejoin, add and replace. */
import { omitUndefined } from '../../../core/defined.ts';
import { exitCode, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { inspectNodes } from '../../cluster/inspect-nodes.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { dataHashMismatchRule, revisionsDifferRule } from '../../diagnosis/rules/same-data.ts';
import { handOverToInstaller, type HandoverRequest } from '../../distributions/hand-over.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { fetchOperationRecords } from '../../operation/session.ts';
import { checkRejoin, type RejoinCheckResult, givenUpClusterIds } from '../../repairs/member/check-rejoin.ts';
import { inspectJoiningNode, type JoiningNode } from '../../repairs/member/inspect-joining-node.ts';
import { controlPlaneKeepsServing } from '../../repairs/member/keeps-serving.ts';
import { inspectMembers, type MembersInspection } from '../../repairs/member/membership.ts';
import { planJoin, type JoinSpec } from '../../repairs/member/plan-join.ts';
import { findLeavingMember } from '../../repairs/member/plan-replace.ts';
import { formatMemberPlan } from '../../repairs/member/show-plan.ts';
import {
  assertFencedDataIsKept,
  findDivergedWrites,
  describeDivergedWrites,
} from '../../repairs/member/writes-without-others.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { setUpEtcdService } from './bring-service.ts';
import { clusterApiPauseAdvice } from './cluster-api.ts';

export interface MemberFlags extends PlanFlags {
  readonly output?: string;
  readonly allowDataLoss?: boolean;
  /** Nodes that lost their data and started their own cluster. Their member lists are ignored. */
  readonly wiped?: readonly string[];
  /** IDs of etcd clusters to abandon, so that their nodes may join a cluster with fewer members. */
  readonly dropCluster?: readonly string[];
}

export interface JoinFlags extends MemberFlags {
  readonly peerUrl?: string;
  readonly clientUrl?: string;
  readonly with?: string;
  /** A reinstalled machine, for clusters that run etcd under systemd. */
  readonly ssh?: string;
  readonly dead?: readonly string[];
}

interface Asked extends CommandInput<ClusterAccessFlags & JoinFlags> {
  readonly node: string;
}

/** `member rejoin`: shows the plan, asks for confirmation, and rebuilds the node's member from its peers. */
export async function runRejoin(asked: Asked): Promise<ExitCode> {
  return await join(asked, { does: 'rejoin', node: asked.node }, () => ({ kind: 'rejoin', leaving: undefined }));
}

/** `member add`: adds a member on a node that has none. */
export async function runAdd(asked: Asked): Promise<ExitCode> {
  if (!(await setUpBySsh(asked, asked.node))) return exitCode.done;
  return await join(asked, { does: 'add', node: asked.node }, () => ({ kind: 'member-add', leaving: undefined }));
}

/** `member replace`: replaces a node with a fresh machine of the same or another name. */
export async function runReplace(asked: Asked): Promise<ExitCode> {
  const { node, flags } = asked;
  const { with: other, dead = [] } = flags;
  if (!(await setUpBySsh(asked, other ?? node))) return exitCode.done;
  if (other === undefined || other === node)
    return await join(asked, { does: 'replace', node }, () => ({ kind: 'replace', leaving: undefined }));
  return await join({ ...asked, node: other }, { does: 'replace', node, by: other }, (inspection, connection) => {
    getNodeByName(connection, node);
    return { kind: 'replace', leaving: findLeavingMember(node, inspection, dead) };
  });
}

/**
 * Prepares the machine named by --ssh, if any.
 * @returns false after a dry run, because planning needs a prepared machine.
 */
async function setUpBySsh({ node, flags, context, open }: Asked, target: string): Promise<boolean> {
  const { ssh } = flags;
  if (ssh === undefined) return true;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const would = await setUpEtcdService({ node, target, ssh, open, flags, context });
  if (would === undefined) return true;
  const isData = format === 'json' || format === 'yaml';
  context.terminal.print(isData ? formatValue({ node, machine: ssh, would }, format) : `${would}\n`);
  return false;
}

async function join(
  { node, flags, context, open }: Asked,
  wanted: HandoverRequest,
  joinOf: (inspection: MembersInspection, connection: ClusterConnection) => JoinSpec,
): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const planAgain = () => planned({ node, flags, context, open }, wanted, joinOf);
  return await confirmAndRun({ ...(await planAgain()), context, format, flags, planAgain });
}

async function planned(
  { node, flags, context, open }: Asked,
  wanted: HandoverRequest,
  joinOf: (inspection: MembersInspection, connection: ClusterConnection) => JoinSpec,
) {
  const { connection, inspection, joins, host } = await inspectAllNodes({ node, flags, context, open }, wanted, joinOf);
  const checked = checkJoin(node, joins, host);
  const nodeState = inspection.nodeStates.find((each) => each.node === node);
  const apart =
    joins.kind === 'member-add' ? [] : await writtenWithoutOthers(connection, nodeState, { flags, context });
  const { name, uid } = connection.cluster;
  const mayCacheItsData = nodeState?.status !== undefined && controlPlaneKeepsServing(checked, host.inspection);
  const plan = planJoin(joins, {
    checked,
    inspection: host.inspection,
    apart,
    hasDifferentData: mayCacheItsData && (await membersDiffer(connection, context)),
    now: new Date(),
    id: newOperationId(joins.kind),
    by: defaultAccessFileOwner(),
    cluster: { name, ...omitUndefined({ uid }) },
  });
  const warnings = [...checked.warnings, ...apart];
  const lines = formatMemberPlan(plan, { says: titleOf(joins, node, name), checked: { ...checked, warnings } });
  const { fetch } = host.setup;
  const warning =
    fetch === undefined ? undefined : `This copies the private key of etcd's CA from ${fetch.from} to ${node}.`;
  const givenUp = givenUpClusterIds(checked.membership, inspection);
  const consent = {
    allowDataLoss: flags.allowDataLoss,
    isStrict: context.isNested,
    isAutomatic: context.grounds !== undefined,
    givenUp,
  };
  const advice = await clusterApiPauseAdvice(connection, context.signal);
  return { connection, plan, cluster: host.inspection, consent, lines: lines + advice, warning };
}

async function membersDiffer(connection: ClusterConnection, { terminal, signal }: CommandContext): Promise<boolean> {
  using _ = new Progress(terminal, "comparing the members' data");
  const inspection = await inspectNodes(connection, signal, { hashes: 'all' });
  return [dataHashMismatchRule, revisionsDifferRule].flatMap((rule) => rule(inspection)).length > 0;
}

async function inspectAllNodes(
  { node, flags, context, open }: Asked,
  wanted: HandoverRequest,
  joinOf: (inspection: MembersInspection, connection: ClusterConnection) => JoinSpec,
) {
  const { terminal, signal } = context;
  const [peerUrls, clientUrls] = [urlFlag('--peer-url', flags.peerUrl), urlFlag('--client-url', flags.clientUrl)];
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const inspection = { ...(await inspectMembers(connection, signal, flags.wiped)), dropped: flags.dropCluster ?? [] };
  const handedOver = await handOverToInstaller(wanted, {
    connection,
    nodeStates: inspection.nodeStates,
    flags,
    context,
  });
  if (handedOver !== undefined) throw handedOver;
  getNodeByName(connection, node);
  const joins = joinOf(inspection, connection);
  const { leaving } = joins;
  progress.wait(`checking the member on ${node}`);
  const host = await inspectJoiningNode(connection, inspection, {
    node,
    replaces: leaving?.node,
    peerUrls,
    clientUrls,
    isNewMachine: flags.ssh !== undefined,
    signal,
    leaving: leaving === undefined || leaving.whenAdded ? [] : leaving.members.map(({ id }) => id),
  });
  return { connection, inspection, joins, host };
}

function checkJoin(node: string, { kind, leaving }: JoinSpec, host: JoiningNode): RejoinCheckResult {
  const replaces = leaving ?? (kind === 'member-add' ? 'none' : 'own');
  return checkRejoin(node, host.inspection, { replaces, host });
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
  { flags, context }: Pick<Asked, 'flags' | 'context'>,
): Promise<string[]> {
  if (nodeState?.fencedBy === undefined) return [];
  const { kept } = await fetchOperationRecords(connection, nodeState.fencedBy, context.signal);
  const [fencing] = kept.values();
  if (context.isNested === true && flags.allowDataLoss !== true) assertFencedDataIsKept(nodeState, fencing?.plan);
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

export async function inspectAllMembers(
  open: () => Promise<ClusterConnection>,
  { terminal, signal }: CommandContext,
  { node, wiped }: { readonly node?: string } & Pick<MemberFlags, 'wiped'>,
): Promise<{ readonly connection: ClusterConnection; readonly inspection: MembersInspection }> {
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  if (node !== undefined) getNodeByName(connection, node);
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  return { connection, inspection: await inspectMembers(connection, signal, wiped) };
}
