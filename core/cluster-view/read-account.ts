/** Turns an agent's response into an account of its node's etcd. Pure. */
import { Failure, whatAndWhy } from '../failure.ts';
import type { NodeDetails } from '../protocol/inspection.ts';
import type { AgentReport, EtcdProcess, FailureRecord, FoundEtcd, MembersReply } from '../protocol/messages.ts';
import type { EtcdAccount, NodeAccount } from './account.ts';

type Reason = Pick<FailureRecord, 'reason' | 'what' | 'why'>;

/** Builds the account from the response to GET /v1/members, or from that request's failure. */
export function fromMembers(node: string, reply: MembersReply | Failure): NodeAccount {
  if (reply instanceof Failure) return { node, etcd: unread(reply) };
  const { etcdClusterId: clusterId, memberId, members } = reply;
  const own = members.find(({ id }) => id === memberId);
  if (own?.status === undefined) return { node, etcd: { state: 'unknown', why: own?.error ?? 'it lists only others' } };
  const remote = reply.isRemote === true ? { isRemote: true } : {};
  return { node, ...remote, etcd: { state: 'answering', clusterId, memberId, members, status: own.status } };
}

/** Builds the account from GET /v1/agent, for a node whose etcd didn't respond. `silence` says why it didn't. */
export function fromReport(node: string, report: AgentReport, silence: Reason): NodeAccount {
  const { etcd, noEtcd, process } = report;
  if (etcd === undefined) return { node, etcd: unread(noEtcd ?? silence) };
  return { node, ...setUp(etcd), etcd: notAnswering(process, silence, 'unread') };
}

/** Builds the account from the response to GET /v1/examination, or from that request's failure. */
export function fromDetails(node: string, details: NodeDetails | Failure): NodeAccount {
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

const nothingSaid: Reason = { reason: 'etcd-silent', what: 'its etcd is unknown' };

function setUp({ name, peerUrls }: FoundEtcd) {
  return { name, peerUrls };
}

function unread({ reason, what, why }: Reason): EtcdAccount {
  if (reason === 'etcd-not-found') return { state: 'not-found' };
  if (reason === 'etcd-external') return { state: 'elsewhere' };
  return { state: 'unknown', why: whatAndWhy({ what, why }) };
}

function notAnswering(process: EtcdProcess | undefined, silence: Reason, holds: 'nothing' | 'unread'): EtcdAccount {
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
 * Only a timeout counts as no answer. An etcd that rejects the agent, or was queried at the wrong address, may be
 * healthy.
 */
function isNoAnswer({ reason, why = '' }: Reason): boolean {
  return reason === 'etcd-silent' && why.startsWith('no answer within');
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
