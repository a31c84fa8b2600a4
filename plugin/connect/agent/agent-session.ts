import { constants, type ClientHttp2Stream, type IncomingHttpHeaders } from 'node:http2';
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { aborted } from 'node:util';
import type * as v from 'valibot';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { type AgentRequest, needsSameProtocol } from '../../../core/api/routes/endpoint.ts';
import { commonQuery, withQuery } from '../../../core/api/routes/query.ts';
import { readErrorReply, readReply } from '../../../core/api/routes/read-reply.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { ChunkQueue } from '../../../core/base/protocol/chunk-queue.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { sendChunk } from '../../../core/base/protocol/send-chunk.ts';
import { AgentConnection } from './agent-connection.ts';
import { assertSameProtocol, protocolNumber } from '../../../core/base/protocol/protocol-number.ts';

export interface StreamingResponse {
  readonly headers: IncomingHttpHeaders;
  readonly bytes: AsyncIterable<Buffer>;
}

interface SessionOptions {
  readonly pingIntervalMs?: number;
  readonly etcd?: string | undefined;
  /** Takes over the connection when the session is disposed of, if the connection can be reused. */
  readonly release?: ((connection: AgentConnection) => void) | undefined;
}

/** One caller's requests to an agent. Disposing of the session cancels those that are still running. */
export abstract class AgentSession implements Disposable {
  readonly node: string;

  constructor(node: string) {
    this.node = node;
  }

  /**
   * Sends a request and decodes the JSON reply.
   * @throws {Failure} any that the agent reports; `link-lost`; `agent-silent` after `timeoutMs`; `protocol-mismatch`.
   */
  async ask<Schema extends v.GenericSchema>(
    request: AgentRequest<Schema>,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal | undefined },
  ): Promise<v.InferOutput<Schema>> {
    using deadline = new Deadline(options.timeoutMs, options.signal);
    try {
      const { bytes } = await this.stream(request, deadline.signal);
      return await readReply(request, bytes, { node: this.node });
    } catch (error) {
      if (deadline.hasPassed) throw this.#timeoutFailure(options.timeoutMs);
      throw error;
    }
  }

  /**
   * Sends a request and resolves with the streamed response once the agent accepts it. Aborting the signal or breaking
   * out of the loop cancels the request.
   */
  abstract stream(request: AgentRequest, signal: AbortSignal): Promise<StreamingResponse>;

  /** @throws {Failure} `agent-too-old` or `plugin-too-old`, unless this plugin may change things through the agent. */
  abstract assertSameProtocol(signal: AbortSignal): Promise<void>;

  /** Creates a second session on the same connection. Disposing of the new session cancels only its own requests. */
  abstract lend(): AgentSession;

  abstract get isOpen(): boolean;

  abstract [Symbol.dispose](): void;

  #timeoutFailure(timeoutMs: number): Failure {
    return new Failure({
      reason: 'agent-silent',
      what: `the agent does not answer within ${timeoutMs / 1000} s`,
      node: this.node,
      next: advise`see which nodes answer: $ kubectl etcd status`,
    });
  }
}

/** A session over HTTP/2, with an agent in another process. */
export class RemoteSession extends AgentSession {
  readonly #connection: AgentConnection;
  /** Which etcd on the node to address (`--etcd`). */
  readonly #etcd: string | undefined;
  readonly #activeStreams = new Set<ClientHttp2Stream>();
  #releaseConnection: SessionOptions['release'];
  #isDisposed = false;
  #parentSession: RemoteSession | undefined;

  constructor(
    transport: Duplex | AgentConnection,
    node: string,
    { pingIntervalMs, etcd, release }: SessionOptions = {},
  ) {
    super(node);
    this.#etcd = etcd;
    this.#connection =
      transport instanceof AgentConnection ? transport : new AgentConnection(transport, node, pingIntervalMs);
    this.#releaseConnection = release;
  }

