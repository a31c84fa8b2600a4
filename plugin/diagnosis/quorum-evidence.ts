/** Describes the members for the findings about quorum. Pure. */
import { type Advice, splitLines } from '../../core/advice.ts';
import {
  mayShareRaftHistory,
  wouldOverwrite,
  describeRevision,
  haveParted,
  hasRemovedMember,
} from '../../core/cluster-view/compare-data.ts';
import { findUnreplicatedWrites, listMemberDataCopies } from '../../core/cluster-view/hazards.ts';
import { hasMajority, type NodeDataCopy } from '../../core/cluster-view/member-groups.ts';
import { Failure, formatFailureSummary } from '../../core/failure.ts';
import { memberDisplayName, reachableNodes, type Cluster, reachableNode } from '../cluster/cluster.ts';
import { isPodWaitingForAgentBinary } from '../connect/agent/link-failure.ts';
import { type DataFault, grounds, type Grounds, type MemberLoss } from '../repairs/grounds.ts';
import { repairStep } from '../repairs/repair.ts';
import { diagnoseDownMember } from './why-down.ts';
import { type StoppedMember, canRestartWithData, groundsForNewData } from './why-stopped.ts';

export interface UnresponsiveVoter {
  readonly node: string;
  /** Undefined if the agent doesn't respond either. */
  readonly stopped: StoppedMember | undefined;
  /** False if anything on the machine responds, such as a pod that waits for the agent's program. */
  readonly mayBeOff: boolean;
  /** The node's state, for display. */
  readonly text: string;
  readonly repairs: readonly Advice[];
}

/** The voters that don't respond, or all control-plane nodes if there is no member list. */
export function findUnresponsiveVoters(cluster: Cluster): UnresponsiveVoter[] {
  const names =
    cluster.main === undefined
      ? cluster.nodes
          .filter(({ details }) => cluster.voters === 0 || details?.noEtcd?.reason !== 'etcd-external')
          .map(({ name }) => name)
      : cluster.members.filter(({ learner, status }) => !learner && status === undefined).map(memberDisplayName);
  return names.map((node) => {
    const found = cluster.nodes.find(({ name }) => name === node);
    const details = found?.details ?? found?.unread.details;
    if (cluster.members.some(({ id, started }) => id === node && !started))
      return {
        node,
        stopped: { cause: 'data-missing', text: '' },
        mayBeOff: false,
        text: 'it was added, but has never started',
        repairs: [],
      };
    if (found === undefined || details === undefined)
      return { node, stopped: undefined, mayBeOff: true, text: 'it is not on any node of the cluster', repairs: [] };
    if (details instanceof Failure) {
      const { what, why, advice } = details;
      const text = formatFailureSummary({ what, why });
      return {
        node,
        stopped: undefined,
        mayBeOff: !isPodWaitingForAgentBinary(details),
        text,
        repairs: advice === undefined ? [] : splitLines(advice),
      };
    }
    // A member that responds but belongs to another cluster has left this one.
    const apart = `its etcd is in a cluster of its own, ${details.member?.etcdClusterId ?? ''}`;
    const stopped = diagnoseDownMember({ ...found, details }, cluster) ?? {
      repairs: [repairStep({ kind: 'rejoin', node, because: grounds('data-differs', apart) })],
      cause: 'not-a-member' as const,
      text: apart,
    };
    const own = found.data?.own;
    const text = own === undefined ? stopped.text : `${stopped.text} (its data is at ${describeRevision(own)})`;
    return { node, stopped, mayBeOff: false, text, repairs: stopped.repairs };
  });
}

export function describeMembers({ answering }: Cluster): string[] {
  return answering.map(({ name, details }) => {
    const { raftAppliedIndex = 0, revision = 0, leader = '0' } = details.member?.status ?? {};
    return `${name}: answers, applied up to ${raftAppliedIndex}, revision ${revision}${leader === '0' ? ', knows no leader' : ''}`;
  });
}

/** A ready API server suggests that the data is intact and needs no restore. */
export function apiServerEvidenceLines(cluster: Cluster): string[] {
  const ready = reachableNodes(cluster).filter(({ details }) => details.apiServer?.state === 'ready');
  return ready.length === 0
    ? []
    : [`the API server on ${ready.map(({ name }) => name).join(', ')} still reports that it is ready`];
}

