/** Finds every reason to refuse a recovery before anything is touched, and reports them together. Pure. */
import { buildQuorumView } from '../../../core/cluster-view/quorum.ts';
import { memberGroupOfNode } from '../../../core/cluster-view/view.ts';
import { advise, exitCode, refusalFailure, type Failure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import type { FormerMember } from '../../../core/protocol/former-members.ts';
import type { MemberWithStatus } from '../../../core/protocol/messages.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { NodeAddresses } from '../../cluster/join-nodes.ts';
import { chooseSurvivor, type SurvivorCandidate } from '../../cluster/survivors/choose-survivor.ts';
import { newerSnapshotRefusals, type KnownSnapshot, safetySnapshots } from '../../cluster/survivors/newer-snapshot.ts';
import { dataBeingWrittenRefusals } from '../../cluster/survivors/unread.ts';
import type { PresumedDeadNode } from '../../operation/assumptions.ts';
import {
  combineRefusals,
  obstaclesToRefusals,
  openOperationRefusals,
  etcdAuthRefusal,
  cannotFenceRefusals,
  unknownVersionRefusal,
} from '../../safety/refusals.ts';
import { walMountPointRefusals, hasUneditableFlags, uneditableFlagsRefusal } from '../member/check-rejoin.ts';
import { excludedMachines, nodesByRole } from '../restore/api-server-nodes.ts';
import { selectNodes, type ExcludedNode } from '../restore/left-out.ts';
import { toRestorableNode, type RestorableNode } from '../restore/ready-node.ts';
import { chooseRecoveryRevisionBump, type RevisionBump } from './raise.ts';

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
  readonly seen: Cluster;
  readonly survivor: RestorableNode & { readonly raft: SurvivorCandidate['raft'] };
  /** The best first. */
  readonly candidates: readonly SurvivorCandidate[];
  /** The other reachable nodes. They are stopped, then rejoined one by one. */
  readonly others: readonly RestorableNode[];
  /** The states of all nodes that take part. */
  readonly here: readonly NodeState[];
  /** Nodes that run only an API server. */
  readonly apiServerNodes?: readonly NodeState[];
  /** The addresses of the nodes that are left out. */
  readonly gone?: readonly NodeAddresses[];
  /** Nodes that can't be rejoined yet, with the reasons. */
  readonly held: ReadonlyMap<string, readonly Failure[]>;
  readonly leftOut: readonly ExcludedNode[];
  /** The names of members on machines without an agent. They are dropped, and can't be fenced. */
  readonly elsewhere?: readonly string[];
  readonly formerMembers?: readonly FormerMember[];
  /** Machines that are off, and must stay off. */
  readonly silent: readonly PresumedDeadNode[];
  readonly raise: RevisionBump;
}

/** @throws {Failure} exit code 5, with every reason; `unknown-node`, exit code 2. */
export function checkRecoverable(
  all: RecoveryRequest,
  cluster: Cluster,
  backups: readonly KnownSnapshot[] = [],
  now: Date = new Date(),
): RecoveryInput {
  const roles = nodesByRole({ nodes: undefined, dead: all.dead }, { ...cluster, known: cluster.nodes });
  const { known, nodeStates, unreached, apiServerNodes } = roles;
  const live = reportedPeers(cluster);
  const asked = { ...all, dead: roles.asked.dead };
  const here = nodeStates.filter((nodeState) => isThere(nodeState) && !asked.dead.includes(nodeState.node));
  if (here.length === 0)
    throw combineRefusals('the recovery cannot start', chooseSurvivor(here, asked.from, unreached).refusals);
  const part = selectNodes(
    { nodes: here.map(({ node }) => node), dead: asked.dead },
    { known, nodeStates, live, inspected: cluster.nodes },
  );
  const notMadeOut = notUnderstood(nodeStates, asked);
  const unread = here.flatMap(dataBeingWrittenRefusals);
  const { survivor, candidates, refusals: choice } = chooseSurvivor(here, asked.from, unreached);
  const ready = here.flatMap((nodeState) => toRestorableNode(nodeState) ?? []);
  const own = ready.find(({ name }) => name === survivor?.node);
  const reasons = [
    ...quorumExistsRefusals(survivor, cluster),
    ...roles.refusals,
    ...part.refusals.filter(({ node, reason }) => reason !== 'left-out-node-answers' || !notMadeOut.has(node ?? '')),
    ...notMadeOut.values(),
    ...unread,
    // Skip these refusals while some members' data couldn't be read. "No survivor", for example, would wrongly send the
    // user to a snapshot.
    ...(unread.length === 0 ? choice : []),
    ...(survivor === undefined || unread.length > 0 || asked.ignoreSnapshots === true
      ? []
      : newerSnapshotRefusals(survivor, [...safetySnapshots(cluster.nodeStates), ...backups], now, all.dead)),
    ...here.flatMap(openOperationRefusals),
    ...(part.leftOut.length === 0 ? [] : here.flatMap(cannotFenceRefusals)),
    ...(survivor === undefined ? [] : survivorRefusals(survivor, own)),
  ];
  if (reasons.length > 0) throw combineRefusals('the recovery cannot start', reasons);
  if (survivor === undefined || own === undefined)
    throw new Error('no surviving member was chosen, and no reason was given');
  const others = ready.filter(({ name }) => name !== own.name);
  return {
    seen: cluster,
    candidates,
    others,
    here,
    apiServerNodes,
    gone: excludedMachines(part.leftOut, roles),
    leftOut: leftOutOf(part.leftOut, here, ready),
    held: heldBack(others),
    survivor: { ...own, raft: survivor.raft },
    silent: part.silent,
    formerMembers: part.formerMembers,
    elsewhere: part.elsewhere.flatMap(({ name }) => name || []),
    raise: chooseRecoveryRevisionBump(survivor, here, now.getTime()),
  };
}