  async stream(request: AgentRequest, signal: AbortSignal): Promise<StreamingResponse> {
    if (needsSameProtocol(request)) await this.assertSameProtocol(signal);
    signal.throwIfAborted();
    if (!this.isOpen) throw this.#rootCause(new Error('it is closed'), signal);
    const { method, json, bytes } = request;
    const target = withQuery(request.target, commonQuery, { etcd: this.#etcd });
    const stream = this.#connection.http2.request(
      { ...request.headers, ':path': target, ':method': method },
      { signal, endStream: json === undefined && bytes === undefined },
    );
    this.#activeStreams.add(stream);
    if (json !== undefined) stream.end(JSON.stringify(json));
    else if (bytes !== undefined) void sendBytes(bytes, stream);
    const body = this.#readBody(stream, signal);
    try {
      const [headers] = (await Promise.race([once(stream, 'response', { signal }), body.failed])) as [
        IncomingHttpHeaders & { ':status'?: number },
      ];
      // Don't reuse the connection after a non-JSON response, because readers of bulk data free the connection's
      // buffers as they read.
      if (headers['content-type']?.endsWith('json') !== true) this.#releaseConnection = undefined;
      if (headers[':status'] === 200) return { headers, bytes: body };
      throw failureFromRecord(await readErrorReply(body), this.node);
    } catch (error) {
      stream.close();
      throw this.#rootCause(error, signal);
    }
  }

  async assertSameProtocol(signal: AbortSignal): Promise<void> {
    const agent = await Promise.race([this.#connection.protocol, aborted(signal, this).then(() => undefined)]);
    if (agent === undefined) throw this.#rootCause(new Error('it is closed'), signal);
    assertSameProtocol({ agent, caller: protocolNumber }, this.node);
  }

  lend(): AgentSession {
    const session = new RemoteSession(this.#connection, this.node, {
      etcd: this.#etcd,
      release: this.#releaseConnection,
    });
    session.#parentSession = this;
    return session;
  }

  get isOpen(): boolean {
    return !this.#isDisposed && this.#connection.isOpen;
  }

  [Symbol.dispose](): void {
    if (this.#isDisposed) return;
    const isIdle = this.isOpen && [...this.#activeStreams].every(({ closed }) => closed);
    this.#isDisposed = true;
    if (this.#parentSession !== undefined) {
      for (const stream of this.#activeStreams) stream.close(constants.NGHTTP2_CANCEL);
      if (!isIdle || this.#releaseConnection === undefined) this.#parentSession.#releaseConnection = undefined;
    } else if (isIdle && this.#releaseConnection !== undefined) this.#releaseConnection(this.#connection);
    else this.#connection.destroy();
  }

  /**
   * Starts reading the response body immediately, because Node drops unread data when a stream closes. The body is
   * complete only if the agent ended it.
   */
  #readBody(stream: ClientHttp2Stream, signal: AbortSignal): ChunkQueue {
    const body = new ChunkQueue(stream, () => stream.close(constants.NGHTTP2_CANCEL));
    stream.on('data', () => this.#connection.markAlive());
    stream.on('error', (error: Error) =>
      body.fail(this.#rootCause(this.#connection.disconnectFailure ?? error, signal)),
    );
    stream.on('close', () => {
      this.#activeStreams.delete(stream);
      if (stream.readableEnded && stream.rstCode === constants.NGHTTP2_NO_ERROR) body.end();
      else body.fail(this.#rootCause(new Error('it was closed before the reply was complete'), signal));
    });
    return body;
  }

  /** Picks the root cause: the caller's abort, else the lost connection, else the HTTP/2 error. */
  #rootCause(error: unknown, signal: AbortSignal): unknown {
    if (signal.aborted) {
      // Don't reuse the connection: the caller may have aborted because the connection hangs.
      this.#releaseConnection = undefined;
      return signal.reason;
    }
    return error instanceof Failure ? error : (this.#connection.disconnectFailure ?? this.#connection.failure(error));
  }
}

async function sendBytes(bytes: AsyncIterable<Buffer>, stream: ClientHttp2Stream): Promise<void> {
  try {
    for await (const chunk of bytes) {
      await sendChunk(chunk, stream);
      if (stream.destroyed) return;
    }
    stream.end();
  } catch {
    // Don't rethrow. Canceling the stream makes the response fail, which is where the caller sees an error.
    stream.close(constants.NGHTTP2_CANCEL);
  }
}
