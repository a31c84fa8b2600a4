import type * as v from 'valibot';
import { inLines } from '../../core/base/errors/advice.ts';
import type { AgentConnections } from '../../core/api/coordination/agents.ts';
import { closeOperationOnNodes, turnBackOnNodes } from '../../core/api/coordination/requests.ts';
import { operationApi } from '../../core/api/routes/operations.ts';
import { advise, catchFailure, Failure } from '../../core/base/errors/failure.ts';
import type { OperationOutcome } from '../../core/cluster/operation/journal.ts';
import type { operationsReply, StoredOperation } from '../../core/cluster/operation/messages.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { askAgent, askEachNode } from '../connect/agent/ask-agents.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../connect/agent/connection.ts';
import { assertCanStopCoordinator } from './coordination/candidates.ts';

/** The connections that this plugin uses when it is the coordinator. */
export function agentConnectionsOf(connection: ClusterConnection): AgentConnections {
  return {
    ask: async (node, request, signal) => await askAgent(connection, getNodeByName(connection, node), request, signal),
    async *stream(node, request, connectSignal) {
      using session = await openSession(connection, getNodeByName(connection, node), connectSignal);
      yield* (await session.stream(request, new AbortController().signal)).bytes;
    },
  };
}

/**
 * Opens the operation on all nodes, in name order. If a node refuses, closes the operation again on the other nodes.
 * @throws {Failure} the node's refusal.
 */
export async function openOperationOnAgents(
  connection: ClusterConnection,
  plan: Plan,
  {
    nodes,
    by: requestedBy,
    signal,
  }: { readonly nodes: readonly string[]; readonly by: string; readonly signal: AbortSignal },
): Promise<void> {
  const possiblyOpenNodes = new Set<string>();
  const confirmedNodes: string[] = [];
  const request = operationApi.open.request({ body: plan });
  signal.throwIfAborted();
  try {
    for (const node of nodes.toSorted()) {
      // Assume that the operation is open on the node until the node says otherwise, because its response may get lost.
      possiblyOpenNodes.add(node);
      // Don't let Ctrl-C abort this request. The withdrawal that follows could otherwise reach the node first, and the
      // operation would stay open there.
      const reply = await catchFailure(
        askAgent(connection, getNodeByName(connection, node), request, new AbortController().signal),
      );
      if (reply instanceof Failure) throw reply;
      if (reply.taken) confirmedNodes.push(node);
      else possiblyOpenNodes.delete(node);
      signal.throwIfAborted();
    }
  } catch (error) {
    const closeFailures = await closeOperationOnAgents(
      connection,
      plan,
      [...possiblyOpenNodes],
      'withdrawn',
      requestedBy,
    ).catch(() => possiblyOpenNodes);
    const stillOpenNodes = confirmedNodes.filter((node) => closeFailures.has(node));
    if (stillOpenNodes.length === 0 || !(error instanceof Failure)) throw error;
    const { reason, what, node, why, exit, advice } = error;
    const closeAdvice = advise`${plan.id} could not be closed on ${stillOpenNodes.join(', ')}, and blocks other operations; once the agent there answers, close it: $ kubectl etcd operation rollback ${plan.id}`;
    throw new Failure({
      reason,
      what,
      node,
      why,
      exit,
      next: inLines([closeAdvice, advice].filter(Boolean)),
      cause: error,
    });
  }
}

/** Sends the updated plan to nodes that have an older version of it. */
export async function updatePlanOnNodes(
  connection: ClusterConnection,
  plan: Plan,
  nodes: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const request = operationApi.replacePlan.request({ params: { id: plan.id }, body: plan });
  for (const node of nodes.toSorted()) await askAgent(connection, getNodeByName(connection, node), request, signal);
}

/** Each node's recorded operations, or why it didn't answer. */
export async function fetchAllOperations(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Map<string, readonly StoredOperation[] | Failure>> {
  return await askEachNode(connection, signal, async (node) => {
    const operations: StoredOperation[] = [];
    // Fetch in pages, because reading thousands of operations takes an agent seconds.
    for (let cursor: string | undefined = ''; cursor !== undefined;) {
      const request = operationApi.list.request({ query: { after: cursor } });
      const page: v.InferOutput<typeof operationsReply> = await askAgent(connection, node, request, signal);
      for (const operation of page.operations) operations.push(operation);
      cursor = page.next;
    }
    return operations;
  });
}

/** Like `fetchAllOperations`, for one operation. The list is empty for a node that doesn't know it. */
export async function fetchOperation(
  connection: ClusterConnection,
  id: string,
  signal: AbortSignal,
): Promise<Map<string, readonly StoredOperation[] | Failure>> {
  return await askEachNode(connection, signal, async (node) => {
    try {
      return [await askAgent(connection, node, operationApi.get.request({ params: { id } }), signal)];
    } catch (error) {
      if (error instanceof Failure && error.reason === 'unknown-operation') return [];
      throw error;
    }
  });
}

/** Marks the operation as rolling back on the nodes, which ends the work of any coordinator. @throws {Failure} */
export async function startRollback(
  connection: ClusterConnection,
  plan: Plan,
  options: Omit<Parameters<typeof turnBackOnNodes>[1], 'plan'>,
): Promise<void> {
  await assertCanStopCoordinator(connection, plan, options.signal);
  await turnBackOnNodes(agentConnectionsOf(connection), { ...options, plan });
}

export async function closeOperationOnAgents(
  connection: ClusterConnection,
  plan: Plan,
  nodes: readonly string[],
  outcome: OperationOutcome,
  requestedBy: string,
): Promise<Map<string, Failure>> {
  return await closeOperationOnNodes(agentConnectionsOf(connection), { plan, nodes, outcome, by: requestedBy });
}

export interface FileUpload {
  readonly connection: ClusterConnection;
  readonly plan: Plan;
  readonly node: string;
  readonly file: string;
  readonly signal: AbortSignal;
}

/** Sends the file that a `receive` step waits for. */
export async function sendFile(options: FileUpload & { readonly bytes: AsyncIterable<Buffer> }): Promise<void> {
  const { connection, plan, node, file, bytes, signal } = options;
  using session = await openSession(connection, getNodeByName(connection, node), signal);
  const reply = await session.stream(operationApi.uploadFile.request({ params: { id: plan.id, file }, bytes }), signal);
  // Drain the response. Its body is empty, and ends once the agent has stored the whole file.
  const chunks = reply.bytes[Symbol.asyncIterator]();
  while ((await chunks.next()).done !== true);
}
