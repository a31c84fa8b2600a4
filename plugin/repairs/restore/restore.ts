import { type DataLossDocument, compareSnapshot } from '../../../core/data/compare/compare-snapshot.ts';
import { fetchApi } from '../../../core/api/routes/fetch.ts';
import { exitCode } from '../../../core/base/errors/failure.ts';
import { SortedKeys } from '../../../core/data/keyspace/sorted-keys.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { type LiveKey, readKeyStream } from '../../../core/base/protocol/key-records.ts';
import { assertWorkersAnswer } from '../../cluster/inspect-workers.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-identifiers.ts';
import { dataFacts, inspect } from '../../cluster/inspect.ts';
import { collectUnverifiedMemberLists } from '../../cluster/survivors/member-hints.ts';
import { fetchLiveKeyListing } from '../../compare/data-loss.ts';
import { type ClusterConnection, getNodeByName, openSession } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import {
  type PlanningContext,
  type Propose,
  type Refusal,
  defineRepair,
  type OperationDraft,
} from '../../operation/propose.ts';
import { listKnownMembers } from '../../operation/dead-members.ts';
import type { Consent } from '../../safety/review.ts';
import type { SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';
import type { SignatureVerdictsToReject } from '../../stores/catalog/trust.ts';
import { type CheckedSnapshot, checkSnapshot } from '../../transfer/checked-snapshot.ts';
import type { BackupOnNode } from '../../transfer/download-to-node.ts';
import { reconnectWorkers } from '../../workers/reconnect.ts';
import { findClusterApiOwner } from '../cluster-api.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import {
  assessConsequences,
  type RestoreConsequences,
  type RestoreFindings,
  type RestoreSurvey,
  type RestoreTargets,
} from './consequences.ts';
import { findAddressChange } from './current-address.ts';
import { lossesOfMoment } from '../../stores/catalog/moment.ts';
import { chooseDownloadNode, chooseUploadNode, snapshotSender } from './deliver-snapshot.ts';
import { excludedMachines, nodesByRole } from './api-server-nodes.ts';
import { chooseRestoreRevisionBump } from './bump.ts';
import { selectNodes, parseNodeSelection } from './node-selection.ts';
import { safetySnapshotNodes, planRestore } from './plan-restore.ts';
import type { RestorableNode } from './restorable-node.ts';
import { assertSameCluster, requireRestorableNodes } from './refusals.ts';
import { draftEtcdMachineSetup } from './set-up-machines.ts';
import { renderRestorePlan } from './show-plan.ts';
import {
  fetchNamingHistory,
  needsClusterIdentifiers,
  needsNamingHistory,
  identifySnapshotCluster,
  type ClusterIdentityEvidence,
} from '../../snapshot-source/snapshot-origin.ts';

export interface RestoreRequest extends SnapshotSourceFlags {
  /** A file, a snapshot URL, or with `store` a name or `latest`. */
  readonly snapshot: string;
  /** `auto`, which is the default, or a number. */
  readonly bumpRevision?: string;
  readonly allowNonKubernetes?: boolean;
  readonly nodes?: readonly string[];
  readonly dead?: readonly string[] | undefined;
  readonly restartKubelets?: boolean;
  /** Set if the snapshot was salvaged from this node a moment ago. */
  readonly salvagedNode?: string | undefined;
  /** Set if the snapshot was saved from one of the members a moment ago. */
  readonly isJustSaved?: boolean;
  /** Whether the snapshot has every acknowledged write, if the caller has compared it with the nodes' data. */
  readonly isComplete?: boolean;
}

/**
 * The consent for repairs that create a new cluster. By requesting such a repair, the user accepts the losses that its
 * plan lists. Only writes that another node is proven to have need a flag, with --yes.
 */
export const newClusterConsent: Consent = { isStrict: false };

const untrustedVerdicts: SignatureVerdictsToReject = ['unsigned', 'foreign', 'revoked'];

/** Like `draftRestore`, but first sets up etcd's machines from the backup if they have all been reinstalled. */
export const proposeRestore: Propose<RestoreRequest> = defineRepair(async (request, planningContext) => {
  const restoreContext = await openSnapshot(request, planningContext);
  const survey = await surveyCluster(request, restoreContext);
  const { nodes } = restoreContext.selectionFlags;
  const nodeStates = survey.inspection.nodeStates.filter(({ node }) => nodes?.includes(node) !== false);
  const restore = (sources: PlanningContext) => inspectAndPlan(request, { ...restoreContext, ...sources });
  const setup = await draftEtcdMachineSetup({ request, survey, nodeStates, restore }, planningContext);
  return setup ?? (await planFromSurvey(request, survey, restoreContext));
});

