import { setTimeout as sleep } from 'node:timers/promises';
import { activeFences, upsertNodeRecord } from '../../../core/cluster/access/register.ts';
import { nodeByAddress } from '../../../core/cluster/view/node-of-member.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import {
  advise,
  asFailure,
  refusalFailure,
  formatFailureSummary,
  Failure,
  catchFailure,
} from '../../../core/base/errors/failure.ts';
import { failureFromRecord, failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { generateAgeIdentity } from '../../../core/backups/seal/new-identity.ts';
import { emptyHistory, type BackupHistory } from '../../../core/data/snapshot/lineage.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { isReadConfirmedByQuorum, type MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../../setups/local-etcd.ts';
import type { AgentIdentity } from '../agent-identity.ts';
import type { PeerAccess } from '../shared-register.ts';
import type { Founder } from './founder.ts';
import { EnrollmentMailbox, type EnrollmentReply, type EnrollmentRequest, enrollmentTimeoutMs } from './mailbox.ts';

/**
 * The polling interval is short, because Cluster API deletes the old machine a minute or two after the new one has
 * joined.
 */
const pollIntervalMs = scaledDelayMs(5_000);

/** Records which backups belong to this cluster. Without it, a new node would mistake them for a clone's backups. */
export interface SharedHistory {
  readonly current: BackupHistory;
  readonly merge: (other: BackupHistory) => Promise<void>;
}

export interface EnrollmentDependencies extends PeerAccess {
  readonly history: Promise<SharedHistory>;
  /** The name given at install. */
  readonly cluster: string;
  /** Reads the UID of kube-system from this node's API server. Undefined if that fails. */
  readonly clusterUid?: () => Promise<string | undefined>;
  /** Set if the agents create their own CA, because nobody runs `install`. */
  readonly founder?: Founder | undefined;
  readonly etcd: LocalEtcdAccessor;
  readonly log: (line: string) => void;
  /** Called after each round, with the reason if it failed. */
  readonly onAttempt: (problem: Failure | undefined) => void;
}

/**
 * Requests enrollment until this node is enrolled, and then enrolls other nodes. Runs until `signal`, and never fails.
 */
export async function runEnrollmentLoop(dependencies: EnrollmentDependencies, signal: AbortSignal): Promise<void> {
  const { access, founder, log } = dependencies;
  const { identity, recipient } = await generateAgeIdentity();
  const request = { node: access.node, recipient };
  let lastLogged: string | undefined;
  for (;;) {
    // Wait first: during an install, the plugin is about to enroll this agent.
    await sleep(pollIntervalMs, undefined, { signal, ref: false }).catch(() => undefined);
    if (signal.aborted) return;
    let problem: Failure | undefined;
    try {
      const cluster = dependencies.cluster || ((await founder?.clusterName(signal)) ?? '');
      using mailbox = new EnrollmentMailbox(await localOrRemoteMemberEndpoint(dependencies.etcd), cluster);
      if (access.isEnrolled) await answerRequests(mailbox, dependencies);
      else await requestEnrollment(mailbox, { request, identity }, dependencies);
      await founder?.runRound(mailbox, signal);
      if (access.isEnrolled) await removeDepartedNodes(mailbox.client, dependencies, signal);
    } catch (error) {
      problem = asFailure(error, { reason: 'etcd-silent', what: 'etcd does not answer' });
    }
    dependencies.onAttempt(problem);
    const problemText = problem && formatFailureSummary(problem);
    if (problemText !== undefined && problemText !== lastLogged) log(`automatic enrollment: ${problemText}`);
    lastLogged = problemText;
  }
}

export async function requestEnrollment(
  mailbox: EnrollmentMailbox,
  { request, identity }: { readonly request: EnrollmentRequest; readonly identity: string },
  { access, history, clusterUid, log }: EnrollmentDependencies,
): Promise<void> {
  const reply = await mailbox.readReply(request, identity);
  if (reply === undefined) {
    await mailbox.postRequest(request);
    return;
  }
  if ('refused' in reply) throw failureFromRecord(reply.refused, access.node);
  // Whoever holds the CA that we adopt gets root on this node. So, as with requests, trust the reply only if etcd
  // requires client certificates.
  const anonymousAccessFailure = await mailbox.whyUnguarded();
  if (anonymousAccessFailure !== undefined) throw anonymousAccessFailure;
  const [ownUid, grantedUid] = [await clusterUid?.(), reply.granted.register.cluster?.uid];
  if (ownUid !== undefined && ownUid !== (grantedUid ?? ownUid)) {
    // Delete the reply, so that this cluster's agents can answer the next request.
    await mailbox.withdraw(request);
    throw otherClusterFailure(ownUid, grantedUid);
  }
  // Merge the history before enrolling, because enrolling starts the schedules, which need it. Merge again afterwards,
  // because only an enrolled agent saves the history.
  const sharedHistory = await history;
  await sharedHistory.merge(reply.history ?? emptyHistory);
  await access.adopt(reply.granted);
  await sharedHistory.merge(emptyHistory);
  log('automatic enrollment: this node is enrolled');
  await mailbox.withdraw(request);
}

function otherClusterFailure(ownUid: string, grantedUid: string | undefined): Failure {
  return refusalFailure({
    reason: 'not-enrolled',
    what: 'the agents of another cluster with the same name have answered, so this agent is not enrolled automatically',
    why: `their kube-system UID is ${grantedUid}, but this node's is ${ownUid}`,
    next: advise`if two clusters share this etcd, give this one a name of its own: $ kubectl etcd install --name NAME`,
  });
}

export async function answerRequests(mailbox: EnrollmentMailbox, dependencies: EnrollmentDependencies): Promise<void> {
  const { access, log } = dependencies;
  for (const request of await mailbox.unansweredRequests()) {
    // This agent's own request is left over if the plugin enrolled it first.
    if (request.node === access.node) continue;
    const reply = await decideOnRequest(request, mailbox, dependencies);
    await mailbox.reply(request, reply);
    const outcome = 'granted' in reply ? 'granted' : `refused: ${reply.refused.what}`;
    log(`automatic enrollment: the request of ${request.node} was ${outcome}`);
  }
}

async function decideOnRequest(
  { node }: EnrollmentRequest,
  mailbox: EnrollmentMailbox,
  { access, history }: EnrollmentDependencies,
): Promise<EnrollmentReply> {
  const refusal = (await mailbox.whyUnguarded()) ?? refusalIfFenced(node, access);
  if (refusal !== undefined) return { refused: failureToRecord(refusal, node) };
  // Send the stores, schedules and history too, so that backups continue even if the agents' port is closed.
  return { granted: { ...access.authority(), register: access.register }, history: (await history).current };
}

/**
 * Refuses to enroll a fenced node, because its agent would stop etcd at once. The node may be a new machine that reuses
 * an old name, but only a person can confirm that.
 */
function refusalIfFenced(node: string, { register }: AgentIdentity): Failure | undefined {
  const fence = activeFences(register).find((candidate) => candidate.node === node);
  if (fence === undefined) return undefined;
  return refusalFailure({
    reason: 'not-enrolled',
    what: 'this node is fenced, so its agent is not enrolled automatically',
    why: `operation ${fence.operation} left out a node named ${node}, whose etcd must stay stopped`,
    next: advise`enroll the agent yourself: $ kubectl etcd install`,
  });
}

/**
 * Marks replaced machines as removed, as `install` would. Otherwise every backup would wait for those machines to take
 * their turn. A node has departed if it has no etcd member and no Node object, and its agent doesn't answer. A node
 * that comes back announces itself again.
 */
async function removeDepartedNodes(
  client: MemberClient,
  { access, peers, log }: PeerAccess & { readonly log: (line: string) => void },
  signal: AbortSignal,
): Promise<void> {
  const { members } = await client.members(enrollmentTimeoutMs);
  const otherNodes = peers.others();
  const nodesToKeep = new Set([
    ...members.flatMap((member) => [member.name, nodeByAddress(member, otherNodes)]),
    // The agents must keep trying to tell a fenced node about its fence.
    ...activeFences(access.register).map(({ node }) => node),
  ]);
  const nodesWithoutMember = otherNodes.filter(({ name }) => !nodesToKeep.has(name));
  if (nodesWithoutMember.length === 0 || !isReadConfirmedByQuorum(await client.confirmRead(enrollmentTimeoutMs))) {
    return;
  }
  const hasNodeObject = async (name: string) =>
    (await client.keyValue(Buffer.from(`/registry/minions/${name}`), enrollmentTimeoutMs)) !== undefined;
  // If even our own Node object isn't found, the API server uses another key prefix, so we can't tell which nodes have
  // left.
  if (!(await hasNodeObject(access.node))) return;
  for (const { name, addresses, port } of nodesWithoutMember) {
    if (await hasNodeObject(name)) continue;
    const state = await catchFailure(peers.ask(name, accessApi.state.request(), signal));
    if (!(state instanceof Failure)) continue;
    await access.merge(upsertNodeRecord(access.register, { name, addresses, port, removed: true }));
    log(`automatic enrollment: ${name} has left the cluster`);
  }
}