/** A node takes part if its agent answers, it has an etcd, and it isn't fenced. */
function isThere({ noEtcd, fencedBy }: NodeState): boolean {
  return fencedBy === undefined && noEtcd === undefined;
}

function leftOutOf(
  leftOut: readonly ExcludedNode[],
  here: readonly NodeState[],
  ready: readonly RestorableNode[],
): ExcludedNode[] {
  const lacking = here.filter(({ node }) => !ready.some(({ name }) => name === node));
  return [...leftOut, ...lacking.map(({ node }) => ({ node, declaredDead: false, hasAgent: true as const }))];
}

/** Refuses while a quorum exists, since a recovery would gain nothing and could lose data. */
export function quorumExistsRefusals(survivor: SurvivorCandidate | undefined, cluster: Cluster): Failure[] {
  const { nodeStates, view } = cluster;
  const live = reportedPeers(cluster);
  const unasked = etcdAuthRefusal(nodeStates);
  if (unasked !== undefined) return [unasked];
  if (survivor === undefined) return [];
  const group = memberGroupOfNode(survivor.node, view) ?? groupByClusterId(survivor, nodeStates);
  const dropping = nodeStates.flatMap(({ raft, data }) => (data?.writes === 'dropped' ? (raft?.memberId ?? []) : []));
  const members = group.members.map((member) => {
    const { status } =
      [...live, member].find((each) => each.id === member.id && (each.status?.leader ?? '0') !== '0') ?? {};
    if (status === undefined || dropping.length === 0) return { ...member, status };
    // Members that drop writes still vote and confirm reads, but are of no use.
    return { ...member, status: dropping.includes(member.id) ? undefined : { ...status, readMs: undefined } };
  });
  const { state, voters } = buildQuorumView({ ...group, members }, view.observations);
  if (state !== 'kept') return [];
  const healthy = voters.filter(({ standing }) => standing === 'voting').map(({ node, name }) => node ?? name);
  const away = voters.filter(({ standing }) => standing !== 'voting').map(({ name, id }) => name || id);
  return [
    refusalFailure({
      reason: 'quorum-exists',
      what: `quorum is not lost: ${healthy.sort().join(', ')} ${healthy.length === 1 ? 'is' : 'are'} healthy, ${healthy.length} of ${voters.length} members`,
      why: 'a recovery would stop all members, and build a new cluster from one of them',
      next:
        away.length === 0
          ? advise`$ kubectl etcd status`
          : advise`bring back what is missing (${away.join(', ')}); to see how: $ kubectl etcd doctor`,
    }),
  ];
}

/** For a survivor that the view couldn't assign to a group: its own member list, and the nodes with its cluster ID. */
function groupByClusterId({ raft: { clusterId }, nodeState }: SurvivorCandidate, nodeStates: readonly NodeState[]) {
  const peers = nodeStates.filter(({ raft, status }) => raft?.clusterId === clusterId && status !== undefined);
  const nodes = peers.map(({ node }) => node);
  const members = (nodeState.members ?? []).map((member) => ({
    ...member,
    status: peers.find(({ raft }) => raft?.memberId === member.id)?.status,
  }));
  return { nodes, holders: nodes, members };
}

/** Obstacles on the survivor, the one node where nothing may fail. */
function survivorRefusals({ nodeState }: SurvivorCandidate, ready: RestorableNode | undefined): Failure[] {
  const { node, noEtcdProgram, obstacles } = nodeState;
  const found = obstaclesToRefusals(node, [noEtcdProgram, ...obstacles]);
  return ready === undefined ? [...found, unknownVersionRefusal(node)] : found;
}

/**
 * Nodes that may run an etcd whose configuration we can't understand. A node with no etcd at all is simply left out.
 */
function notUnderstood(nodeStates: readonly NodeState[], { dead }: RecoveryRequest): ReadonlyMap<string, Failure> {
  return new Map(
    nodeStates.flatMap(({ node, noEtcd, fencedBy }) =>
      noEtcd === undefined || noEtcd.reason === 'etcd-not-found' || fencedBy !== undefined || dead.includes(node)
        ? []
        : [[node, failureFromRecord({ ...noEtcd, exit: exitCode.refused }, node)] as const],
    ),
  );
}

/** Adjusts for `--method restore`, which supplies a log and so works with a mounted WAL directory. */
export function adjustForRestoreMethod(recovery: RecoveryInput): RecoveryInput {
  const held = [...recovery.held].map(([node, reasons]) => [node, reasons.filter(needsMending)] as const);
  return { ...recovery, held: new Map(held.filter(([, reasons]) => reasons.length > 0)) };
}

function needsMending({ reason }: Failure): boolean {
  return reason !== 'wal-dir-mounted';
}

/** Nodes that could not be restarted stay stopped, so that they don't block the others. */
function heldBack(others: readonly RestorableNode[]): RecoveryInput['held'] {
  return new Map(
    others.flatMap(({ name, nodeState }) => {
      const found = [
        ...nodeState.obstacles.map((record) => failureFromRecord(record, name)),
        ...(hasUneditableFlags(nodeState) ? [uneditableFlagsRefusal(name)] : []),
        ...walMountPointRefusals(nodeState, '; --method restore provides one'),
      ];
      return found.length === 0 ? [] : [[name, found] as const];
    }),
  );
}
