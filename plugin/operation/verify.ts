import * as v from 'valibot';
import { isUnreachable } from '../../core/coordination/agents.ts';
import { Failure, refusalFailure } from '../../core/failure.ts';
import type { Phase } from '../../core/operation/plan.ts';
import { agentApiPath } from '../../core/protocol/paths.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

const answerWithinMs = 2_000;

/** Checks from this machine the nodes that a phase assumes to be dead. @throws {Failure} `cluster-changed`. */
export async function assertDeadNodesUnreachable(
  connection: ClusterConnection,
  assumed: NonNullable<Phase['assumes']>,
  signal: AbortSignal,
): Promise<void> {
  const dead = assumed.flatMap(({ assumes }) =>
    assumes.that === 'silent' ? assumes.nodes.map(({ node }) => node) : [],
  );
  await Promise.all([...new Set(dead)].map((node) => assertSilentFromHere(connection, node, signal)));
}

/** A node that the other nodes can't reach may still be reachable from this machine. */
async function assertSilentFromHere(connection: ClusterConnection, node: string, signal: AbortSignal): Promise<void> {
  const known = connection.nodes.find(({ name }) => name === node);
  if (known === undefined) return;
  const request = { target: agentApiPath.agent, schema: v.unknown(), withinMs: answerWithinMs };
  try {
    await askAgent(connection, known, request, AbortSignal.any([signal, AbortSignal.timeout(answerWithinMs)]));
  } catch (thrown) {
    signal.throwIfAborted();
    // An error of the API server is no answer from the node.
    if (connection.hasOnlyApiServer === true) return;
    if (!(thrown instanceof Failure) || thrown.reason === 'no-agent' || isUnreachable(thrown)) return;
  }
  throw refusalFailure({
    reason: 'cluster-changed',
    what: 'the cluster has changed since this was planned',
    node,
    why: `${node} is considered dead, but its agent still answers`,
    next: 'run the command again: it makes a new plan',
  });
}