/** Checks the snapshot, inspects all nodes, and plans to replace their data. */
export async function draftRestore(
  request: RestoreRequest,
  planningContext: PlanningContext,
): Promise<OperationDraft | Refusal> {
  return await inspectAndPlan(request, await openSnapshot(request, planningContext));
}

export async function openSnapshot(request: RestoreRequest, planningContext: PlanningContext): Promise<RestoreContext> {
  const { context, open, resources, progress, consent, signal } = planningContext;
  const selectionFlags = parseNodeSelection({ nodes: request.nodes, dead: request.dead ?? [] });
  progress.wait(`reading ${request.snapshot}`);
  // A signature from outside this cluster proves nothing, since a forger could use their own key. Accept it only with
  // --different-cluster.
  const rejectedVerdicts =
    request.differentCluster === undefined
      ? untrustedVerdicts
      : untrustedVerdicts.filter((verdict) => verdict !== 'foreign');
  const keys = resources.use(new SortedKeys());
  const checkedSnapshot = await checkSnapshot(request.snapshot, {
    flags: request,
    storeContext: { flags: planningContext.access ?? {}, context, open },
    isAutomatic: consent.isAutomatic === true || consent.isStrict === true,
    progress,
    rejectedVerdicts,
    isForRestore: true,
    keys,
    mayCompact: true,
    // Reserve no disk space for further copies here, because the plan checks that itself.
    moreCopies: 0,
    chooseNode: (connection, viaNode) => chooseDownloadNode(connection, { ...selectionFlags, via: viaNode, signal }),
  });
  resources.use(checkedSnapshot);
  return { ...planningContext, selectionFlags, checkedSnapshot, keys };
}

interface RestoreContext extends PlanningContext {
  readonly selectionFlags: ReturnType<typeof parseNodeSelection>;
  readonly checkedSnapshot: CheckedSnapshot;
  readonly keys: SortedKeys;
}

export async function inspectAndPlan(
  request: RestoreRequest,
  restoreContext: RestoreContext,
): Promise<OperationDraft | Refusal> {
  return await planFromSurvey(request, await surveyCluster(request, restoreContext), restoreContext);
}

async function surveyCluster(request: RestoreRequest, restoreContext: RestoreContext): Promise<RestoreSurvey> {
  const { checkedSnapshot, progress, signal } = restoreContext;
  const snapshot = checkedSnapshot.facts;
  progress.wait('connecting to the nodes');
  const connection = await connectToInspect(restoreContext);
  const inspection = await inspect(connection, dataFacts, restoreContext);
  const evidence = await collectOriginEvidence(request, { connection, inspection, snapshot }, signal);
  return { connection, inspection, snapshot, evidence };
}

