import { setTimeout as sleep } from 'node:timers/promises';
import type * as v from 'valibot';
import { Failure } from '../failure.ts';
import type { Reason } from '../reasons.ts';

/** A coordinator's connections to the agents. Both methods throw a Failure: the agent's own, or why it wasn't reached. */
export interface AgentConnections {
  /** Sends a request and decodes the JSON reply. */
  readonly ask: <Schema extends v.GenericSchema>(
    node: string,
    request: {
      readonly target: string;
      readonly schema: Schema;
      readonly send?: { readonly method: 'POST'; readonly json: unknown };
      readonly withinMs?: number;
    },
    signal: AbortSignal,
  ) => Promise<v.InferOutput<Schema>>;
  /** Sends an empty POST and streams the reply. `connecting` may end the wait for a connection, but not the reply. */
  readonly post: (node: string, target: string, connecting: AbortSignal) => AsyncIterable<Buffer>;
}

/**
 * How long to wait for an unreachable agent. A restarted agent answers within seconds. A reboot takes longer, so the
 * user must then run `resume`.
 */
export const unreachableTimeoutMs = 40_000;
export const retryDelayMs = 500;

/** Ignores the error of an older agent that doesn't support the request. */
export async function ignoreUnsupportedRequest(asking: Promise<unknown>): Promise<void> {
  try {
    await asking;
  } catch (thrown) {
    if (!(thrown instanceof Failure) || thrown.reason !== 'unknown-request') throw thrown;
  }
}

/**
 * Retries while an agent is unreachable, since it may just be restarting.
 * @throws {Failure} the connection error, after 40 s.
 */
export async function retryWhileUnreachable<Value>(ask: () => Promise<Value>, signal: AbortSignal): Promise<Value> {
  for (const endMs = performance.now() + unreachableTimeoutMs; ;)
    try {
      return await ask();
    } catch (thrown) {
      if (!isUnreachable(thrown) || signal.aborted || performance.now() > endMs) throw thrown;
      await sleep(retryDelayMs);
    }
}

const unreachable = new Set<Reason>([
  'link-lost',
  'agent-unreachable',
  'agent-silent',
  'agent-gone',
  'agent-not-answering',
]);

/** Whether the error means that a node or its agent could not be reached, so the outcome is unknown. */
export function isUnreachable(thrown: unknown): thrown is Failure {
  return thrown instanceof Failure && unreachable.has(thrown.reason);
}
