/** Plans a restore from the inspection. Pure. */
import { posix } from 'node:path';
import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import { omitUndefined } from '../../../core/defined.ts';
import {
  restoredClusterIdentity,
  formatInitialClusterFlag,
  type ClusterIdentity,
} from '../../../core/operation/identity.ts';
import { type NodeState, agentCan } from '../../../core/operation/messages.ts';
import type { Phase, NodeAssumption, Plan, Step, StepOfKind } from '../../../core/operation/plan.ts';
import { isEtcd } from '../../../core/operation/workload.ts';
import type { FormerMember } from '../../../core/protocol/former-members.ts';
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
} from '../../operation/plan-parts.ts';
import { excludedMachineAdvice, controlPlaneStartPhases, type ClusterScaleDown } from './api-server-nodes.ts';
import { type ExcludedNode, leftOutFollowUp } from './left-out.ts';
import { publishPhase, type Publication } from './new-control-plane.ts';
import {
  stepsOnEachNode,
  readinessUrlOf,
  mustStartSequentially,
  workloadsWithStashPaths,
  type RestorableNode,
} from './ready-node.ts';
import { fencePhase, controlPlaneStopPhases } from './stop-and-fence.ts';
import { strandedPodAdvice } from './stranded-pods.ts';

export interface RestorePlanInput extends PlanOrigin {
  readonly snapshot: SnapshotFacts;
  readonly nodes: readonly RestorableNode[];
  /** Nodes that run only an API server. */
  readonly apiServerNodes?: readonly NodeState[];
  /** The addresses of the nodes in `leftOut`. */
  readonly gone?: ClusterScaleDown['gone'];
  /** The cluster's other nodes, which get fenced. */
  readonly leftOut: readonly ExcludedNode[];
  readonly formerMembers?: readonly FormerMember[];
  /** Left-out machines that are off, and must stay off. */
  readonly silent?: readonly PresumedDeadNode[];
  /** The node that the snapshot is uploaded to; the others copy it from there. */
  readonly first: string;
  /** Set if `first` has fetched the snapshot itself. */
  readonly isFetched?: boolean;
  /** Added to the snapshot's revision; undefined if the tools can't bump. */
  readonly bump: number | undefined;
  /** Whether the bump was computed to exceed every revision that watchers have seen. */
  readonly isBumpChosen?: boolean;
  /** Whether to restart the control-plane kubelets. Default: only without a bump, when they might miss changes. */
  readonly restartKubelets: boolean | undefined;
  /** Set if another control plane wrote the snapshot. */
  readonly publication?: Publication | undefined;
  readonly aftermath: NonNullable<Plan['aftermath']>;
}

const snapshotFile = 'snapshot.db';
const safeguardFile = 'before.db';

