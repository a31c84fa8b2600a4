/** Turns an agent's response into an observation of its node's etcd. Pure. */
import { omitUndefined } from '../../base/encoding/defined.ts';
import { Failure, formatFailureSummary } from '../../base/errors/failure.ts';
import type { PartialNodeState } from '../operation/messages.ts';
import type { NodeDetails } from '../../base/protocol/inspection.ts';
import type { AgentReport, EtcdProcess, FailureRecord, EtcdSetup, MembersReply } from '../../base/protocol/messages.ts';
import { isNoAnswer } from '../../base/protocol/no-answer.ts';
import type { NodeData, PeerProbe } from '../../base/protocol/node-data.ts';
import type { EtcdObservation, NodeObservation } from './observation.ts';

type FailureSummary = Pick<FailureRecord, 'reason' | 'what' | 'why' | 'timedOut'>;

/** Builds the observation from the response to GET /v1/members, or from that request's failure. */
export function observationFromMembers(node: string, reply: MembersReply | Failure): NodeObservation {
  if (reply instanceof Failure) return { node, etcd: observationFromFailure(reply) };
  const { etcdClusterId: clusterId, memberId, members } = reply;
  const ownMember = members.find(({ id }) => id === memberId);
  if (ownMember?.status === undefined) {
    return { node, etcd: { state: 'unknown', why: ownMember?.error ?? 'it lists only others' } };
  }
  const remoteField = reply.isRemote === true ? { isRemote: true } : {};
  return { node, ...remoteField, etcd: { state: 'answering', clusterId, memberId, members, status: ownMember.status } };
}

/** Builds the observation from GET /v1/agent, for a node whose etcd didn't respond. `failure` says why it didn't. */
export function observationFromReport(node: string, report: AgentReport, failure: FailureSummary): NodeObservation {
  const { etcd, noEtcd, process } = report;
  if (etcd === undefined) return { node, etcd: observationFromFailure(noEtcd ?? failure) };
  return { node, ...identityOf(etcd), etcd: unresponsiveObservation(process, failure, 'unread') };
}

/** Builds the observation from the response to GET /v1/examination, or from that request's failure. */
export function observationFromDetails(node: string, details: NodeDetails | Failure): NodeObservation {
  if (details instanceof Failure) return { node, etcd: observationFromFailure(details) };
  const { etcd, noEtcd, member, process, silent, disk, fencedBy, lockedBy } = details;
  if (fencedBy !== undefined) return { node, etcd: { state: 'left-out' } };
  if (details.bare !== undefined) return { node, etcd: { state: 'bare', ...details.bare } };
  if (member !== undefined) {
    const { etcdClusterId: clusterId, memberId, members, status } = member;
    return { node, ...(etcd && identityOf(etcd)), etcd: { state: 'answering', clusterId, memberId, members, status } };
  }
  if (etcd === undefined) return { node, etcd: observationFromFailure(noEtcd ?? unknownEtcdFailure) };
  const diskContents = disk?.hasMember === false ? 'nothing' : 'unread';
  if (isIsolatedByExpiry(details) || lockedBy !== undefined) {
    return { node, ...identityOf(etcd), etcd: { state: 'stopped', holds: diskContents } };
  }
  return {
    node,
    ...identityOf(etcd),
    etcd: unresponsiveObservation(process, silent ?? unknownEtcdFailure, diskContents),
  };
}

/** Builds the observation from the state that the planners use. */
export function observationFromState(state: PartialNodeState): NodeObservation {
  const { node, etcd, noEtcd, fencedBy, raft, status, members = [], silent = unknownEtcdFailure, places } = state;
  if (fencedBy !== undefined) return { node, etcd: { state: 'left-out' } };
  if (state.bare !== undefined) return { node, etcd: { state: 'bare', ...state.bare } };
  if (etcd === undefined) return { node, etcd: observationFromFailure(noEtcd ?? unknownEtcdFailure) };
  const etcdObservation: EtcdObservation =
    raft === undefined || status === undefined
      ? { state: isNoAnswer(silent) ? 'silent' : 'stopped', holds: places?.hasMember === false ? 'nothing' : 'unread' }
      : { state: 'answering', clusterId: raft.clusterId, memberId: raft.memberId, members, status };
  return withDiskData({ node, ...identityOf(etcd), etcd: etcdObservation }, state.data ?? nodeDataFromState(state));
}

