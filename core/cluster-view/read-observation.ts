/** Turns an agent's response into an observation of its node's etcd. Pure. */
import { omitUndefined } from '../defined.ts';
import { Failure, formatFailureSummary } from '../failure.ts';
import type { PartialNodeState } from '../operation/messages.ts';
import type { NodeDetails } from '../protocol/inspection.ts';
import type { AgentReport, EtcdProcess, FailureRecord, EtcdSetup, MembersReply } from '../protocol/messages.ts';
import { isNoAnswer } from '../protocol/no-answer.ts';
import type { NodeData, PeerProbe } from '../protocol/node-data.ts';
import type { EtcdObservation, NodeObservation } from './observation.ts';

type Reason = Pick<FailureRecord, 'reason' | 'what' | 'why' | 'timedOut'>;

/** Builds the observation from the response to GET /v1/members, or from that request's failure. */
export function observationFromMembers(node: string, reply: MembersReply | Failure): NodeObservation {
  if (reply instanceof Failure) return { node, etcd: unread(reply) };
  const { etcdClusterId: clusterId, memberId, members } = reply;
  const own = members.find(({ id }) => id === memberId);
  if (own?.status === undefined) return { node, etcd: { state: 'unknown', why: own?.error ?? 'it lists only others' } };
  const remote = reply.isRemote === true ? { isRemote: true } : {};
  return { node, ...remote, etcd: { state: 'answering', clusterId, memberId, members, status: own.status } };
}

/** Builds the observation from GET /v1/agent, for a node whose etcd didn't respond. `silence` says why it didn't. */
export function observationFromReport(node: string, report: AgentReport, silence: Reason): NodeObservation {
  const { etcd, noEtcd, process } = report;
  if (etcd === undefined) return { node, etcd: unread(noEtcd ?? silence) };
  return { node, ...setUp(etcd), etcd: notAnswering(process, silence, 'unread') };
}

/** Builds the observation from the response to GET /v1/examination, or from that request's failure. */
export function observationFromDetails(node: string, details: NodeDetails | Failure): NodeObservation {
  if (details instanceof Failure) return { node, etcd: unread(details) };
  const { etcd, noEtcd, member, process, silent, disk, fencedBy, lockedBy } = details;
  if (fencedBy !== undefined) return { node, etcd: { state: 'left-out' } };
  if (etcd === undefined) return { node, etcd: unread(noEtcd ?? nothingSaid) };
  if (member !== undefined) {
    const { etcdClusterId: clusterId, memberId, members, status } = member;
    return { node, ...setUp(etcd), etcd: { state: 'answering', clusterId, memberId, members, status } };
  }
  const holds = disk?.hasMember === false ? 'nothing' : 'unread';
  if (isShutOut(details) || lockedBy !== undefined) return { node, ...setUp(etcd), etcd: { state: 'stopped', holds } };
  return { node, ...setUp(etcd), etcd: notAnswering(process, silent ?? nothingSaid, holds) };
}

/** Builds the observation from the state that the planners use. */
export function observationFromState(state: PartialNodeState): NodeObservation {
  const { node, etcd, noEtcd, fencedBy, raft, status, members = [], silent = nothingSaid, places } = state;
  if (fencedBy !== undefined) return { node, etcd: { state: 'left-out' } };
  if (etcd === undefined) return { node, etcd: unread(noEtcd ?? nothingSaid) };
  const own: EtcdObservation =
    raft === undefined || status === undefined
      ? { state: isNoAnswer(silent) ? 'silent' : 'stopped', holds: places?.hasMember === false ? 'nothing' : 'unread' }
      : { state: 'answering', clusterId: raft.clusterId, memberId: raft.memberId, members, status };
  return withDiskData({ node, ...setUp(etcd), etcd: own }, state.data ?? nodeDataFromState(state));
}