/** Assumes that the checks in refusals.ts have passed. */
export function planRestore(facts: RestorePlanInput): Plan {
  const { id, cluster, snapshot, apiServerNodes = [], gone = [] } = facts;
  const nodes = facts.nodes.toSorted((one, other) => (one.name < other.name ? -1 : 1));
  const identity = restoredClusterIdentity(
    nodes.map(({ etcd }) => etcd),
    id,
  );
  const all = [...nodes.map(({ nodeState }) => nodeState), ...apiServerNodes];
  const shrinking = { gone, staying: nodes };
  const last = stepsOnEachNode(nodes.slice(0, 1), () => recordClusterUid(cluster, snapshot));
  const isOfOtherCluster = cluster.uid !== undefined && last.length > 0;
  const phases = [
    ...preparingPhases(facts, nodes, identity),
    ...controlPlaneStopPhases(id, nodes, apiServerNodes, facts.leftOut),
    createPhase(
      'exchange',
      'move the old data aside, and the new data in',
      exchange(facts, nodes),
      mutatingPhaseOptions,
    ),
    createPhase(
      'lift-fence',
      'lift the fence of an earlier restore: these nodes run etcd again',
      liftFences(facts, nodes),
      mutatingPhaseOptions,
    ),
    fencePhase(
      facts,
      nodes.map(({ nodeState }) => nodeState),
      isOfOtherCluster ? undefined : snapshot.revision,
    ),
    createPhase('start-etcd', 'etcd, with all members as its initial cluster', startEtcd(facts, nodes, identity), {
      ...mutatingPhaseOptions,
      ...(mustStartSequentially(nodes) ? { inTurn: true } : {}),
    }),
    createPhase(
      'check',
      'members, one cluster, equal hashes, every key of the snapshot; a write',
      check(facts, nodes, identity),
      mutatingPhaseOptions,
    ),
    ...controlPlaneStartPhases(id, all, { ...shrinking, last }),
    createPhase('restart-kubelets', 'the kubelets on these nodes', restartKubelets(facts, nodes), {
      ...mutatingPhaseOptions,
      servesNewData: true,
    }),
    ...(facts.publication === undefined ? [] : [publishPhase(facts.publication)]),
  ];
  return {
    ...planHeader('restore', `restore ${posix.basename(snapshot.file)}`, facts),
    nodes: all.map(({ node }) => node).sort(),
    ...(facts.leftOut.length === 0 ? {} : { leftOut: [...facts.leftOut] }),
    phases: withPreconditions(
      phases.filter(({ steps }) => steps.length > 0),
      ({ name }) => assumedBy(name, facts, nodes),
    ),
    aftermath: [
      ...facts.leftOut.map((each) => leftOutFollowUp(each, facts.first)),
      ...strandedPodAdvice(facts.leftOut, nodes),
      ...excludedMachineAdvice(apiServerNodes, shrinking),
      ...facts.aftermath,
      ...aftermathOfUnits(nodes),
    ],
  };
}

/** Allows for writes between the last check and the stop. Just after another restore, the whole margin may be smaller. */
function stillWritten(target: number, nodes: readonly RestorableNode[]): number {
  const highest = Math.max(0, ...nodes.map(({ nodeState }) => nodeState.raft?.revision ?? 0));
  return Math.max(0, Math.min(50_000, Math.floor((target - highest) / 2)));
}

/**
 * A phase's assumptions. Before anything stops, the nodes must be unchanged. Until the new cluster accepts writes, the
 * left-out nodes must be off.
 */
function assumedBy(phase: string, facts: RestorePlanInput, nodes: readonly RestorableNode[]): NodeAssumption[] {
  const names = nodes.map(({ name }) => name);
  const silent = deadNodeAssumptions(names, facts.silent ?? []);
  if (['start-etcd', 'start-api-server'].includes(phase)) return silent;
  if (!['stop-control-plane', 'stop-etcd'].includes(phase)) return [];
  // Without a bump, or with an explicit one, we make no promise that revisions aren't reused.
  const target = targetRevision(facts);
  const limits = facts.isBumpChosen === true ? { revisionAtMost: target - stillWritten(target, nodes) } : {};
  const all = [...nodes.map(({ nodeState }) => nodeState), ...(facts.apiServerNodes ?? [])];
  return [...all.flatMap((nodeState) => nodeUnchangedAssumptions(nodeState, limits)), ...silent];
}

/** The minimum revision after the restore: the snapshot's plus the bump. */
function targetRevision({ snapshot, bump }: Pick<RestorePlanInput, 'snapshot' | 'bump'>): number {
  return snapshot.revision + (bump ?? 0);
}

/** A smaller snapshot is built in a moment, so the nodes would only wait for each other. */
const leastSharedBytes = 8 * 1024 ** 2;

/**
 * The phases before the first stop. If the work is shared, the others follow the upload to the first node. Only
 * that node builds the database, and one of the others saves the current data meanwhile.
 */
