/** Finds every reason to refuse a recovery before anything is touched, and reports them together. Pure. */
import { buildQuorumView } from '../../../core/cluster/view/quorum.ts';
import { memberGroupOfNode } from '../../../core/cluster/view/view.ts';
import { canUseData, minorOf } from '../../../core/base/versions/etcd-versions.ts';
import { advise, exitCode, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { NodeAddresses } from '../../cluster/member-nodes.ts';
import { chooseSurvivor, haveOtherHistories, type SurvivorCandidate } from '../../cluster/survivors/choose-survivor.ts';
import { newerSnapshotRefusals, type KnownSnapshot, safetySnapshots } from '../../cluster/survivors/newer-snapshot.ts';
import { dataBeingWrittenRefusals } from '../../cluster/survivors/unreadable-data.ts';
import type { PresumedDeadNode } from '../../operation/assumptions.ts';
import {
  combineRefusals,
  obstaclesToRefusals,
  openOperationRefusals,
  etcdAuthRefusal,
  cannotFenceRefusals,
  unknownVersionRefusal,
} from '../../safety/refusals.ts';
import { tooOldRefusal } from '../../safety/version-guards.ts';
import { walMountPointRefusals, hasUneditableFlags, uneditableFlagsRefusal } from '../member/check-rejoin.ts';
import { excludedMachines, nodesByRole } from '../restore/api-server-nodes.ts';
import type { ExcludedNode } from '../restore/left-out.ts';
import { selectNodes } from '../restore/node-selection.ts';
import { toRestorableNode, type RestorableNode } from '../restore/restorable-node.ts';
import { chooseRecoveryRevisionBump, type RevisionBump } from './revision-bump.ts';

/** What the members report about their peers. This reveals an etcd whose agent is down. */
export function reportedPeers({ memberLists }: Cluster): MemberWithStatus[] {
  return [...memberLists.values()].flatMap(({ members, memberId }) => members.filter(({ id }) => id !== memberId));
}

export interface RecoveryRequest {
  readonly from: string | undefined;
  readonly dead: readonly string[];
  /** Recover from a member even if a snapshot is newer. */
  readonly ignoreSnapshots?: boolean;
}

/** The input to `planRecover`. */
export interface RecoveryInput {
  readonly inspection: Cluster;
  readonly survivor: RestorableNode & { readonly raft: SurvivorCandidate['raft'] };
  /** Sorted with the best candidate first. */
  readonly candidates: readonly SurvivorCandidate[];
  /** The other reachable nodes. They are stopped, then rejoined one by one. */
  readonly others: readonly RestorableNode[];
  /** The states of all nodes that take part. */
  readonly participants: readonly NodeState[];
  /** Nodes that run only an API server. */
  readonly apiServerNodes?: readonly NodeState[];
  /** The addresses of the nodes that are left out. */
  readonly leftOutMachines?: readonly NodeAddresses[];
  /** Nodes that can't be rejoined yet, with the reasons. */
  readonly blockedNodes: ReadonlyMap<string, readonly Failure[]>;
  readonly leftOut: readonly ExcludedNode[];
  /** The names of members on machines without an agent. They are dropped, and can't be fenced. */
  readonly agentlessMembers?: readonly string[];
  readonly formerMembers?: readonly FormerMember[];
  /** Machines that are presumed to be powered off, and must stay off. */
  readonly presumedDead: readonly PresumedDeadNode[];
  readonly revisionBump: RevisionBump;
}

/** @throws {Failure} exit code 5, with every reason; `unknown-node`, exit code 2. */
export function checkRecoverable(
  request: RecoveryRequest,
  cluster: Cluster,
  backups: readonly KnownSnapshot[] = [],
  now: Date = new Date(),
): RecoveryInput {
  // Select the nodes that take part.
  const roles = nodesByRole({ nodes: undefined, dead: request.dead }, { ...cluster, knownNodes: cluster.nodes });
  const { knownNodes, nodeStates, unreachableNodes, apiServerNodes } = roles;
  const liveMembers = reportedPeers(cluster);
  const memberRequest = { ...request, dead: roles.selectionFlags.dead };
  const participants = nodeStates.filter(
    (nodeState) => canParticipate(nodeState) && !memberRequest.dead.includes(nodeState.node),
  );
  if (participants.length === 0) {
    throw combineRefusals(
      'the recovery cannot start',
      chooseSurvivor(participants, memberRequest.from, unreachableNodes).refusals,
    );
  }
  const selection = selectNodes(
    { nodes: participants.map(({ node }) => node), dead: memberRequest.dead },
    { knownNodes, nodeStates, liveMembers, inspectedNodes: cluster.nodes },
  );
  const configRefusals = unreadableConfigRefusals(nodeStates, memberRequest);
  const unreadDataRefusals = participants.flatMap(dataBeingWrittenRefusals);

  // Choose the member whose data is kept.
  const choice = chooseSurvivor(participants, memberRequest.from, unreachableNodes);
  const { survivor, candidates } = choice;
  const restorableNodes = participants.flatMap((nodeState) => toRestorableNode(nodeState) ?? []);
  const survivorNode = restorableNodes.find(({ name }) => name === survivor?.node);

  // Report all obstacles together.
  const refusals = [
    ...quorumExistsRefusals(survivor, cluster),
    ...roles.refusals,
    ...selection.refusals.filter(
      ({ node, reason }) => reason !== 'left-out-node-answers' || !configRefusals.has(node ?? ''),
    ),
    ...configRefusals.values(),
    ...unreadDataRefusals,
    // Skip these refusals while some members' data couldn't be read. "No survivor", for example, would wrongly send the
    // user to a snapshot.
    ...(unreadDataRefusals.length === 0 ? choice.refusals : []),
    ...(survivor === undefined || unreadDataRefusals.length > 0 || memberRequest.ignoreSnapshots === true
      ? []
      : newerSnapshotRefusals(survivor, [...safetySnapshots(cluster.nodeStates), ...backups], now, request.dead)),
    ...participants.flatMap(openOperationRefusals),
    ...(selection.leftOut.length === 0 ? [] : participants.flatMap(cannotFenceRefusals)),
    ...(survivor === undefined ? [] : survivorRefusals(survivor, survivorNode)),
  ];
  if (refusals.length > 0) throw combineRefusals('the recovery cannot start', refusals);
  if (survivor === undefined || survivorNode === undefined) {
    throw new Error('no surviving member was chosen, and no reason was given');
  }

  const otherNodes = restorableNodes.filter(({ name }) => name !== survivorNode.name);
  return {
    inspection: cluster,
    candidates,
    others: otherNodes,
    participants,
    apiServerNodes,
    leftOutMachines: excludedMachines(selection.leftOut, roles),
    leftOut: listExcludedNodes(selection.leftOut, participants, restorableNodes),
    blockedNodes: findBlockedNodes(otherNodes, survivorNode),
    survivor: { ...survivorNode, raft: survivor.raft },
    presumedDead: selection.presumedDead,
    formerMembers: selection.formerMembers,
    agentlessMembers: selection.agentlessMembers.flatMap(({ name }) => name || []),
    revisionBump: chooseRecoveryRevisionBump(survivor, participants, now.getTime()),
  };
}

/** A node takes part if its agent answers, it has an etcd, and it isn't fenced. */
function canParticipate({ noEtcd, fencedBy }: NodeState): boolean {
  return fencedBy === undefined && noEtcd === undefined;
}

function listExcludedNodes(
  leftOut: readonly ExcludedNode[],
  participants: readonly NodeState[],
  restorableNodes: readonly RestorableNode[],
): ExcludedNode[] {
  const unrestorableNodes = participants.filter(({ node }) => !restorableNodes.some(({ name }) => name === node));
  return [...leftOut, ...unrestorableNodes.map(({ node }) => ({ node, declaredDead: false, hasAgent: true as const }))];
}

/** Refuses while a quorum exists, since a recovery would gain nothing and could lose data. */
export function quorumExistsRefusals(survivor: SurvivorCandidate | undefined, cluster: Cluster): Failure[] {
  const { nodeStates, view } = cluster;
  const authRefusal = etcdAuthRefusal(nodeStates);
  if (authRefusal !== undefined) return [authRefusal];
  if (survivor === undefined) return [];
  const group = memberGroupOfNode(survivor.node, view) ?? groupByClusterId(survivor, nodeStates);
  // A member that answers for a cluster that started empty has no vote in the survivor's, even under the same ID.
  const foreignIds = nodeStates
    .filter((state) => !group.holders.includes(state.node) && haveOtherHistories(state, survivor.nodeState))
    .flatMap(({ raft }) => raft?.memberId ?? []);
  const liveMembers = reportedPeers(cluster).filter(({ id }) => !foreignIds.includes(id));
  const idsDroppingWrites = nodeStates.flatMap(({ raft, data }) =>
    data?.writes === 'dropped' ? (raft?.memberId ?? []) : [],
  );
  const members = group.members.map((member) => {
    const { status } =
      [...liveMembers, member].find(
        (candidate) => candidate.id === member.id && (candidate.status?.leader ?? '0') !== '0',
      ) ?? {};
    if (status === undefined || idsDroppingWrites.length === 0) return { ...member, status };
    // Don't count members that drop writes toward the quorum, even though they still vote and confirm reads.
    return { ...member, status: idsDroppingWrites.includes(member.id) ? undefined : { ...status, readMs: undefined } };
  });
  const { state, voters } = buildQuorumView({ ...group, members }, view.observations);
  if (state !== 'kept') return [];
  const healthyVoters = voters.filter(({ standing }) => standing === 'voting').map(({ node, name }) => node ?? name);
  const missingVoters = voters.filter(({ standing }) => standing !== 'voting').map(({ name, id }) => name || id);
  return [
    refusalFailure({
      reason: 'quorum-exists',
      what: `quorum is not lost: ${healthyVoters.sort().join(', ')} ${healthyVoters.length === 1 ? 'is' : 'are'} healthy, ${healthyVoters.length} of ${voters.length} members`,
      why: 'a recovery would stop all members, and build a new cluster from one of them',
      next:
        missingVoters.length === 0
          ? advise`$ kubectl etcd status`
          : advise`bring back what is missing (${missingVoters.join(', ')}); to see how: $ kubectl etcd doctor`,
    }),
  ];
}

/**
 * Builds a group for a survivor that the cluster view couldn't assign to one, from the survivor's member list and the
 * nodes that have the same cluster ID.
 */
function groupByClusterId({ raft: { clusterId }, nodeState }: SurvivorCandidate, nodeStates: readonly NodeState[]) {
  const peers = nodeStates.filter(({ raft, status }) => raft?.clusterId === clusterId && status !== undefined);
  const nodes = peers.map(({ node }) => node);
  const members = (nodeState.members ?? []).map((member) => ({
    ...member,
    status: peers.find(({ raft }) => raft?.memberId === member.id)?.status,
  }));
  return { nodes, holders: nodes, members };
}

/**
 * Reasons to refuse a recovery from the surviving node. The recovery depends on this node, so any obstacle on it is
 * fatal.
 */
function survivorRefusals({ nodeState }: SurvivorCandidate, survivorNode: RestorableNode | undefined): Failure[] {
  const { node, noEtcdProgram, obstacles } = nodeState;
  const refusals = obstaclesToRefusals(node, [noEtcdProgram, ...obstacles]);
  return survivorNode === undefined ? [...refusals, unknownVersionRefusal(node)] : refusals;
}

/**
 * Refusals for nodes that may run an etcd whose configuration we can't understand. A node with no etcd at all is simply
 * left out.
 */
function unreadableConfigRefusals(
  nodeStates: readonly NodeState[],
  { dead }: RecoveryRequest,
): ReadonlyMap<string, Failure> {
  return new Map(
    nodeStates.flatMap(({ node, noEtcd, fencedBy }) =>
      noEtcd === undefined || noEtcd.reason === 'etcd-not-found' || fencedBy !== undefined || dead.includes(node)
        ? []
        : [[node, failureFromRecord({ ...noEtcd, exit: exitCode.refused }, node)] as const],
    ),
  );
}

/**
 * Whether `--method restore` saves a copy of the survivor's data, which etcd must first start alone. That is necessary
 * if the log has entries above the commit index. A running member wouldn't serve those entries, and they may include
 * the last acknowledged write.
 */
export function savesFromDataCopy({ nodeState, raft }: RecoveryInput['survivor']): boolean {
  return nodeState.status === undefined || (raft.entriesAboveCommit ?? 0) > 0;
}

/**
 * Unblocks the nodes that `--method restore` works on. It supplies a write-ahead log, and a snapshot of a running
 * member keeps the data's version.
 * @throws {Failure} `etcd-too-old`, exit code 5, because a restore can't leave out a node whose agent answers.
 */
export function adjustForRestoreMethod(recovery: RecoveryInput): RecoveryInput {
  const { survivor, others } = recovery;
  const dataVersion = savesFromDataCopy(survivor) ? survivor.etcdVersion : survivor.nodeState.dataVersion;
  const versionRefusals = others
    .filter(({ etcdVersion }) => !canUseData(etcdVersion, dataVersion))
    .flatMap(({ nodeState }) => tooOldToRejoinRefusals(nodeState, survivor));
  if (versionRefusals.length > 0) throw combineRefusals('the recovery cannot start', versionRefusals);
  const blockedNodes = [...recovery.blockedNodes].map(
    ([node, refusals]) => [node, refusals.filter(blocksRestoreMethod)] as const,
  );
  return { ...recovery, blockedNodes: new Map(blockedNodes.filter(([, refusals]) => refusals.length > 0)) };
}

function blocksRestoreMethod({ reason }: Failure): boolean {
  return reason !== 'wal-dir-mounted' && reason !== 'etcd-too-old';
}

/**
 * Finds the nodes that can't rejoin, with the reasons. They stay stopped, so that they don't block the recovery of the
 * others.
 */
function findBlockedNodes(
  otherNodes: readonly RestorableNode[],
  survivor: RestorableNode,
): RecoveryInput['blockedNodes'] {
  return new Map(
    otherNodes.flatMap(({ name, nodeState }) => {
      const refusals = [
        ...nodeState.obstacles.map((record) => failureFromRecord(record, name)),
        ...(hasUneditableFlags(nodeState) ? [uneditableFlagsRefusal(name)] : []),
        ...walMountPointRefusals(nodeState, '; --method restore provides one'),
        ...tooOldToRejoinRefusals(nodeState, survivor),
      ];
      return refusals.length === 0 ? [] : [[name, refusals] as const];
    }),
  );
}

/** The survivor runs alone at first, and so raises the data to its own version. */
function tooOldToRejoinRefusals(nodeState: NodeState, survivor: RestorableNode): Failure[] {
  const dataVersion = minorOf(survivor.etcdVersion);
  if (canUseData(nodeState.etcdVersion, dataVersion)) return [];
  const what = `cannot use the data, which has version ${dataVersion} once ${survivor.name} has run alone`;
  return [tooOldRefusal(nodeState, { what, dataVersion, peers: [survivor.nodeState] })];
}