/** Adds what is on the node's disk. */
export function withDiskData(observation: NodeObservation, data: NodeData | undefined): NodeObservation {
  const { etcd } = observation;
  if (data === undefined || etcd.state === 'left-out') return observation;
  // The log of a member that drops writes says nothing about its data.
  if (data.writes === 'dropped' && data.own !== undefined)
    return { ...observation, data: { ...data, own: { ...data.own, log: undefined, lastEntry: undefined } } };
  if (!('holds' in etcd)) return { ...observation, data };
  const isWaiting =
    etcd.state === 'silent' && ownPeerUrlProbes({ ...observation, data }).some(({ result }) => result === 'answers');
  return {
    ...observation,
    data,
    etcd: { state: isWaiting ? 'waiting' : etcd.state, holds: data.own === undefined ? 'nothing' : 'data' },
  };
}

/** What a node found at its own member's peer URLs. */
export function ownPeerUrlProbes({ data, peerUrls = [] }: NodeObservation): PeerProbe[] {
  return data?.peers.filter(({ url }) => peerUrls.includes(url) || data.listenPeerUrls.includes(url)) ?? [];
}

/** The little that an older agent's state says about its data. Undefined if none of it is readable. */
export function nodeDataFromState({ raft, remains, members, etcd }: PartialNodeState): NodeData | undefined {
  const revision = raft?.revision ?? remains?.database?.revision;
  const lastEntry = raft === undefined ? remains?.log?.last : (raft.lastEntry ?? { term: 0, index: raft.commitIndex });
  if (revision === undefined && lastEntry === undefined) return undefined;
  const { memberId, appliedIndex, clusterId = remains?.log?.clusterId } = raft ?? {};
  const unapplied = raft?.source === 'live' ? 0 : Math.max(0, (lastEntry?.index ?? 0) - (appliedIndex ?? 0));
  // After --force-new-cluster, the database may still list a member that the log has removed.
  const isForced =
    etcd?.initial?.forcesNewCluster === true && (members?.length ?? 0) < (etcd.initial.cluster?.split(',').length ?? 0);
  const removed = isForced ? (members ?? []).map(({ id }) => id).filter((id) => id !== memberId) : [];
  const own = {
    folder: `${etcd?.dataDir ?? ''}/member`,
    removed,
    newestRevision: (revision ?? 1) + unapplied,
    ...omitUndefined({ clusterId, memberId, members, revision, appliedIndex, lastEntry }),
  };
  return { own, setAside: [], listenPeerUrls: [], peers: [] };
}

const nothingSaid: Reason = { reason: 'etcd-silent', what: 'nothing is known about etcd on this node' };

function setUp({ name, peerUrls }: EtcdSetup) {
  return { name, peerUrls };
}

function unread({ reason, what, why }: Reason): EtcdObservation {
  if (reason === 'etcd-not-found') return { state: 'not-found' };
  if (reason === 'etcd-external') return { state: 'elsewhere' };
  return { state: 'unknown', why: formatFailureSummary({ what, why }) };
}

function notAnswering(process: EtcdProcess | undefined, silence: Reason, holds: 'nothing' | 'unread'): EtcdObservation {
  switch (process?.state) {
    case 'exited':
    case 'absent':
    case 'created':
      return { state: 'stopped', holds };
    case 'running':
      return isNoAnswer(silence) ? { state: 'silent', holds } : unread(silence);
    case 'unknown':
    case undefined:
      return unread(silence);
  }
}

/**
 * Whether an expired certificate has kept etcd from reaching any peer. Peers check certificates only when they connect,
 * so an etcd that started before the expiry keeps its connections.
 */
function isShutOut({ certificates, process }: NodeDetails): boolean {
  const startedAt = process?.state === 'running' ? process.startedAt : undefined;
  return certificates.some(
    ({ role, facts }) =>
      role === 'etcd-peer' && facts !== undefined && startedAt !== undefined && facts.notAfter < startedAt,
  );
}