function preparingPhases(
  facts: RestorePlanInput,
  nodes: readonly RestorableNode[],
  identity: ClusterIdentity,
): Phase[] {
  const { snapshot, first, isFetched = false } = facts;
  const { sizeBytes, sha256 } = snapshot;
  const others = nodes.filter(({ name }) => name !== first);
  const isShared =
    others.length > 0 &&
    sizeBytes >= leastSharedBytes &&
    nodes.every(({ nodeState }) => agentCan(nodeState, 'sharesBuild'));
  const isFollowed = isShared && !isFetched;
  const safe = safetySnapshotNodes(nodes, isShared ? (others.at(-1)?.name ?? first) : first);
  const gmac = nodes.every(({ nodeState }) => agentCan(nodeState, 'checksGmac')) ? snapshot.gmac : undefined;
  const receive = { kind: 'receive', file: snapshotFile, sizeBytes, sha256, ...omitUndefined({ gmac }) } as const;
  const save = ({ name, places }: RestorableNode): Step[] =>
    safe.has(name) ? [{ kind: 'safeguard', file: safeguardFile, places: operationDirectories(facts.id, places) }] : [];
  const stage = [
    { node: first, does: { ...receive, ...(isFetched ? { isFetched } : {}) } },
    ...stepsOnEachNode(isFollowed ? others : [], () => [{ ...receive, from: first, whileArriving: true }]),
  ];
  const prepare = stepsOnEachNode(nodes, (node) => {
    const built = build(facts, node, { identity, ...(isShared ? { shared: { by: first, sizeBytes, sha256 } } : {}) });
    if (node.name === first) return isShared ? built.toSpliced(1, 0, ...save(node)) : [...save(node), ...built];
    return [...(isFollowed ? [] : [{ ...receive, from: first }]), ...save(node), ...built];
  });
  const saving = prepare.some(({ does }) => does.kind === 'safeguard') ? '; save the current data' : '';
  const staging = isFetched
    ? `keep the snapshot that ${first} has fetched`
    : `copy the snapshot to ${isFollowed ? 'all nodes' : 'the first node'}`;
  return [
    createPhase('stage', staging, stage),
    createPhase('prepare', `stage and verify the snapshot${saving}; build the new data`, prepare),
  ];
}

function build(
  { id, bump, snapshot: { revision, withoutChecksum } }: RestorePlanInput,
  { etcd, etcdVersion, nodeState, places: found }: RestorableNode,
  common: Pick<StepOfKind<'build'>, 'identity' | 'shared'>,
): Step[] {
  const places = operationDirectories(id, found);
  return [
    {
      kind: 'build',
      snapshot: snapshotFile,
      ...(etcd.program === undefined ? {} : { etcdFolder: posix.dirname(etcd.program) }),
      places,
      etcdVersion,
      name: etcd.name,
      token: id,
      ...common,
      revision,
      withoutChecksum,
      ...omitUndefined({ bumpRevision: bump }),
    },
    {
      kind: 'rehearse',
      places,
      workloads: workloadsWithStashPaths(id, nodeState),
      ...flagsOf(nodeState, common.identity),
    },
  ];
}

function exchange({ id }: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  return stepsOnEachNode(nodes, ({ places }) => [
    { kind: 'exchange', places: operationDirectories(id, places), hadMember: places.hasMember },
  ]);
}

/** Lifts earlier fences, once the old data that they guarded is set aside. */
function liftFences({ by }: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  return stepsOnEachNode(nodes, ({ nodeState }) =>
    nodeState.fencedBy === undefined ? [] : [{ kind: 'lift-fence', by }],
  );
}

/** Warns about units that set the initial cluster on their command line, which we don't change. */
function aftermathOfUnits(nodes: readonly RestorableNode[]) {
  const left = nodes.filter(({ nodeState }) =>
    nodeState.workloads.some((each) => isEtcd(each) && each.by === 'systemd' && each.configuration === undefined),
  );
  if (left.length === 0) return [];
  return [
    {
      what: `the etcd unit on ${left.map(({ name }) => name).join(', ')} sets its own start flags, and was not changed: if its data directory is ever empty, etcd may start a new cluster`,
      next: 'in that unit, set --initial-cluster to all members, and --initial-cluster-state=existing',
    },
  ];
}

