/** Plans a restore from the inspection. Pure. */
import { posix } from 'node:path';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import {
  restoredClusterIdentity,
  formatInitialClusterFlag,
  type ClusterIdentity,
} from '../../../core/cluster/operation/identity.ts';
import { type NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, NodeAssumption, Plan, Step, StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import { nodeAtUrls } from '../../connect/ssh/guess-destinations.ts';
import {
  withPreconditions,
  nodeUnchangedAssumptions,
  deadNodeAssumptions,
  type PresumedDeadNode,
} from '../../operation/assumptions.ts';
import {
  newClusterFlags,
  createPhase,
  operationDirectories,
  mutatingPhaseOptions,
  type PhaseSteps,
  planHeader,
  type PlanOrigin,
  withGuardRecorded,
} from '../../operation/plan-parts.ts';
import { excludedMachineAdvice, controlPlaneStartPhases, type ClusterScaleDown } from './api-server-nodes.ts';
import { type ExcludedNode, leftOutFollowUp, nodesToFence } from './left-out.ts';
import { publishPhase, type Publication } from './new-control-plane.ts';
import {
  stepsOnEachNode,
  readinessUrlOf,
  mustStartSequentially,
  workloadsWithStashPaths,
  type RestorableNode,
} from './restorable-node.ts';
import { fencePhase, controlPlaneStopPhases } from './stop-and-fence.ts';
import { strandedPodAdvice } from './stranded-pods.ts';

export interface RestorePlanInput extends PlanOrigin {
  readonly snapshot: SnapshotFacts;
  readonly nodes: readonly RestorableNode[];
  /** Nodes that run only an API server. */
  readonly apiServerNodes?: readonly NodeState[];
  /** The addresses of the nodes in `leftOut`. */
  readonly leftOutMachines?: ClusterScaleDown['leftOutMachines'];
  /** The cluster's other nodes, which get fenced. */
  readonly leftOut: readonly ExcludedNode[];
  readonly formerMembers?: readonly FormerMember[];
  /** Left-out machines that are off, and must stay off. */
  readonly presumedDead?: readonly PresumedDeadNode[];
  /** The node that the snapshot is uploaded to; the others copy it from there. */
  readonly uploadNode: string;
  /** Set if `uploadNode` has fetched the snapshot itself. */
  readonly isFetched?: boolean;
  /** Added to the snapshot's revision; undefined if the tools can't bump. */
  readonly bump: number | undefined;
  /** Whether the bump was computed to exceed every revision that watchers have seen. */
  readonly isBumpChosen?: boolean;
  /**
   * Whether to restart the control-plane kubelets. By default, they restart if there is no bump, because they might
   * then miss changes, or if `publication` is set.
   */
  readonly restartKubelets: boolean | undefined;
  /** Set if another control plane wrote the snapshot. */
  readonly publication?: Publication | undefined;
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

const snapshotFile = 'snapshot.db';
const safetySnapshotFile = 'before.db';

/** Assumes that the checks in refusals.ts have passed. */
export function planRestore(input: RestorePlanInput): Plan {
  const { id, cluster, snapshot, apiServerNodes = [], leftOutMachines = [] } = input;
  const nodes = input.nodes.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const identity = restoredClusterIdentity(
    nodes.map(({ etcd }) => etcd),
    id,
  );
  const allNodeStates = [...nodes.map(({ nodeState }) => nodeState), ...apiServerNodes];
  const scaleDown = { leftOutMachines, remainingNodes: nodes };
  const finalSteps = stepsOnEachNode(nodes.slice(0, 1), () => recordClusterUidSteps(cluster, snapshot));
  const isFromOtherCluster = cluster.uid !== undefined && finalSteps.length > 0;
  const phases = [
    ...preparationPhases(input, nodes, identity),
    ...controlPlaneStopPhases(id, nodes, apiServerNodes, input.leftOut),
    createPhase(
      'exchange',
      'move the old data aside, and the new data in',
      exchangeSteps(input, nodes),
      mutatingPhaseOptions,
    ),
    createPhase(
      'lift-fence',
      'lift the fence of an earlier restore: these nodes run etcd again',
      liftFenceSteps(input, nodes),
      mutatingPhaseOptions,
    ),
    fencePhase(
      input,
      nodes.map(({ nodeState }) => nodeState),
      isFromOtherCluster ? undefined : snapshot.revision,
    ),
    createPhase('start-etcd', 'etcd, with all members as its initial cluster', startEtcdSteps(input, nodes, identity), {
      ...mutatingPhaseOptions,
      ...(mustStartSequentially(nodes) ? { inTurn: true } : {}),
    }),
    createPhase(
      'check',
      'members, one cluster, equal hashes, every key of the snapshot; a write',
      checkSteps(input, nodes, identity),
      mutatingPhaseOptions,
    ),
    ...controlPlaneStartPhases(id, allNodeStates, { ...scaleDown, finalSteps }),
    createPhase('restart-kubelets', 'the kubelets on these nodes', restartKubeletSteps(input, nodes), {
      ...mutatingPhaseOptions,
      servesNewData: true,
    }),
    ...(input.publication === undefined ? [] : [publishPhase(input.publication)]),
    createPhase('save-old-data', 'a snapshot of the old data', saveOldDataSteps(input, nodes), {
      ...mutatingPhaseOptions,
      servesNewData: true,
    }),
  ];
  const clusterNode = nodeAtUrls(input.uploadNode, nodes.find(({ name }) => name === input.uploadNode)?.etcd.peerUrls);
  const plan: Plan = {
    ...planHeader('restore', `restore ${posix.basename(snapshot.file)}`, input),
    nodes: allNodeStates.map(({ node }) => node).sort(),
    ...(nodesToFence(input.leftOut).length === 0 ? {} : { leftOut: nodesToFence(input.leftOut) }),
    phases: withPreconditions(
      phases.filter(({ steps }) => steps.length > 0),
      ({ name }) => phaseAssumptions(name, input, nodes),
    ),
    aftermath: [
      ...input.leftOut.map((excludedNode) => leftOutFollowUp(excludedNode, clusterNode, input)),
      ...strandedPodAdvice(input.leftOut, nodes),
      ...excludedMachineAdvice(apiServerNodes, scaleDown),
      ...input.aftermath,
      ...unitFollowUps(nodes),
    ],
  };
  return withGuardRecorded(plan, allNodeStates);
}

/** For plans that add phases to a restore's: nothing should wait for the snapshot of the old data. */
export function withOldDataSavedLast(phases: readonly Phase[]): Phase[] {
  return phases.toSorted((a, b) => Number(a.name === 'save-old-data') - Number(b.name === 'save-old-data'));
}

/**
 * How many revisions to reserve for writes made after the last check, but before etcd stops. The reserve is at most
 * half the gap between the current revision and `restoredRevision`, because that gap may be small just after another
 * restore.
 */
function lateWriteAllowance(restoredRevision: number, nodes: readonly RestorableNode[]): number {
  const highestRevision = Math.max(0, ...nodes.map(({ nodeState }) => nodeState.raft?.revision ?? 0));
  return Math.max(0, Math.min(50_000, Math.floor((restoredRevision - highestRevision) / 2)));
}

/**
 * A phase's assumptions. Before anything stops, the nodes must be unchanged. Until the new cluster accepts writes, the
 * left-out nodes must be off.
 */
function phaseAssumptions(phase: string, input: RestorePlanInput, nodes: readonly RestorableNode[]): NodeAssumption[] {
  const nodeNames = nodes.map(({ name }) => name);
  const poweredOffAssumptions = deadNodeAssumptions(nodeNames, input.presumedDead ?? []);
  if (['start-etcd', 'start-api-server'].includes(phase)) return poweredOffAssumptions;
  if (!['stop-control-plane', 'stop-etcd'].includes(phase)) return [];
  // Without a bump, or with an explicit one, we make no promise that revisions aren't reused.
  const restoredRevision = targetRevision(input);
  const limits =
    input.isBumpChosen === true
      ? { revisionAtMost: restoredRevision - lateWriteAllowance(restoredRevision, nodes) }
      : {};
  const allNodeStates = [...nodes.map(({ nodeState }) => nodeState), ...(input.apiServerNodes ?? [])];
  return [
    ...allNodeStates.flatMap((nodeState) => nodeUnchangedAssumptions(nodeState, limits)),
    ...poweredOffAssumptions,
  ];
}

/** The minimum revision after the restore: the snapshot's plus the bump. */
function targetRevision({ snapshot, bump }: Pick<RestorePlanInput, 'snapshot' | 'bump'>): number {
  return snapshot.revision + (bump ?? 0);
}

/**
 * The minimum snapshot size at which one node builds the database for all. Below this, each node builds it in a moment,
 * so sharing would only make the nodes wait for each other.
 */
const minSharedBuildBytes = 8 * 1024 ** 2;

/**
 * The phases before anything is stopped. With a shared build, only the upload node builds the database. The other nodes
 * copy the snapshot while it is being uploaded.
 */
function preparationPhases(
  input: RestorePlanInput,
  nodes: readonly RestorableNode[],
  identity: ClusterIdentity,
): Phase[] {
  const { snapshot, uploadNode, isFetched = false } = input;
  const { sizeBytes, sha256 } = snapshot;
  const otherNodes = nodes.filter(({ name }) => name !== uploadNode);
  const isSharedBuild = otherNodes.length > 0 && sizeBytes >= minSharedBuildBytes;
  const copiesDuringUpload = isSharedBuild && !isFetched;
  const safeguardNodes = safetySnapshotNodes(nodes, uploadNode);
  const receiveStep = { kind: 'receive', file: snapshotFile, sizeBytes, sha256 } as const;
  const safeguardSteps = (node: RestorableNode): Step[] =>
    safeguardNodes.has(node.name)
      ? [{ kind: 'safeguard', ...safetySnapshotOf(input, node), ...(answers(node) && { canWait: true }) }]
      : [];
  const stageSteps = [
    { node: uploadNode, does: { ...receiveStep, ...(isFetched ? { isFetched } : {}) } },
    ...stepsOnEachNode(copiesDuringUpload ? otherNodes : [], () => [
      { ...receiveStep, from: uploadNode, whileArriving: true },
    ]),
  ];
  const prepareSteps = stepsOnEachNode(nodes, (node) => {
    const nodeBuildSteps = buildSteps(input, node, {
      identity,
      ...(isSharedBuild ? { shared: { by: uploadNode, sizeBytes, sha256 } } : {}),
    });
    if (node.name === uploadNode) {
      return isSharedBuild
        ? nodeBuildSteps.toSpliced(1, 0, ...safeguardSteps(node))
        : [...safeguardSteps(node), ...nodeBuildSteps];
    }
    return [
      ...(copiesDuringUpload ? [] : [{ ...receiveStep, from: uploadNode }]),
      ...safeguardSteps(node),
      ...nodeBuildSteps,
    ];
  });
  const savingText = prepareSteps.some(({ does }) => does.kind === 'safeguard' && does.canWait !== true)
    ? '; save the current data'
    : '';
  const stagingText = isFetched
    ? `keep the snapshot that ${uploadNode} has fetched`
    : `copy the snapshot to ${copiesDuringUpload ? 'all nodes' : 'the first node'}`;
  return [
    createPhase('stage', stagingText, stageSteps),
    createPhase('prepare', `stage and verify the snapshot${savingText}; build the new data`, prepareSteps),
  ];
}

const answers = ({ nodeState }: RestorableNode): boolean => nodeState.status !== undefined;

function safetySnapshotOf({ id }: RestorePlanInput, { places }: RestorableNode) {
  return { file: safetySnapshotFile, places: operationDirectories(id, places) };
}

/** The exchange keeps the old data anyway, so its snapshot comes last, when nobody is waiting. */
function saveOldDataSteps(input: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  const safeguardNodes = safetySnapshotNodes(nodes, input.uploadNode);
  return stepsOnEachNode(
    nodes.filter((node) => safeguardNodes.has(node.name) && answers(node)),
    (node) => [{ kind: 'save-old-data', ...safetySnapshotOf(input, node) }],
  );
}

function buildSteps(
  { id, bump, snapshot: { revision, withoutChecksum } }: RestorePlanInput,
  { etcd, etcdVersion, nodeState, places: dataPaths }: RestorableNode,
  commonFields: Pick<StepOfKind<'build'>, 'identity' | 'shared'>,
): Step[] {
  const directories = operationDirectories(id, dataPaths);
  return [
    {
      kind: 'build',
      snapshot: snapshotFile,
      ...(etcd.program === undefined ? {} : { etcdFolder: posix.dirname(etcd.program) }),
      places: directories,
      etcdVersion,
      name: etcd.name,
      token: id,
      ...commonFields,
      revision,
      withoutChecksum,
      ...omitUndefined({ bumpRevision: bump }),
    },
    {
      kind: 'rehearse',
      places: directories,
      workloads: workloadsWithStashPaths(id, nodeState),
      ...etcdStartFlags(nodeState, commonFields.identity),
    },
  ];
}

function exchangeSteps({ id }: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  return stepsOnEachNode(nodes, ({ places }) => [
    { kind: 'exchange', places: operationDirectories(id, places), hadMember: places.hasMember },
  ]);
}

/** Lifts earlier fences, once the old data that they guarded is set aside. */
function liftFenceSteps({ by }: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  return stepsOnEachNode(nodes, ({ nodeState }) =>
    nodeState.fencedBy === undefined ? [] : [{ kind: 'lift-fence', by }],
  );
}

/** Warns about units that set the initial cluster on their command line, which we don't change. */
function unitFollowUps(nodes: readonly RestorableNode[]) {
  const uneditedNodes = nodes.filter(({ nodeState }) =>
    nodeState.workloads.some(
      (workload) => isEtcd(workload) && workload.by === 'systemd' && workload.configuration === undefined,
    ),
  );
  if (uneditedNodes.length === 0) return [];
  return [
    {
      what: `the etcd unit on ${uneditedNodes.map(({ name }) => name).join(', ')} sets its own start flags, and was not changed: if its data directory is ever empty, etcd may start a new cluster`,
      next: 'in that unit, set --initial-cluster to all members, and --initial-cluster-state=existing',
    },
  ];
}

function startEtcdSteps(
  { id }: RestorePlanInput,
  nodes: readonly RestorableNode[],
  identity: ClusterIdentity,
): PhaseSteps {
  return stepsOnEachNode(nodes, (node) => {
    const workloads = workloadsWithStashPaths(id, node.nodeState).filter(isEtcd);
    return [
      {
        kind: 'start',
        workloads,
        ...omitUndefined({ servesAt: readinessUrlOf(node) }),
        ...etcdStartFlags(node.nodeState, identity),
      },
    ];
  });
}

function etcdStartFlags(nodeState: NodeState, { members }: ClusterIdentity) {
  return newClusterFlags(nodeState, formatInitialClusterFlag(members));
}

/** Checks all members, from the first node. */
function checkSteps(input: RestorePlanInput, nodes: readonly RestorableNode[], identity: ClusterIdentity): PhaseSteps {
  const endpoints = nodes.map(({ etcd }) => ({ name: etcd.name, url: etcd.advertisedClientUrls[0] ?? etcd.clientUrl }));
  const { liveKeys } = input.snapshot;
  const checkStep = { kind: 'check', identity, endpoints, revisionAtLeast: targetRevision(input), liveKeys } as const;
  const { alarms, liveBytes } = input.snapshot;
  const steps: Step[] = [
    checkStep,
    ...(alarms.some(({ alarm }) => alarm === 'NOSPACE')
      ? [{ kind: 'defragment', endpoints, ...omitUndefined({ liveBytes }) } as const]
      : []),
    // The snapshot's alarms name members that no longer exist, so nothing else would clear them.
    ...(alarms.length > 0 ? [{ kind: 'disarm', all: true } as const] : []),
    { kind: 'write' },
  ];
  return stepsOnEachNode(nodes.slice(0, 1), () => steps);
}

function restartKubeletSteps(input: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  const allNodeStates = [...nodes.map(({ nodeState }) => nodeState), ...(input.apiServerNodes ?? [])];
  const nodesWithKubelet = allNodeStates.filter(({ workloads }) => workloads.some(({ by }) => by === 'static-pod'));
  // Also restart the kubelets of a new control plane. Its Nodes may not be in the snapshot, and a kubelet registers its
  // Node only at startup.
  const { restartKubelets: shouldRestart = input.bump === undefined || input.publication !== undefined } = input;
  return shouldRestart ? nodesWithKubelet.map(({ node }) => ({ node, does: { kind: 'restart-kubelet' } })) : [];
}

/** Records the cluster's new UID when restoring another cluster's snapshot. */
function recordClusterUidSteps(
  { uid: oldUid }: RestorePlanInput['cluster'],
  { clusterUid: uid }: SnapshotFacts,
): Step[] {
  if (uid === undefined || uid === oldUid) return [];
  return [{ kind: 'record-cluster', uid, ...omitUndefined({ before: oldUid }) }];
}

/**
 * In a busy cluster, the members' applied indexes can differ by this much just because we don't query them at the same
 * moment.
 */
const maxAppliedIndexLag = 100;

/**
 * Chooses where to take the safety snapshot: the most up-to-date answering member, or else every node that has data.
 * @param preferred the node to choose if its member is up to date.
 */
export function safetySnapshotNodes(nodes: readonly RestorableNode[], preferred: string): ReadonlySet<string> {
  const runningNodes = nodes.filter(answers).sort((a, b) => appliedIndexOf(b) - appliedIndexOf(a));
  const undamagedNodes = runningNodes.filter(({ nodeState }) => nodeState.damage === undefined);
  const newestNode = undamagedNodes[0] ?? runningNodes[0];
  if (newestNode === undefined) return new Set(nodes.filter(({ places }) => places.hasMember).map(({ name }) => name));
  const preferredNode = undamagedNodes.find((node) => node.name === preferred && keepsUpWith(node, newestNode));
  return new Set([(preferredNode ?? newestNode).name]);
}

/**
 * Whether the node is current enough for the safety snapshot. A small lag is fine if the member has a leader, because
 * it catches up before the snapshot is taken. Without a leader, it can't catch up.
 */
function keepsUpWith(node: RestorableNode, newestNode: RestorableNode): boolean {
  const leader = node.nodeState.status?.leader;
  if (leader === '0' || leader !== newestNode.nodeState.status?.leader) return false;
  return appliedIndexOf(newestNode) - appliedIndexOf(node) <= maxAppliedIndexLag;
}

function appliedIndexOf({ nodeState }: RestorableNode): number {
  return nodeState.status?.raftAppliedIndex ?? 0;
}