async function planFromSurvey(
  request: RestoreRequest,
  survey: RestoreSurvey,
  restoreContext: RestoreContext,
): Promise<OperationDraft | Refusal> {
  const { checkedSnapshot, keys, progress, signal } = restoreContext;
  const { facts: snapshot, nodeCopy } = checkedSnapshot;
  const { connection, inspection } = survey;
  const refusal = deferToInstaller(survey, checkedSnapshot);
  if (refusal !== undefined) return refusal;

  // Choose the nodes and the new revision, or refuse.
  const targets = await selectTargets(survey, restoreContext);
  const { nodes, verdict } = targets;
  const revisionBump = chooseRestoreRevisionBump(request.bumpRevision ?? 'auto', snapshot, nodes, Date.now());
  // Without a bump, the restored cluster keeps the snapshot's history.
  const upload = revisionBump.bump === undefined ? checkedSnapshot : await checkedSnapshot.compact();

  // Work out what the restore would change.
  progress.wait('comparing with the current data');
  const dataLoss = await computeDataLoss(checkedSnapshot, { connection, nodes, keys, signal });
  // Another cluster's snapshot says nothing about who manages these machines.
  const clusterApi =
    (await findClusterApiOwner(connection, inspection.nodeStates, signal)) ??
    (verdict.owner === 'another' ? undefined : snapshot.clusterApi);
  const addressChange = await findAddressChange(snapshot.server, survey, signal);
  const changes = { revisionBump, dataLoss, clusterApi, addressChange, isComplete: request.isComplete };
  const findings = { ...survey, ...targets, snapshot: upload.facts, ...changes };
  const consequences = assessConsequences(findings, request.salvagedNode);
  const { originWarning, publication, losses, uncomparedLosses, whyNothingIsLost } = consequences;
  const warnings = [...consequences.warnings, ...uncomparedLosses.map((loss) => `this loses ${loss}`)];
  const concernsWorkers = publication !== undefined && publication.isOnlyAddress !== true;
  if (concernsWorkers) assertWorkersAnswer(connection);

  // Build and describe the plan.
  const plan = buildPlan(request, { findings, consequences, downloadNode: nodeCopy?.node.name });
  return {
    is: 'operation',
    connection,
    plan,
    cluster: inspection,
    consent: newClusterConsent,
    ...renderRestorePlan({
      ...consequences,
      plan,
      snapshot,
      uploadBytes: upload.facts.sizeBytes,
      nodes,
      verdict,
      clusterApi,
    }),
    document: {
      moment: checkedSnapshot.moment,
      compared: dataLoss,
      warnings: [...checkedSnapshot.warnings, ...warnings],
    },
    losses: [...lossesOfMoment(checkedSnapshot.moment), ...losses],
    whyNothingIsLost,
    warning: originWarning && `warning: ${originWarning}`,
    prepareStep: snapshotSender(upload, { connection, plan }, restoreContext.context),
    replan: () => inspectAndPlan(request, restoreContext),
    afterSuccess: async ({ context }, exit) => {
      if (!concernsWorkers) return exit;
      return (await reconnectWorkers(connection, context)) === 'failed' ? exitCode.degraded : exit;
    },
  };
}

/** Collects the evidence on whether the snapshot is from this cluster. Asks the nodes only if necessary. */
async function collectOriginEvidence(
  request: RestoreRequest,
  { connection, inspection: { nodeStates }, snapshot }: Omit<RestoreSurvey, 'evidence'>,
  signal: AbortSignal,
): Promise<ClusterIdentityEvidence> {
  const { salvagedNode, isJustSaved = false } = request;
  const { cluster } = connection;
  const answeringNodes = nodeStates.map(({ node }) => node);
  const baseEvidence = { cluster, snapshot, isFromNodes: isJustSaved || salvagedNode !== undefined };
  return {
    ...baseEvidence,
    nodeIdentifiers: needsClusterIdentifiers(baseEvidence)
      ? await fetchClusterIdentifiers(connection, answeringNodes, signal)
      : [],
    namingHistory: needsNamingHistory(baseEvidence)
      ? await fetchNamingHistory(connection, answeringNodes, signal)
      : undefined,
    peerUrls: nodeStates.flatMap(({ etcd }) => etcd?.peerUrls ?? []),
    differentCluster: request.differentCluster,
    allowNonKubernetes: request.allowNonKubernetes,
  };
}

/** If an installer manages etcd, offers its restore commands instead of a plan. */
function deferToInstaller(
  { connection, inspection: { nodeStates }, evidence }: RestoreSurvey,
  { facts, localFile }: CheckedSnapshot,
): Refusal | undefined {
  const assertOurs = () => assertSameCluster(evidence);
  const snapshot = { ...facts, localFile, takenAt: facts.manifest?.time, assertOurs };
  return installerRefusal({ does: 'restore', snapshot }, { connection, nodeStates });
}