function startEtcd({ id }: RestorePlanInput, nodes: readonly RestorableNode[], identity: ClusterIdentity): PhaseSteps {
  return stepsOnEachNode(nodes, (node) => {
    const workloads = workloadsWithStashPaths(id, node.nodeState).filter(isEtcd);
    return [
      {
        kind: 'start',
        workloads,
        ...omitUndefined({ servesAt: readinessUrlOf(node) }),
        ...flagsOf(node.nodeState, identity),
      },
    ];
  });
}

function flagsOf(nodeState: NodeState, { members }: ClusterIdentity) {
  return newClusterFlags(nodeState, formatInitialClusterFlag(members));
}

/** Checks all members, from the first node. */
function check(facts: RestorePlanInput, nodes: readonly RestorableNode[], identity: ClusterIdentity): PhaseSteps {
  const endpoints = nodes.map(({ etcd }) => ({ name: etcd.name, url: etcd.advertisedClientUrls[0] ?? etcd.clientUrl }));
  const { liveKeys } = facts.snapshot;
  const does = { kind: 'check', identity, endpoints, revisionAtLeast: targetRevision(facts), liveKeys } as const;
  const { alarms, liveBytes } = facts.snapshot;
  const steps: Step[] = [
    does,
    ...(alarms.some(({ alarm }) => alarm === 'NOSPACE')
      ? [{ kind: 'defragment', endpoints, ...omitUndefined({ liveBytes }) } as const]
      : []),
    // The snapshot's alarms name members that no longer exist, so nothing else would clear them.
    ...(alarms.length > 0 ? [{ kind: 'disarm', all: true } as const] : []),
    { kind: 'write' },
  ];
  return stepsOnEachNode(nodes.slice(0, 1), () => steps);
}

function restartKubelets(facts: RestorePlanInput, nodes: readonly RestorableNode[]): PhaseSteps {
  const all = [...nodes.map(({ nodeState }) => nodeState), ...(facts.apiServerNodes ?? [])];
  const withKubelet = all.filter(({ workloads }) => workloads.some(({ by }) => by === 'static-pod'));
  // A kubelet whose Node isn't in the snapshot registers only when it starts.
  const { restartKubelets: restarts = facts.bump === undefined || facts.publication !== undefined } = facts;
  return restarts ? withKubelet.map(({ node }) => ({ node, does: { kind: 'restart-kubelet' } })) : [];
}

/** Records the cluster's new UID when restoring another cluster's snapshot. */
function recordClusterUid({ uid: before }: RestorePlanInput['cluster'], { clusterUid: uid }: SnapshotFacts): Step[] {
  if (uid === undefined || uid === before) return [];
  return [{ kind: 'record-cluster', uid, ...omitUndefined({ before }) }];
}

/** The members of a busy cluster differ by this many entries just because they are not asked at the same moment. */
const entriesInFlight = 100;

/**
 * Chooses where to take the safety snapshot: the most up-to-date answering member, or else every node that has data.
 * @param idle the node that has the least else to do, which is preferred.
 */
export function safetySnapshotNodes(nodes: readonly RestorableNode[], idle: string): ReadonlySet<string> {
  const running = nodes
    .filter(({ nodeState }) => nodeState.status !== undefined)
    .sort((one, other) => appliedBy(other) - appliedBy(one));
  const sound = running.filter(({ nodeState }) => nodeState.damage === undefined);
  const furthest = sound[0] ?? running[0];
  if (furthest === undefined) return new Set(nodes.filter(({ places }) => places.hasMember).map(({ name }) => name));
  const preferred = sound.find((node) => node.name === idle && keepsUpWith(node, furthest));
  return new Set([(preferred ?? furthest).name]);
}

/** A member with a leader catches up before its snapshot is taken. Without one, every entry counts. */
function keepsUpWith(node: RestorableNode, furthest: RestorableNode): boolean {
  const leader = node.nodeState.status?.leader;
  if (leader === '0' || leader !== furthest.nodeState.status?.leader) return false;
  return appliedBy(furthest) - appliedBy(node) <= entriesInFlight;
}

function appliedBy({ nodeState }: RestorableNode): number {
  return nodeState.status?.raftAppliedIndex ?? 0;
}
