/** Checks that a phase's assumptions still hold, on the nodes and from this machine, before any of its steps begin. */
import * as v from 'valibot';
import { Failure, refusal } from '../../core/failure.ts';
import { verifyPath } from '../../core/operation/paths.ts';
import type { Phase, Plan } from '../../core/operation/plan.ts';
import { path } from '../../core/protocol/paths.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { nodeNamed, type Reach } from '../connect/agent/reach.ts';
import { isUnreachable, ignoreUnknownRequest, retryWhileUnreachable } from './session.ts';

/** Allows for a leader election, and for a just-stopped etcd's files to settle. */
const verifiedWithinMs = 60_000;
const answerWithinMs = 2_000;

/** @throws {Failure} `cluster-changed`, exit code 5; a node's connection error. */
export async function verifyPhase(reach: Reach, { id }: Plan, phase: Phase, signal: AbortSignal): Promise<void> {
  const { assumes = [] } = phase;
  if (assumes.length === 0) return;
  const target = verifyPath(id, phase.name);
  const send = { method: 'POST', json: {} } as const;
  const request = { target, schema: v.object({}), send, withinMs: verifiedWithinMs };
  const nodes = [...new Set(assumes.map(({ node }) => node))];
  const dead = assumes.flatMap(({ assumes: each }) =>
    each.that === 'silent' ? each.nodes.map(({ node }) => node) : [],
  );
  await Promise.all([
    ...nodes.map(async (node) =>
      ignoreUnknownRequest(
        retryWhileUnreachable(async () => askAgent(reach, nodeNamed(reach, node), request, signal), signal),
      ),
    ),
    ...[...new Set(dead)].map(async (node) => assertSilentFromHere(reach, node, signal)),
  ]);
}

/** A node that the other nodes can't reach may still be reachable from this machine. */
async function assertSilentFromHere(reach: Reach, node: string, signal: AbortSignal): Promise<void> {
  const known = reach.nodes.find(({ name }) => name === node);
  if (known === undefined) return;
  const request = { target: path.agent, schema: v.unknown(), withinMs: answerWithinMs };
  try {
    await askAgent(reach, known, request, AbortSignal.any([signal, AbortSignal.timeout(answerWithinMs)]));
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure) || thrown.reason === 'no-agent' || isUnreachable(thrown)) return;
  }
  throw refusal({
    reason: 'cluster-changed',
    what: 'the cluster has changed since this was planned',
    node,
    why: `${node} is considered dead, but its agent answers this machine`,
    next: 'run the command again: it makes a new plan',
  });
}