/**
 * Whether the quorum returns once the members that have their data run again. Not so if they lack writes that another
 * node has, or if they would become a second cluster beside one that serves.
 */
export function canRegainQuorum(cluster: Cluster): boolean {
  const returning = returningVoters(cluster);
  return returning.length >= cluster.needed && whyReturnLosesWrites(returning, cluster) === undefined;
}

function returningVoters(cluster: Cluster): string[] {
  const { members } = cluster;
  return [
    ...members.filter(({ learner, status }) => !learner && status !== undefined).map(memberDisplayName),
    ...findUnresponsiveVoters(cluster).flatMap(({ node, stopped }) =>
      stopped !== undefined && canRestartWithData(stopped.cause) ? node : [],
    ),
  ];
}

function whyReturnLosesWrites(returning: readonly string[], cluster: Cluster): string | undefined {
  const { view, main } = cluster;
  const outlined = main?.copies.filter(({ log }) => log !== undefined) ?? [];
  const kept = outlined.filter(({ node }) => returning.includes(node));
  const ahead =
    (kept.length === returning.length ? findCopyAheadOf(kept, cluster) : undefined) ??
    outlined.find((copy) => kept.some((other) => wouldOverwrite(other, copy)));
  if (ahead !== undefined) return `${ahead.node} has writes that would be lost if you simply started the other members`;
  const rival = view.others.find(hasMajority);
  return rival && `a separate cluster runs on ${rival.nodes.join(', ')}`;
}

/** The evidence that a voter can't return as it is. Undefined if its machine is up, and its data isn't at fault. */
export function groundsToGiveUp(
  { node, stopped, mayBeOff, text }: UnresponsiveVoter,
  { dead = [] }: Cluster,
): Grounds<MemberLoss> | undefined {
  const seen = `${node}: ${text}`;
  if (stopped !== undefined) return groundsForNewData({ ...stopped, text: seen });
  return mayBeOff || dead.includes(node) ? grounds('machine-silent', seen) : undefined;
}

/** The evidence that starting members can't bring the quorum back, so that only a new cluster helps. */
export function groundsForNewCluster(cluster: Cluster): Grounds<MemberLoss> | undefined {
  if (canRegainQuorum(cluster)) return undefined;
  const lost = findUnresponsiveVoters(cluster).flatMap((voter) => groundsToGiveUp(voter, cluster) ?? []);
  if (lost[0] !== undefined) return grounds(lost[0].kind, ...lost.flatMap(({ seen }) => seen));
  const why = whyReturnLosesWrites(returningVoters(cluster), cluster);
  return why === undefined ? undefined : grounds('data-differs', why);
}

/**
 * The evidence that a running member can't follow the others because of its data, as after disks were reset. From
 * outside, a slow disk or a bad network looks the same.
 */
export function findDivergence(node: string, cluster: Cluster): Grounds<DataFault> | undefined {
  const { data, details } = reachableNode(cluster, node) ?? {};
  if (details?.setBack !== undefined && details.setBack.missing !== 'nothing')
    return grounds('data-missing', `${node} has lost log entries up to ${details.setBack.had.index}`);
  const own = data?.own;
  if (own === undefined) return undefined;
  if (own.hasGhostMembers === true && cluster.quorum !== 'kept' && cluster.voters > 1)
    return grounds('data-differs', `the database on ${node} lists members that its log has dropped`);
  const other = listMemberDataCopies(cluster.view)
    .filter((copy) => cluster.main?.holders.includes(copy.node))
    .find((copy) => haveParted(own, copy) || hasRemovedMember(copy, own) || !mayShareRaftHistory(own, copy));
  return other && grounds('data-differs', `the logs of ${node} and ${other.node} have diverged`);
}

/** Finds a copy with writes that `kept` lacks, even if the copy has lost its log or its member list. */
export function findCopyAheadOf(kept: readonly NodeDataCopy[], { main, view }: Cluster): NodeDataCopy | undefined {
  const unplaced = view.stopped
    .flatMap(({ members, copies }) => (members.length === 0 ? copies : []))
    .filter((copy) => kept.some((each) => mayShareRaftHistory(copy, each)));
  return [...(main?.copies ?? []), ...unplaced]
    .filter(({ log, writtenAt }) => (log ?? writtenAt) !== undefined)
    .find((copy) => findUnreplicatedWrites(copy, kept)?.isAhead);
}