/** @throws {Failure} exit code 5, with every reason why these nodes can't be restored from this snapshot. */
async function selectTargets(
  { connection, inspection, snapshot, evidence }: RestoreSurvey,
  { selectionFlags, consent, signal }: RestoreContext,
): Promise<RestoreTargets> {
  const { nodeStates, unreachableNodes } = inspection;
  const isPartial = selectionFlags.nodes !== undefined || selectionFlags.dead.length > 0;
  const liveMembers =
    isPartial && unreachableNodes.size > 0
      ? await listKnownMembers(connection, [...unreachableNodes.keys()], signal)
      : [];
  const roles = nodesByRole(selectionFlags, { knownNodes: connection.nodes, nodeStates, unreachableNodes });
  const verdict = identifySnapshotCluster(evidence);
  const unverifiedMemberLists = collectUnverifiedMemberLists(
    roles.nodeStates,
    verdict.owner === 'another' ? [] : (snapshot.members ?? []),
    snapshot.revision,
  );
  const selection = selectNodes(roles.selectionFlags, {
    ...roles,
    liveMembers,
    hints: unverifiedMemberLists,
    inspectedNodes: inspection.nodes,
  });
  const nodes = requireRestorableNodes({
    ...evidence,
    snapshot,
    canAsk: consent.isUnattended !== true,
    nodeStates: roles.nodeStates,
    unreachableNodes: roles.unreachableNodes,
    roles,
    selection,
  });
  return { nodes, roles, selection, verdict };
}

interface BuildPlanInput {
  readonly findings: RestoreFindings;
  readonly consequences: RestoreConsequences;
  /** The node that has fetched the snapshot itself, if any. */
  readonly downloadNode: string | undefined;
}

function buildPlan(
  { bumpRevision = 'auto', restartKubelets, salvagedNode }: RestoreRequest,
  { findings, consequences, downloadNode }: BuildPlanInput,
): Plan {
  const { connection, snapshot, nodes, roles } = findings;
  const { leftOut, presumedDead, formerMembers } = findings.selection;
  const { bump } = findings.revisionBump;
  const uploadNode = chooseUploadNode(downloadNode ?? connection.fromNode, nodes);
  const plan = planRestore({
    ...newPlanOrigin('restore', connection),
    uploadNode,
    isFetched: uploadNode === downloadNode,
    snapshot,
    nodes,
    apiServerNodes: roles.apiServerNodes,
    leftOut,
    leftOutMachines: excludedMachines(leftOut, roles),
    presumedDead,
    formerMembers,
    bump,
    isBumpChosen: bumpRevision === 'auto' && bump !== undefined,
    restartKubelets,
    publication: consequences.publication,
    aftermath: consequences.followUps,
  });
  return salvagedNode === undefined ? plan : { ...plan, salvagedFrom: salvagedNode };
}

/**
 * How long the comparison may take. Listing millions of keys takes minutes, and the session detects a dead agent
 * without relying on this timeout.
 */
const compareTimeoutMs = 3_600_000;

/**
 * Compares the snapshot with a responding member. If none responds, the restore still proceeds.
 * @param dependencies.keys the snapshot's keys, unless a node has the snapshot.
 */
async function computeDataLoss(
  { facts, nodeCopy }: CheckedSnapshot,
  dependencies: {
    readonly connection: ClusterConnection;
    readonly nodes: readonly RestorableNode[];
    readonly keys: SortedKeys;
    readonly signal: AbortSignal;
  },
): Promise<DataLossDocument> {
  const { connection, signal } = dependencies;
  // Compare with the member that is chosen for the safety snapshot, since it is up to date. A lagging member would hide
  // part of the loss.
  const [node = dependencies.nodes[0]?.name] = safetySnapshotNodes(dependencies.nodes, nodeCopy?.node.name ?? '');
  if (node === undefined) throw new Error('a restore needs at least one node');
  const clusterUid = connection.cluster.uid;
  if (node === nodeCopy?.node.name) {
    const request = fetchApi.compare.request({ query: { fetchedId: nodeCopy.fetchedId }, body: { clusterUid } });
    return await nodeCopy.session.ask(request, { timeoutMs: compareTimeoutMs, signal });
  }
  using session = await openSession(connection, getNodeByName(connection, node), signal);
  return await compareSnapshot({
    ...facts,
    revision: facts.lastRevision,
    keys: () => (nodeCopy === undefined ? dependencies.keys.ascending() : streamKeysFromNode(nodeCopy, signal)),
    openLive: () => fetchLiveKeyListing(session, signal),
    node,
    clusterUid,
    signal,
  });
}

async function* streamKeysFromNode(
  { session, fetchedId }: BackupOnNode,
  signal: AbortSignal,
): AsyncGenerator<LiveKey, void, undefined> {
  const { bytes } = await session.stream(fetchApi.keys.request({ query: { fetchedId } }), signal);
  yield* readKeyStream(bytes, { what: "the backup's keys", node: session.node });
}