/** Adds what is on the node's disk. */
export function withDiskData(observation: NodeObservation, data: NodeData | undefined): NodeObservation {
  const { etcd } = observation;
  if (data === undefined || etcd.state === 'left-out') return observation;
  // Ignore the log of a member that drops writes, because its log doesn't reflect what is in its database.
  if (data.writes === 'dropped' && data.own !== undefined) {
    return { ...observation, data: { ...data, own: { ...data.own, log: undefined, lastEntry: undefined } } };
  }
  if (!('holds' in etcd)) return { ...observation, data };
  const isWaiting =
    etcd.state === 'silent' && ownPeerUrlProbes({ ...observation, data }).some(({ result }) => result === 'answers');
  return {
    ...observation,
    data,
    etcd: { state: isWaiting ? 'waiting' : etcd.state, holds: data.own === undefined ? 'nothing' : 'data' },
  };
}

/** The results of a node's probes of its own member's peer URLs. */
export function ownPeerUrlProbes({ data, peerUrls = [] }: NodeObservation): PeerProbe[] {
  return data?.peers.filter(({ url }) => peerUrls.includes(url) || data.listenPeerUrls.includes(url)) ?? [];
}

/** Derives partial node data from a node's state, if its files weren't read. Undefined if none of the data is readable. */
export function nodeDataFromState({ raft, remains, members, etcd }: PartialNodeState): NodeData | undefined {
  const revision = raft?.revision ?? remains?.database?.revision;
  const lastEntry = raft === undefined ? remains?.log?.last : (raft.lastEntry ?? { term: 0, index: raft.commitIndex });
  if (revision === undefined && lastEntry === undefined) return undefined;
  const { memberId, appliedIndex, clusterId = remains?.log?.clusterId } = raft ?? {};
  const unappliedCount = raft?.source === 'live' ? 0 : Math.max(0, (lastEntry?.index ?? 0) - (appliedIndex ?? 0));
  // After --force-new-cluster, the database may still list a member that the log has removed.
  const isForced =
    etcd?.initial?.forcesNewCluster === true && (members?.length ?? 0) < (etcd.initial.cluster?.split(',').length ?? 0);
  const removedMemberIds = isForced ? (members ?? []).map(({ id }) => id).filter((id) => id !== memberId) : [];
  const memberData = {
    folder: `${etcd?.dataDir ?? ''}/member`,
    removed: removedMemberIds,
    newestRevision: (revision ?? 1) + unappliedCount,
    ...omitUndefined({ clusterId, memberId, members, revision, appliedIndex, lastEntry }),
  };
  return { own: memberData, setAside: [], listenPeerUrls: [], peers: [] };
}

const unknownEtcdFailure: FailureSummary = { reason: 'etcd-silent', what: 'nothing is known about etcd on this node' };

function identityOf({ name, peerUrls }: EtcdSetup) {
  return { name, peerUrls };
}

function observationFromFailure({ reason, what, why }: FailureSummary): EtcdObservation {
  if (reason === 'etcd-not-found') return { state: 'not-found' };
  if (reason === 'etcd-external') return { state: 'elsewhere' };
  return { state: 'unknown', why: formatFailureSummary({ what, why }) };
}

function unresponsiveObservation(
  process: EtcdProcess | undefined,
  failure: FailureSummary,
  diskContents: 'nothing' | 'unread',
): EtcdObservation {
  switch (process?.state) {
    case 'exited':
    case 'absent':
    case 'created':
      return { state: 'stopped', holds: diskContents };
    case 'running':
      return isNoAnswer(failure) ? { state: 'silent', holds: diskContents } : observationFromFailure(failure);
    case 'unknown':
    case undefined:
      return observationFromFailure(failure);
  }
}

/**
 * Whether an expired certificate has kept etcd from reaching any peer. Peers check certificates only when they connect,
 * so an etcd that started before the expiry keeps its connections.
 */
function isIsolatedByExpiry({ certificates, process }: NodeDetails): boolean {
  const startedAt = process?.state === 'running' ? process.startedAt : undefined;
  return certificates.some(
    ({ role, facts }) =>
      role === 'etcd-peer' && facts !== undefined && startedAt !== undefined && facts.notAfter < startedAt,
  );
}
