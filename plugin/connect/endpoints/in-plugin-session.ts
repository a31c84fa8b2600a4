import { raceAbort } from '../../../core/base/async/abort.ts';
import type { AgentRequest } from '../../../core/api/routes/endpoint.ts';
import { Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { isAuthErrorText } from '../../../core/base/protocol/auth-required.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { failureFromRecord, failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { matchRoute, type Routes } from '../../../core/api/server/route.ts';
import { AgentSession, type StreamingResponse } from '../agent/agent-session.ts';
import { needsNodeFailure } from './selection.ts';

/**
 * Calls the routes' handlers directly. A socket would be open to other processes, and HTTP/2 in between would slow a
 * snapshot down. A reply's chunk is valid only until the next is requested.
 */
export class InPluginSession extends AgentSession {
  readonly #routes: Routes;
  readonly #requests = new Set<AbortController>();
  #isDisposed = false;

  constructor(routes: Routes, node: string) {
    super(node);
    this.#routes = routes;
  }

  async stream({ method, target, json }: AgentRequest, callerSignal: AbortSignal): Promise<StreamingResponse> {
    callerSignal.throwIfAborted();
    const url = new URL(target, 'http://agent');
    const route = matchRoute(this.#routes, method, url);
    if (route === undefined) throw needsNodeFailure('this command');
    const controller = new AbortController();
    const { signal } = controller;
    this.#requests.add(controller);
    signal.addEventListener('abort', () => this.#requests.delete(controller));
    callerSignal.addEventListener('abort', () => controller.abort(callerSignal.reason), { signal });
    try {
      const pendingReply = route.handle({
        method,
        rest: route.rest,
        query: url.searchParams,
        caller: { by: 'socket' },
        header: () => undefined,
        signal,
        json: (schema) => Promise.resolve(decodeJson(schema, JSON.stringify(json ?? {}), { what: 'the request' })),
        bytes: () => {
          throw needsNodeFailure('an upload');
        },
      });
      const reply = await raceAbort(pendingReply, signal);
      const { headers, bytes } = 'json' in reply ? { headers: {}, bytes: [JSON.stringify(reply.json)] } : reply;
      return { headers, bytes: this.#read(bytes, controller) };
    } catch (error) {
      const failure = this.#explain(error, signal);
      controller.abort(failure);
      throw failure;
    }
  }

  /** The routes are this plugin's own. */
  assertSameProtocol(): Promise<void> {
    return Promise.resolve();
  }

  lend(): AgentSession {
    return new InPluginSession(this.#routes, this.node);
  }

  get isOpen(): boolean {
    return !this.#isDisposed;
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    for (const controller of this.#requests) controller.abort(new Error('the session was closed'));
  }

  async *#read(
    chunks: AsyncIterable<Buffer | string> | Iterable<string>,
    controller: AbortController,
  ): AsyncGenerator<Buffer, void, undefined> {
    const { signal } = controller;
    try {
      for await (const chunk of chunks) {
        signal.throwIfAborted();
        yield typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
      }
      signal.throwIfAborted();
    } catch (error) {
      throw this.#explain(error, signal);
    } finally {
      controller.abort(new Error('the reply has ended'));
    }
  }

  #explain(error: unknown, signal: AbortSignal): unknown {
    if (signal.aborted) return signal.reason;
    const why = error instanceof Failure ? (error.why ?? '') : messageOf(error);
    if (!isAuthErrorText(why)) {
      return error instanceof Failure ? error : failureFromRecord(failureToRecord(error, this.node), this.node);
    }
    // The routes' own advice is about an agent's certificate.
    return new Failure({
      reason: 'endpoint-login-refused',
      what: 'etcd does not allow this user to do that',
      why,
      next: 'use --user NAME for a user that has the right; snapshots, status and maintenance need the role root',
      cause: error,
    });
  }
}
