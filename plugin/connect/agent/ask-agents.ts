import type * as v from 'valibot';
import { needsSameProtocol, type TimedRequest } from '../../../core/api/routes/endpoint.ts';
import { advise, Failure, isOneOf } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { nodesWithAgent, openShortRequestSession, type ClusterNodeInfo, type ClusterConnection } from './connection.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';

/** Long enough for an agent that forwards the request, which may wait 2.5 s for its peers up to twice. */
const defaultTimeoutMs = 8_000;

/**
 * Sends a request to the agent on `node`.
 * @throws {Failure} if the agent reports a failure or is unreachable.
 */
export async function askAgent<Schema extends v.GenericSchema>(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  request: TimedRequest<Schema>,
  signal: AbortSignal,
): Promise<v.InferOutput<Schema>> {
  using session = await openShortRequestSession(connection, node, signal);
  return await session.ask(request, { timeoutMs: request.timeoutMs ?? defaultTimeoutMs, signal });
}

/**
 * Asks all agents in parallel, and returns each one's answer or failure.
 * @throws {Failure} `role-forbids`, `agent-too-old` and `plugin-too-old`. They are thrown rather than returned because
 * callers would mistake them for an outage.
 */
export async function askEachAgent<Schema extends v.GenericSchema>(
  connection: ClusterConnection,
  request: TimedRequest<Schema>,
  signal: AbortSignal,
): Promise<Map<string, v.InferOutput<Schema> | Failure>> {
  if (needsSameProtocol(request)) await assertAgentsMatch(connection, signal);
  return await askEachNode(connection, signal, (node) => askAgent(connection, node, request, signal));
}

/** Like `askEachAgent`, but runs a callback for each node, which can send several requests. */
export async function askEachNode<Answer>(
  { nodes }: ClusterConnection,
  signal: AbortSignal,
  ask: (node: ClusterNodeInfo) => Promise<Answer>,
): Promise<Map<string, Answer | Failure>> {
  const results = await Promise.all(
    nodes.map(async (node): Promise<[string, Answer | Failure]> => {
      try {
        return [node.name, await ask(node)];
      } catch (error) {
        signal.throwIfAborted();
        if (!(error instanceof Failure) || isForbidden(error) || isOtherProtocol(error)) throw error;
        return [node.name, error];
      }
    }),
  );
  return new Map(results);
}

/** Whether an agent refused the request because of the access file's role. Every other agent would refuse it too. */
export function isForbidden(error: unknown): error is Failure & { readonly reason: 'role-forbids' } {
  return error instanceof Failure && error.reason === 'role-forbids';
}

function isOtherProtocol(error: unknown): boolean {
  return error instanceof Failure && isOneOf(error.reason, 'agent-too-old', 'plugin-too-old');
}

/** As long as an agent waits for its peers when it passes a setting on. */
const matchTimeoutMs = 2_500;

/**
 * Checks the protocol of every agent that answers. Each session checks its own agent anyway, but a change that involves
 * several agents would then stop halfway, and a setting would spread from one agent to those that misunderstand it.
 * @throws {Failure} `agent-too-old`; `plugin-too-old`.
 */
export async function assertAgentsMatch(connection: ClusterConnection, signal: AbortSignal): Promise<void> {
  using deadline = new Deadline(matchTimeoutMs, signal);
  const outcomes = await Promise.allSettled(
    nodesWithAgent(connection).map(async (node) => {
      using session = await openShortRequestSession(connection, node, deadline.signal);
      await session.assertSameProtocol(deadline.signal);
    }),
  );
  signal.throwIfAborted();
  for (const outcome of outcomes) {
    if (outcome.status === 'rejected' && isOtherProtocol(outcome.reason)) throw outcome.reason;
  }
}

/** Failures specific to one agent, such as being unreachable or not enrolled. Another agent may succeed. */
const agentSpecificReasons = new Set<Reason>([
  'no-agent',
  'no-pod',
  'agent-unreachable',
  'agent-untrusted',
  'agent-silent',
  'agent-gone',
  'agent-not-answering',
  'exec-refused',
  'link-lost',
  'not-enrolled',
  'access-state-unreadable',
]);

/**
 * Tries the agents in turn until one responds.
 * @throws {Failure} the last agent's failure, or `no-agents`.
 */
export async function askAnyAgent<Schema extends v.GenericSchema>(
  connection: ClusterConnection,
  request: TimedRequest<Schema>,
  signal: AbortSignal,
): Promise<v.InferOutput<Schema>> {
  if (needsSameProtocol(request)) await assertAgentsMatch(connection, signal);
  let lastFailure: Failure | undefined;
  for (const node of nodesWithAgent(connection)) {
    try {
      return await askAgent(connection, node, request, signal);
    } catch (error) {
      signal.throwIfAborted();
      if (!(error instanceof Failure) || !agentSpecificReasons.has(error.reason)) throw error;
      // `not-enrolled` is more informative than a later connection failure, so keep it.
      if (lastFailure?.reason !== 'not-enrolled') lastFailure = error;
    }
  }
  throw (
    lastFailure ??
    new Failure({
      reason: 'no-agents',
      what: 'there is no agent on any control-plane node',
      next: advise`$ kubectl etcd install`,
    })
  );
}
