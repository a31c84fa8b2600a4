import {
  accessFilesToRenew,
  describeExpiry,
  expiryWarningMs,
  isDueForRenewal,
  isShortLived,
  renewalArguments,
  watchedAccessFiles,
} from '../../core/cluster/access/expiry.ts';
import type { AccessState } from '../../core/cluster/access/messages.ts';
import { isSameAuthority } from '../../core/cluster/access/read-certificate.ts';
import {
  type AgentRegistry,
  mergeRegistries,
  emptyRegistry,
  activeNodeRecords,
} from '../../core/cluster/access/register.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, Failure, formatFailureSummary } from '../../core/base/errors/failure.ts';
import { recordedAdvice } from '../../core/base/protocol/failure-record.ts';
import { isPodWaitingForAgentBinary } from '../connect/agent/link-failure.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { renewalAdvice, type LocalAccess } from '../connect/agent/local-access.ts';

export interface DirectAccessSummary {
  /** The access file used to reach the agents; null if they were reached another way. */
  readonly file: { readonly path: string; readonly holder: string; readonly expiresAt: string } | null;
  /** Null if there is no CA, or no agent answered. */
  readonly authorityExpiresAt: string | null;
  /** Control-plane nodes that cannot be reached without the API server; null if no agent answered. */
  readonly notEnrolled: readonly string[] | null;
  /**
   * Whether the agent that answered can reach each enrolled node's agent over the network; null if no agent answered.
   */
  readonly agents: readonly AgentAccessStatus[] | null;
}

export interface AgentAccessStatus {
  readonly node: string;
  /** Whether other agents can reach this one without the API server. */
  readonly reached: boolean;
  readonly certificateExpiresAt: string | null;
}

export interface Problem {
  readonly node: string | null;
  readonly what: string;
  /** What to do, preferably a command that can be pasted. */
  readonly next: Message | null;
}

export interface AccessInspection {
  /** State of the agent that answered. Absent if none answered. */
  readonly state: AccessState | undefined;
  /** States of the other nodes, as fetched by that agent. */
  readonly peers?: ReadonlyMap<string, AccessState | Failure> | undefined;
  /** The access file in use, if any. */
  readonly file: ClusterConnection['access'];
  readonly local?: LocalAccess | undefined;
  /** Whether the cluster should be reachable without its API server. False in local mode, which has no API server. */
  readonly expectsEnrolment?: boolean | undefined;
}

/** Summarizes how the cluster can be reached while its API server is down. */
export function summarizeDirectAccess(
  { state, peers, file }: AccessInspection,
  controlPlaneNodes: readonly string[],
): DirectAccessSummary {
  const enrolledNodes = new Set(state === undefined ? [] : activeNodeRecords(state.register).map(({ name }) => name));
  const accessStateOf = (node: string) => (node === state?.node ? state : peers?.get(node));
  return {
    file: file ?? null,
    authorityExpiresAt: state?.authority?.expiresAt ?? null,
    notEnrolled: state === undefined ? null : controlPlaneNodes.filter((name) => !enrolledNodes.has(name)),
    agents:
      state === undefined
        ? null
        : controlPlaneNodes
            .filter((name) => enrolledNodes.has(name))
            .map((node) => ({ node, accessState: accessStateOf(node) }))
            .map(({ node, accessState }) => ({
              node,
              reached: accessState !== undefined && !(accessState instanceof Failure),
              certificateExpiresAt:
                accessState instanceof Failure ? null : (accessState?.certificate?.expiresAt ?? null),
            })),
  };
}

/**
 * Finds problems with access to the agents.
 * @param silentNodes nodes that are already reported because their agents don't respond.
 */
export function findDirectAccessProblems(
  summary: DirectAccessSummary,
  { state, peers, expectsEnrolment, local }: AccessInspection,
  { nowMs, silentNodes = [] }: { readonly nowMs: number; readonly silentNodes?: readonly string[] },
): Problem[] {
  const { file, authorityExpiresAt } = summary;
  // Merge the registries of all agents. An agent that was down may have missed a renewal.
  const registry = [state, ...(peers?.values() ?? [])]
    .flatMap((peer) => (peer === undefined || peer instanceof Failure ? [] : peer.register))
    .reduce(mergeRegistries, emptyRegistry);
  const problems = accessFileProblems(
    { state: state && { ...state, register: registry }, local, isInUse: file !== null },
    nowMs,
  );
  if (state === undefined) return problems;
  problems.push(...lostRevocationProblems(registry, local));
  const enrolledNodes = new Set((summary.agents ?? []).map(({ node }) => node));
  if (authorityExpiresAt !== null && expiresSoon(authorityExpiresAt, nowMs)) {
    problems.push({
      node: null,
      what: `the agents' CA ${describeExpiry(authorityExpiresAt, nowMs)}, and every access file with it`,
      next: advise`upgrade the agents, so that they extend their CA: $ kubectl etcd install; if they are up to date, compare the clocks: $ date -u`,
    });
  }
  problems.push(...accessStateProblems(state, nowMs));
  for (const [node, peer] of peers ?? []) {
    // Skip an unenrolled agent only if it didn't answer. If it did, its state may explain why it isn't enrolled.
    if (silentNodes.includes(node) || (peer instanceof Failure && !enrolledNodes.has(node))) continue;
    if (peer instanceof Failure) problems.push(unreachableAgentProblem(node, state, peer));
    else problems.push(...accessStateProblems(peer, nowMs));
  }
  if (state.authority === undefined && expectsEnrolment === true) {
    problems.push({
      node: null,
      what: 'no node is enrolled: no scheduled backups are taken, and the agents cannot be reached while the API server is down',
      next: advise`$ kubectl etcd install`,
    });
  }
  if (state.authority !== undefined) problems.push(...notEnrolledProblems(summary, state));
  return problems;
}

