import { joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { advise, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { keepSnapshot, planKeptSnapshot } from '../../backups/kept/keep-file.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { chooseSurvivor } from '../../cluster/survivors/choose-survivor.ts';
import { type KnownSnapshot, newerSnapshotRefusals, safetySnapshots } from '../../cluster/survivors/newer-snapshot.ts';
import { findLogNewerThanBackup } from '../../cluster/survivors/surviving-log.ts';
import { inspectUntilDataReadable, dataBeingWrittenRefusals } from '../../cluster/survivors/unreadable-data.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { buildPreflightRequests, assertPreflightPasses, runPreflightChecks } from '../../operation/preflight.ts';
import {
  type Draft,
  type PlanningContext,
  type Propose,
  type Refusal,
  defineRepair,
  type OperationDraft,
  type PreparationDraft,
} from '../../operation/propose.ts';
import { formatCount } from '../../report/format-count.ts';
import { expectedEffects } from '../../safety/effects.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { fetchNewestBackupPerStore } from '../../snapshot-source/stored-backups.ts';
import { clusterApiPauseAdvice, findClusterApiOwner } from '../cluster-api.ts';
import { newPlanOrigin } from '../drafts.ts';
import { inspectMembers } from '../member/membership.ts';
import { isSameUrls, desiredPeerUrls } from '../readdress/moves.ts';
import { selectNodes } from '../restore/node-selection.ts';
import { planRestore } from '../restore/plan-restore.ts';
import { draftRestore, newClusterConsent } from '../restore/restore.ts';
import { draftSalvage } from '../salvage/salvage.ts';
import { uncomparedData, dropsWrites, needsRestoreMethod, type RecoveryMethod } from './method.ts';
import { noQuorumAssumptions, planRecover } from './plan-recover.ts';
import {
  adjustForRestoreMethod,
  checkRecoverable,
  type RecoveryInput,
  quorumExistsRefusals,
  type RecoveryRequest,
  reportedPeers,
  savesFromDataCopy,
} from './refusals.ts';
import {
  buildRestorePreviewDocument,
  formatRecoveryPlan,
  formatRestorePreview,
  uncommittedEntryLines,
} from './show-plan.ts';

export interface RecoverRequest extends DecryptionKeyFlags {
  /** The node whose data is kept. Default: the most up-to-date one. */
  readonly node?: string | undefined;
  readonly dead?: readonly string[] | undefined;
  readonly method?: RecoveryMethod | undefined;
  readonly ignoreSnapshots?: boolean;
}

export const proposeRecover: Propose<RecoverRequest> = defineRepair(draftRecover);

/**
 * Compares the members' data, and plans to restart the cluster from the best member.
 * @param knownBackups backups found by an earlier call. They can be reused, because no new backups are made without
 * quorum.
 */
async function draftRecover(
  request: RecoverRequest,
  planningContext: PlanningContext,
  knownBackups?: readonly KnownSnapshot[],
): Promise<Draft> {
  const { node: sourceNode, dead = [], ignoreSnapshots = false } = request;
  const recoveryRequest = { from: sourceNode, dead, ignoreSnapshots };
  const connection = await planningContext.open();
  if (sourceNode !== undefined) getNodeByName(connection, sourceNode);
  const { cluster, backups } = await inspectAllNodes(connection, planningContext, ignoreSnapshots ? [] : knownBackups);

  // Check whether an installer's own commands, or a salvage, must be used instead of a recovery.
  const refusal = deferToInstaller(recoveryRequest, cluster, backups, connection);
  if (refusal !== undefined) return refusal;
  const newerLog = sourceNode === undefined ? findLogNewerThanBackup(cluster.nodeStates, backups) : undefined;
  if (newerLog !== undefined) {
    planningContext.context.terminal.note(
      `The log on ${newerLog.node} has writes that are newer than ${newerLog.backup.displayName}: replaying it`,
    );
    return await draftSalvage({ ...request, node: newerLog.node, exact: true }, planningContext);
  }

  // Choose the survivor, and then the method.
  const recovery = checkRecoverable(recoveryRequest, cluster, backups);
  await assertNoPartialReaddress(connection, recovery.participants, planningContext.signal);
  if (request.method === 'restore' || needsRestoreMethod(recovery)) {
    return await draftRecoveryByRestore({ recovery: adjustForRestoreMethod(recovery), dead }, planningContext);
  }
  const draft = await draftForceNewCluster(connection, recovery, planningContext.signal);
  return { ...draft, replan: () => draftRecover(request, planningContext, backups) };
}

async function draftForceNewCluster(
  connection: ClusterConnection,
  fullRecovery: RecoveryInput,
  signal: AbortSignal,
): Promise<OperationDraft> {
  const origin = newPlanOrigin('recover', connection);
  const recovery = await excludeUnreadyNodes(fullRecovery, {
    connection,
    plan: planRecover({ ...fullRecovery, ...origin }),
    signal,
  });
  const plan = planRecover({ ...recovery, ...origin });
  const lines = await withClusterApiAdvice(formatRecoveryPlan(plan, recovery), { connection, recovery, signal });
  const { losses } = uncomparedData(recovery);
  return { is: 'operation', connection, plan, cluster: recovery.inspection, consent: newClusterConsent, lines, losses };
}

async function withClusterApiAdvice(
  lines: string,
  { connection, recovery, signal }: { connection: ClusterConnection; recovery: RecoveryInput; signal: AbortSignal },
): Promise<Message> {
  const owner = await findClusterApiOwner(connection, recovery.participants, signal);
  return joinAdvice([lines, clusterApiPauseAdvice(owner)], '');
}

/**
 * How long to wait for a node's data to become readable. A freshly started etcd must first be idle for three seconds.
 */
const readTimeoutMs = 12_000;

async function inspectAllNodes(
  connection: ClusterConnection,
  planningContext: PlanningContext,
  knownBackups?: readonly KnownSnapshot[],
) {
  const { access: flags = {}, context, progress, signal } = planningContext;
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const cluster = await inspectUntilDataReadable(async () => inspectMembers(connection, planningContext), {
    timeoutMs: readTimeoutMs,
    signal,
    onWait: (nodes) => progress.wait(`waiting until the data on ${nodes.join(', ')} can be read`),
  });
  progress.wait('looking for newer backups');
  const narrowedConnection = {
    ...connection,
    nodes: connection.nodes.filter(({ name }) => !cluster.unreachableNodes.has(name)),
  };
  const backups =
    knownBackups ??
    (await fetchNewestBackupPerStore({ flags, context, open: () => Promise.resolve(narrowedConnection) }));
  return { cluster, backups };
}

/** Saves the member's data, and restores it to all nodes with new IDs and higher revisions. */
export async function draftRecoveryByRestore(
  { recovery, dead }: { readonly recovery: RecoveryInput; readonly dead: readonly string[] },
  { open, signal }: PlanningContext,
): Promise<Draft> {
  const { survivor, others, blockedNodes } = recovery;
  const connection = await open();
  const keptFile = await planKeptSnapshot(connection.cluster, 'recover');
  const targetNodes = [survivor.name, ...others.map(({ name }) => name).filter((name) => !blockedNodes.has(name))];
  // Declare the effects now, for the safety review. The restore gets its own review, but only after the data is saved,
  // and that review doesn't know where the snapshot came from.
  const effects = expectedEffects({
    'recover-from': [survivor.name],
    'replace-data': targetNodes,
    'declare-dead': dead,
  });
  await assertPreflightPasses(
    connection,
    buildPreflightRequests(estimateRestorePlan(recovery, connection.cluster)),
    signal,
  );
  const prepare: PreparationDraft['prepare'] = async ({ context: { terminal } }, planningContext) => {
    for (const line of uncommittedEntryLines(survivor)) terminal.note(line);
    const { warnings, losses } = uncomparedData(recovery);
    for (const line of warnings) terminal.note(`warning: ${line}`);
    const { progress } = planningContext;
    progress.wait(`saving the data of ${survivor.name} to ${keptFile.path}`);
    const source = {
      connection,
      node: getNodeByName(connection, survivor.name),
      fromDataCopy: savesFromDataCopy(survivor),
    };
    const save = (file: string) => saveSnapshot({ ...source, file, replace: false, progress, signal });
    const { file } = await keepSnapshot(keptFile, save, { terminal, signal });
    // Skip the no-quorum check if members drop writes, because they still confirm reads as if they had a quorum.
    const assumptions = dropsWrites(recovery) ? [] : noQuorumAssumptions(recovery);
    const draft = await draftRestore({ snapshot: file, isJustSaved: true, nodes: targetNodes, dead }, planningContext);
    return draft.is === 'refusal'
      ? draft
      : { ...draft, assumes: assumptions, losses: [...losses, ...(draft.losses ?? [])] };
  };
  const preview = { cluster: connection.cluster.name, file: keptFile.path, targetNodes };
  return {
    is: 'preparation',
    lines: await withClusterApiAdvice(formatRestorePreview(recovery, preview), { connection, recovery, signal }),
    document: buildRestorePreviewDocument(recovery, preview),
    expects: { effects, cluster: recovery.inspection, consent: newClusterConsent },
    prepare,
  };
}

/**
 * If an installer manages etcd, offers the installer's recovery commands. They are as destructive as ours, so they are
 * offered only if quorum is lost.
 */
function deferToInstaller(
  { from, dead, ignoreSnapshots = false }: RecoveryRequest,
  cluster: Cluster,
  backups: readonly KnownSnapshot[],
  connection: ClusterConnection,
): Refusal | undefined {
  const { nodes: knownNodes, nodeStates, unreachableNodes } = cluster;
  const snapshots = [...safetySnapshots(nodeStates), ...backups];
  if (detectEtcdInstaller(nodeStates.map(({ etcd }) => etcd)) === undefined) return undefined;
  const participants = nodeStates.filter(({ node, noEtcd }) => noEtcd === undefined && !dead.includes(node));
  const selection = selectNodes(
    { nodes: participants.map(({ node }) => node), dead },
    { knownNodes, nodeStates, liveMembers: reportedPeers(cluster) },
  );
  const { survivor, refusals } = chooseSurvivor(participants, from, unreachableNodes);
  const allRefusals = [
    ...quorumExistsRefusals(survivor, cluster),
    ...selection.refusals,
    ...participants.flatMap(dataBeingWrittenRefusals),
    ...refusals,
    ...(survivor === undefined || ignoreSnapshots ? [] : newerSnapshotRefusals(survivor, snapshots, new Date(), dead)),
  ];
  if (allRefusals.length > 0) throw combineRefusals('the recovery cannot start', allRefusals);
  return survivor && installerRefusal({ does: 'recover', from: survivor.node }, { connection, nodeStates });
}

/**
 * Refuses if etcd's flags have a new address that its peer certificate lacks. The members would reject each other, but
 * only after the point of no return.
 * @throws {Failure} `address-not-certified`, or `address-missing` or `peer-url-dead` for a stale flag; exit code 5.
 */
async function assertNoPartialReaddress(
  connection: ClusterConnection,
  nodeStates: readonly NodeState[],
  signal: AbortSignal,
): Promise<void> {
  const movedNodes = nodeStates.filter(({ etcd, members, raft }) => {
    const listedUrls = members?.find(({ id }) => id === raft?.memberId)?.peerUrls;
    return etcd !== undefined && listedUrls !== undefined && !isSameUrls(desiredPeerUrls(etcd, listedUrls), listedUrls);
  });
  const nodes = connection.nodes.filter(({ name }) => movedNodes.some(({ node }) => node === name));
  for (const [node, details] of await askEachAgent({ ...connection, nodes }, inspectionApi.details.request(), signal)) {
    if (details instanceof Failure) throw details;
    const absentUrl = details.etcd?.peerUrls.find((url) => details.lostAddresses?.missing.includes(hostOf(url)));
    // If etcd also listens on the missing address, the machine has moved. The check of etcd's listeners reports that
    // case and recommends `readdress`.
    if (absentUrl !== undefined && details.lostAddresses?.isListenedOn !== true) {
      throw refusalFailure({
        reason: 'address-missing',
        node,
        what: `etcd is configured for ${absentUrl}, which is neither in its member list nor an address of this node`,
        next: `on ${node}, correct --initial-advertise-peer-urls in ${details.etcd?.source ?? ''}`,
      });
    }
    const peerCertificate = details.certificates.find(({ role }) => role === 'etcd-peer');
    const uncoveredHosts = peerCertificate?.facts?.notCovered ?? [];
    if (uncoveredHosts.length > 0) {
      throw refusalFailure({
        reason: 'address-not-certified',
        node,
        what: `etcd has moved to ${uncoveredHosts.join(', ')}, which the certificate ${peerCertificate?.file ?? ''} does not cover`,
        next: advise`to issue new certificates and bring the cluster back: $ kubectl etcd readdress`,
      });
    }
  }
}

/** Leaves out the nodes that could not rejoin, so that they don't block the recovery. */
async function excludeUnreadyNodes(
  recovery: RecoveryInput,
  {
    connection,
    plan,
    signal,
  }: { readonly connection: ClusterConnection; readonly plan: Plan; readonly signal: AbortSignal },
): Promise<RecoveryInput> {
  const peerRequests = [...buildPreflightRequests(plan)].filter(([node]) => node !== recovery.survivor.name);
  const { unmet: failedChecks } = await runPreflightChecks(connection, new Map(peerRequests), signal);
  const blockedNodes = new Map<string, readonly Failure[]>(recovery.blockedNodes);
  for (const [node, failures] of Map.groupBy(failedChecks, (failure) => failure.node ?? '')) {
    blockedNodes.set(node, [...(blockedNodes.get(node) ?? []), ...failures]);
  }
  return { ...recovery, blockedNodes };
}

/**
 * Approximates the restore plan that follows once the survivor's data is saved. This plan is only for the preflight
 * checks, and must never run.
 */
function estimateRestorePlan(
  { survivor, others, blockedNodes }: RecoveryInput,
  cluster: ClusterConnection['cluster'],
): Plan {
  // Use 0 for a stopped member, whose database size isn't known yet. The restore repeats the checks with the real size.
  const { dbSizeBytes = 0, errors = [] } = survivor.nodeState.status ?? {};
  const isOverQuota = errors.some((error) => error.includes('NOSPACE'));
  return planRestore({
    id: 'r-check',
    now: new Date(),
    by: '',
    cluster,
    nodes: [survivor, ...others.filter(({ name }) => !blockedNodes.has(name))],
    leftOut: [],
    uploadNode: survivor.name,
    bump: undefined,
    restartKubelets: false,
    aftermath: [],
    snapshot: {
      file: '',
      sizeBytes: dbSizeBytes,
      sha256: '',
      withoutChecksum: false,
      revision: survivor.raft.revision,
      liveKeys: 0,
      alarms: isOverQuota ? [{ memberId: survivor.raft.memberId, alarm: 'NOSPACE' }] : [],
      clusterUid: undefined,
      etcdVersion: undefined,
      manifest: undefined,
      authEnabled: false,
      hasAgents: false,
      encryption: [],
      webhooks: [],
      tokenHashes: [],
    },
  });
}
