import { setTimeout as sleep } from 'node:timers/promises';
import { relayConnectRequest, relayPath, type RelayConnectRequest } from '../../../core/access/paths.ts';
import { parseJsonLines } from '../../../core/protocol/json-lines.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../../connect/agent/connection.ts';

const againAfterMs = 1_000;

/**
 * Carries the agents' connections to each other, until it is disposed of; see core/access/paths.ts. It reports no
 * errors: an agent that needs a connection says so in the step that fails.
 */
export class AgentConnectionRelay implements Disposable {
  readonly #connection: ClusterConnection;
  readonly #ended = new AbortController();
  readonly #sessions = new Map<string, Promise<AgentSession | undefined>>();

  constructor(connection: ClusterConnection) {
    this.#connection = connection;
  }

  /** Resolves once each of these agents has accepted the offer or failed. */
  async offerTo(nodes: readonly string[]): Promise<void> {
    await Promise.all(nodes.map((node) => new Promise<void>((resolve) => void this.#keepOffering(node, resolve))));
  }

  [Symbol.dispose](): void {
    this.#ended.abort(new Error('the relay has ended'));
    for (const opening of this.#sessions.values()) void opening.then((session) => session?.[Symbol.dispose]());
  }

  async #keepOffering(node: string, onTried: () => void): Promise<void> {
    while (!this.#ended.signal.aborted) {
      await this.#offer(node, onTried).catch(onTried);
      await sleep(againAfterMs, undefined, { ref: false });
    }
  }

  async #offer(node: string, onAccepted: () => void): Promise<void> {
    const session = await this.#sessionWith(node);
    const { bytes } = await session.stream(relayPath.offer, new AbortController().signal, { method: 'POST', json: {} });
    onAccepted();
    for await (const call of parseJsonLines(bytes, relayConnectRequest, { what: "the agent's call", node }))
      void this.#connect(session, call).catch(() => undefined);
  }

  /** Sends each end's response to the other end as its request, until either of them closes. */
  async #connect(caller: AgentSession, { id, node }: RelayConnectRequest): Promise<void> {
    const closed = new AbortController();
    const { signal } = closed;
    const fromCallee = Promise.withResolvers<AsyncIterable<Buffer> | Buffer[]>();
    async function* untilClosed(source: typeof fromCallee.promise): AsyncGenerator<Buffer, void, undefined> {
      try {
        yield* await source;
      } finally {
        closed.abort();
      }
    }
    try {
      const target = `${relayPath.caller}?call=${encodeURIComponent(id)}`;
      const { bytes } = await caller.stream(target, signal, { method: 'POST', bytes: untilClosed(fromCallee.promise) });
      const send = { method: 'POST', bytes: untilClosed(Promise.resolve(bytes)) } as const;
      fromCallee.resolve((await (await this.#sessionWith(node)).stream(relayPath.callee, signal, send)).bytes);
    } finally {
      // After a failure, this closes the caller's end.
      fromCallee.resolve([]);
    }
  }

  /** All of a node's calls share one session, because opening one over SSH takes longer than an agent waits. */
  async #sessionWith(node: string): Promise<AgentSession> {
    const known = this.#sessions.get(node);
    const session = await known;
    if (session?.isOpen === true) return session;
    if (this.#sessions.get(node) !== known) return await this.#sessionWith(node);
    const opening = openSession(this.#connection, getNodeByName(this.#connection, node), this.#ended.signal);
    this.#sessions.set(
      node,
      opening.catch(() => undefined),
    );
    return await opening;
  }
}