function notEnrolledProblems(
  { agents, notEnrolled }: DirectAccessSummary,
  { register: registry }: AccessState,
): Problem[] {
  // Detect a rolling replacement, such as an upgrade by Cluster API, in which enrolled nodes leave while others join.
  const isReplacing = activeNodeRecords(registry).length > (agents ?? []).length;
  return (notEnrolled ?? []).map((node) => ({
    node,
    what: `not enrolled: reachable only through the API server, and takes no backups${isReplacing ? '. Nodes are being replaced: backups stop when the last enrolled one is gone' : ''}`,
    next: isReplacing ? advise`$ kubectl etcd install --auto-enroll` : advise`$ kubectl etcd install`,
  }));
}

/**
 * Reports a problem if every agent pod is still waiting for the agent's program.
 * @param replies the reply or failure from each control-plane node.
 */
export function findNoAgentRunningProblems(replies: readonly unknown[]): Problem[] {
  if (replies.length === 0 || !replies.every(isPodWaitingForAgentBinary)) return [];
  const description =
    'no node has an agent, so no backups are taken. If all control-plane machines were replaced, their stores and schedules must be set up again';
  return [{ node: null, what: description, next: advise`$ kubectl etcd install --auto-enroll` }];
}

/** Checks this machine's access file, and all files whose expiry the agents track. */
function accessFileProblems(
  { state, local, isInUse }: Pick<AccessInspection, 'state' | 'local'> & { readonly isInUse: boolean },
  nowMs: number,
): Problem[] {
  const problems: Problem[] = [];
  const localProblem = local && localFileProblem(local, state, nowMs);
  if (local !== undefined && localProblem !== undefined) {
    problems.push({
      node: null,
      what: `the access file ${local.path} ${localProblem}`,
      next: isInUse ? renewalAdvice(local) : advise`$ kubectl etcd ${renewalArguments(local)}`,
    });
  }
  for (const file of accessFilesToRenew(state?.register ?? emptyRegistry, nowMs)) {
    if (localProblem !== undefined && file.name === local?.name && (file.role ?? 'admin') === local.role) continue;
    problems.push({
      node: null,
      what: `the access file of ${file.name} ${describeExpiry(file.expiresAt, nowMs)}`,
      next: advise`renew it through the API server or on a control-plane node: $ kubectl etcd ${renewalArguments(file)}; if nobody needs it, or any backup that it signed: $ kubectl etcd access revoke ${file.serial}`,
    });
  }
  return problems;
}

/**
 * Reports revocations that the local access file lists, but the agents don't. Nodes that were reverted or rebuilt may
 * have lost them.
 */
function lostRevocationProblems(
  { certificates, revocations }: AgentRegistry,
  localAccess: LocalAccess | undefined,
): Problem[] {
  const lostSerials = new Set(localAccess?.revocations?.map(({ serial }) => serial));
  for (const { serial } of revocations) lostSerials.delete(serial);
  return certificates
    .filter(({ serial }) => lostSerials.has(serial))
    .map(({ name, serial }) => ({
      node: null,
      what: `the agents don't know that the access file of ${name} was revoked`,
      next: advise`$ kubectl etcd access revoke ${serial}`,
    }));
}

/** Why this machine's access file may not work in an outage. */
function localFileProblem(localAccess: LocalAccess, state: AccessState | undefined, nowMs: number): string | undefined {
  const { register: registry = emptyRegistry, authority } = state ?? {};
  if (registry.revocations.some(({ serial }) => serial === localAccess.serial)) return 'was revoked';
  if (authority !== undefined && !isSameAuthority(authority.certificate, localAccess.authority)) {
    return 'is from another installation';
  }
  const hasLongerLivedFile = watchedAccessFiles(registry, nowMs).some(
    ({ role, expiresAt }) => role === undefined && expiresAt > localAccess.expiresAt,
  );
  // A short-lived file is meant to expire, so report it only if it is an admin file and no other admin file outlives
  // it.
  const isDue = isShortLived(localAccess)
    ? localAccess.role === 'admin' && !hasLongerLivedFile
    : isDueForRenewal(localAccess, nowMs);
  return isDue ? describeExpiry(localAccess.expiresAt, nowMs) : undefined;
}

function accessStateProblems({ node, certificate, problem }: AccessState, nowMs: number): Problem[] {
  const problems: Problem[] = [];
  if (certificate !== undefined && expiresSoon(certificate.expiresAt, nowMs)) {
    problems.push({
      node,
      what: `the agent's certificate ${describeExpiry(certificate.expiresAt, nowMs)} and was not renewed`,
      next: advise`check the clock on that node: $ date -u`,
    });
  }
  if (problem !== undefined) {
    problems.push({ node, what: formatFailureSummary(problem), next: recordedAdvice(problem) ?? null });
  }
  return problems;
}

function unreachableAgentProblem(node: string, from: AccessState, { what, why }: Failure): Problem {
  const { addresses = [], port } = from.register.nodes.find(({ name }) => name === node) ?? {};
  const checks = advise`on the node, check that the agent runs: $ systemctl status kubectl-etcd-agent; check that ${from.node} can connect to port ${String(port)} of ${addresses[0] ?? node}`;
  return { node, what: `the agent on ${from.node} cannot reach this node's agent: ${why ?? what}`, next: checks };
}

function expiresSoon(time: string, nowMs: number): boolean {
  return Date.parse(time) - nowMs < expiryWarningMs;
}
