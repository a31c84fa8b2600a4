/** Requests that a coordinator sends to all nodes at once. */
import { ignoringReply } from '../routes/endpoint.ts';
import { coordinatorApi, operationApi } from '../routes/operations.ts';
import { Failure, catchFailure, isOneOf } from '../../base/errors/failure.ts';
import type { CoordinatorClaim, OperationGoal } from '../../cluster/operation/coordinator-messages.ts';
import type { JournalRecord, OperationOutcome } from '../../cluster/operation/journal.ts';
import type { StoredOperation } from '../../cluster/operation/messages.ts';
import type { Phase, Plan } from '../../cluster/operation/plan.ts';
import { retryWhileUnreachable, type AgentConnections } from './agents.ts';

/** Allows for a leader election, and for a just-stopped etcd's files to settle. */
const verifyTimeoutMs = 60_000;

interface PlanAndNodes {
  readonly plan: Plan;
  readonly nodes: readonly string[];
}

interface Journals {
  readonly journals: ReadonlyMap<string, readonly JournalRecord[]>;
  readonly failures: ReadonlyMap<string, Failure>;
}

export async function fetchJournals(
  nodes: readonly string[],
  fetchOperation: (node: string) => Promise<StoredOperation>,
): Promise<Journals> {
  const replies = await Promise.all(
    nodes.map(async (node) => [node, await catchFailure(fetchOperation(node))] as const),
  );
  const journals = new Map<string, readonly JournalRecord[]>();
  const failures = new Map<string, Failure>();
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) failures.set(node, reply);
    else journals.set(node, reply.journal);
  }
  return { journals, failures };
}

/**
 * Claims the operation for this coordinator, so that the nodes reject all earlier coordinators.
 * @returns the journals, and an `objection` if a newer coordinator has already taken over or a rollback has begun.
 */
export async function claimOperationOnNodes(
  agents: AgentConnections,
  { plan, nodes, claim, goal }: PlanAndNodes & { readonly claim: CoordinatorClaim; readonly goal: OperationGoal },
): Promise<Journals & { readonly objection: Failure | undefined }> {
  const request = coordinatorApi.claim.request({ params: { id: plan.id }, body: { claim, goal } });
  const result = await fetchJournals(nodes, (node) => agents.ask(node, request, new AbortController().signal));
  const objection = [...result.failures.values()].find(({ reason }) =>
    isOneOf(reason, 'taken-over', 'being-rolled-back'),
  );
  return { ...result, objection };
}

/** Has the nodes check a phase's assumptions. @throws {Failure} `cluster-changed`; a node's connection error. */
export async function verifyPhaseOnNodes(
  agents: AgentConnections,
  { id }: Plan,
  phase: Phase,
  signal: AbortSignal,
): Promise<void> {
  const request = {
    ...operationApi.verifyPhase.request({ params: { id, phase: phase.name }, body: {} }),
    timeoutMs: verifyTimeoutMs,
  };
  const nodes = [...new Set(phase.assumes?.map(({ node }) => node))];
  await Promise.all(nodes.map((node) => retryWhileUnreachable(() => agents.ask(node, request, signal), signal)));
}

/** The timeout is long because the agent lets a running step finish before it changes the operation's direction. */
const setDirectionTimeoutMs = 120_000;

/**
 * Marks the operation as rolling back on all nodes before anything is undone, so that they refuse to resume it. If one
 * node objects, the mark is removed from the others.
 * @throws {Failure}
 */
export async function turnBackOnNodes(
  agents: AgentConnections,
  options: PlanAndNodes & { readonly by: string; readonly force: boolean; readonly signal: AbortSignal },
): Promise<void> {
  const { plan, nodes, by, force, signal } = options;
  const setDirection = async (node: string, way: 'back' | 'on', requestSignal: AbortSignal) => {
    const request = operationApi.setDirection.request({ params: { id: plan.id }, body: { way, by, force } });
    try {
      await agents.ask(node, { ...ignoringReply(request), timeoutMs: setDirectionTimeoutMs }, requestSignal);
    } catch (error) {
      // Ignore `operation-closed`: a closed operation can't be resumed, so it needn't be marked.
      if (!(error instanceof Failure) || error.reason !== 'operation-closed') throw error;
    }
  };
  const outcomes = await Promise.allSettled(nodes.map((node) => setDirection(node, 'back', signal)));
  const rejection = outcomes.find((outcome) => outcome.status === 'rejected');
  if (rejection === undefined) return;
  const markedNodes = nodes.filter((_, index) => outcomes[index]?.status === 'fulfilled');
  await Promise.allSettled(markedNodes.map((node) => setDirection(node, 'on', new AbortController().signal)));
  throw rejection.reason;
}

/** @returns the failures of the nodes that still have the operation open. */
export async function closeOperationOnNodes(
  agents: AgentConnections,
  options: PlanAndNodes & {
    readonly outcome: OperationOutcome;
    readonly by: string;
    readonly claim?: CoordinatorClaim;
  },
): Promise<Map<string, Failure>> {
  const { plan, nodes, outcome, by, claim } = options;
  const request = operationApi.close.request({ params: { id: plan.id }, query: { claim }, body: { outcome, by } });
  // A fresh signal, so that locks are released even after Ctrl-C. Each request still has its own timeout.
  const { failures } = await fetchJournals(nodes, (node) => agents.ask(node, request, new AbortController().signal));
  return new Map([...failures].filter(([, { reason }]) => !isOneOf(reason, 'operation-closed', 'unknown-operation')));
}
