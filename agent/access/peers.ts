import { once } from 'node:events';
import {
  connect,
  constants,
  type ClientHttp2Session,
  type ClientHttp2Stream,
  type IncomingHttpHeaders,
} from 'node:http2';
import { finished } from 'node:stream';
import type { TLSSocket } from 'node:tls';
import type * as v from 'valibot';
import { type DialCredentials, dialAgent, type DialTarget } from '../../core/cluster/access/dial.ts';
import type { UnreachableNode } from '../../core/cluster/access/messages.ts';
import { activeNodeRecords, type NodeRecord, type AgentRegistry } from '../../core/cluster/access/register.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { type AgentRequest, needsSameProtocol } from '../../core/api/routes/endpoint.ts';
import { readErrorReply, readReply } from '../../core/api/routes/read-reply.ts';
import { advise, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { ChunkQueue } from '../../core/base/protocol/chunk-queue.ts';
import { failureFromRecord, failureToRecord } from '../../core/base/protocol/failure-record.ts';
import type { RelayConnections } from './relays.ts';
import {
  announcingProtocol,
  assertSameProtocol,
  awaitAgentProtocol,
  protocolNumber,
} from '../../core/base/protocol/protocol-number.ts';

/** Overall timeout for asking other agents. Those that haven't replied by then are reported as silent. */
const peersTimeoutMs = 2_500;

interface PeerRequest extends Pick<AgentRequest, 'worksAcrossVersions'> {
  readonly method: string;
  readonly path: string;
  readonly body?: Buffer | AsyncIterable<Buffer> | undefined;
}

/** Client for the other nodes' agents. Connects over the network with this agent's certificate. */
export class PeerAgentClient {
  readonly #node: string;
  readonly #relays: RelayConnections | undefined;
  readonly #getRegistry: () => AgentRegistry;
  readonly #getCredentials: () => DialCredentials;
  readonly #onReached: ((record: NodeRecord) => void) | undefined;
  readonly #addressesOf: (record: NodeRecord) => readonly string[];

  /** `credentials` throws a Failure if the agent isn't enrolled yet. */
  constructor(options: {
    readonly node: string;
    readonly register: () => AgentRegistry;
    readonly credentials: () => DialCredentials;
    readonly relays?: RelayConnections | undefined;
    /** Where to look for a node's agent. Default: at the addresses that it has announced. */
    readonly addressesOf?: (record: NodeRecord) => readonly string[];
    /** Called when an agent has answered over the network, without a plugin's relay. */
    readonly onReached?: ((record: NodeRecord) => void) | undefined;
  }) {
    this.#onReached = options.onReached;
    this.#addressesOf = options.addressesOf ?? (({ addresses }) => addresses);
    this.#relays = options.relays;
    this.#node = options.node;
    this.#getRegistry = options.register;
    this.#getCredentials = options.credentials;
  }

  /** A client for the same agents that presents other credentials. */
  withCredentials(credentials: () => DialCredentials): PeerAgentClient {
    return new PeerAgentClient({
      node: this.#node,
      register: this.#getRegistry,
      credentials,
      relays: this.#relays,
      addressesOf: this.#addressesOf,
      onReached: this.#onReached,
    });
  }

  others(): NodeRecord[] {
    return activeNodeRecords(this.#getRegistry()).filter(({ name }) => name !== this.#node);
  }

  /** @throws {Failure} `unknown-node`, or errors from sendPeerRequest. */
  async request(node: string, request: Omit<AgentRequest, 'reply'>, signal: AbortSignal): Promise<PeerReply> {
    const record = this.others().find(({ name }) => name === node);
    if (record === undefined) {
      throw new Failure({
        reason: 'unknown-node',
        what: `this agent does not know a node named "${node}"`,
        next: `it knows ${
          this.others()
            .map(({ name }) => name)
            .join(', ') || 'none'
        }`,
        exit: 2,
      });
    }
    const target = {
      node,
      addresses: this.#addressesOf(record),
      port: record.port,
      tunnel: this.#relays?.tunnelTo(node),
    };
    const { method, target: path, json, bytes, worksAcrossVersions } = request;
    const body = json === undefined ? bytes : Buffer.from(JSON.stringify(json));
    const credentials = this.#getCredentials();
    const reply = await sendPeerRequest({ target, credentials, method, path, body, worksAcrossVersions, signal });
    if (!reply.isRelayed) this.#onReached?.(record);
    return reply;
  }

  /**
   * Like `request`, but decodes a JSON reply and times out after `peersTimeoutMs`.
   * @throws {Failure} including those that the other agent reports.
   */
  async ask<Schema extends v.GenericSchema>(
    node: string,
    request: AgentRequest<Schema>,
    signal: AbortSignal,
  ): Promise<v.InferOutput<Schema>> {
    using deadline = new Deadline(peersTimeoutMs, signal);
    try {
      return await readReply(request, this.bytes(node, request, deadline.signal), { node });
    } catch (error) {
      if (deadline.hasPassed) throw agentSilentFailure(node);
      throw error;
    }
  }

  /** Streams the response body. @throws {Failure} including those that the other agent reports. */
  async *bytes(node: string, request: AgentRequest, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    const { status, bytes } = await this.request(node, request, signal);
    if (status !== 200) throw failureFromRecord(await readErrorReply(bytes, { node }), node);
    yield* bytes;
  }

  /**
   * Asks all other agents in parallel, or just those in `onlyNodes`. Agents that fail or time out are listed in
   * `unreached`.
   */
  async askAll<Schema extends v.GenericSchema>(
    request: AgentRequest<Schema>,
    signal: AbortSignal,
    onlyNodes?: readonly string[],
  ): Promise<{ answers: { node: string; reply: v.InferOutput<Schema> }[]; unreached: UnreachableNode[] }> {
    const answers: { node: string; reply: v.InferOutput<Schema> }[] = [];
    const unreached: UnreachableNode[] = [];
    await Promise.all(
      this.others().map(async ({ name: node }) => {
        if (onlyNodes?.includes(node) === false) return;
        try {
          answers.push({ node, reply: await this.ask(node, request, signal) });
        } catch (error) {
          signal.throwIfAborted();
          unreached.push({ node, failure: failureToRecord(error, node) });
        }
      }),
    );
    const byNode = (left: { readonly node: string }, right: { readonly node: string }) =>
      left.node < right.node ? -1 : 1;
    return { answers: answers.sort(byNode), unreached: unreached.sort(byNode) };
  }
}

function agentSilentFailure(node: string): Failure {
  return new Failure({
    reason: 'agent-silent',
    what: `the agent does not answer within ${peersTimeoutMs / 1000} s`,
    node,
    next: advise`check that the node is up: $ kubectl etcd status`,
  });
}

/** Flow-control window, kept small so that a forwarded snapshot doesn't pile up in memory. */
const windowBytes = 1024 * 1024;

const pingIntervalMs = 5_000;
const maxUnansweredPings = 3;

interface PeerReply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly isRelayed: boolean;
  /**
   * The response body. Iteration ends normally only if the other agent finished the response, and throws if the
   * connection broke. Leaving the loop closes the connection.
   */
  readonly bytes: AsyncIterable<Buffer>;
}

/**
 * Sends one request to another node's agent, over a new connection.
 * @throws {Failure} errors from dialAgent and assertSameProtocol; `agent-unreachable` if the connection breaks; the
 * signal's reason.
 */
export async function sendPeerRequest(
  options: PeerRequest & {
    readonly target: DialTarget;
    readonly credentials: DialCredentials;
    readonly signal: AbortSignal;
  },
): Promise<PeerReply> {
  const { target, credentials, method, path, body, signal } = options;
  const socket = await dialAgent(target, credentials, signal);
  const isRelayed = socket.remoteAddress === undefined;
  const session = openSession(socket);
  const stop = () => session.destroy();
  signal.addEventListener('abort', stop, { once: true });
  session.once('close', () => signal.removeEventListener('abort', stop));
  try {
    const agent = needsSameProtocol(options) ? await awaitAgentProtocol(session) : undefined;
    if (agent !== undefined) assertSameProtocol({ agent, caller: protocolNumber }, target.node);
    const stream = session.request({ ':method': method, ':path': path }, { endStream: body === undefined });
    stream.on('error', () => undefined);
    if (Buffer.isBuffer(body)) stream.end(body);
    else if (body !== undefined) void sendBody(body, stream);
    // Start reading immediately, because Node drops unread data when a stream closes.
    const responseChunks = new ChunkQueue(stream, () => session.destroy());
    finished(stream, { writable: false }, (error) => (error ? responseChunks.fail(error) : responseChunks.end()));
    const headers = await waitForResponse(stream);
    return {
      status: Number(headers[':status']),
      headers,
      isRelayed,
      bytes: readBody(responseChunks, stream, session, target.node),
    };
  } catch (error) {
    session.destroy();
    signal.throwIfAborted();
    throw connectionLostFailure(target.node, error);
  }
}

function openSession(socket: TLSSocket): ClientHttp2Session {
  const session = connect('https://agent', {
    createConnection: () => socket,
    ...announcingProtocol({ initialWindowSize: windowBytes, enablePush: false }),
  });
  session.on('error', () => undefined);
  // `initialWindowSize` applies only to streams. The connection's own window would allow 64 KiB per round trip.
  session.once('connect', () => session.destroyed || session.setLocalWindowSize(windowBytes));
  // A followed log can be silent for hours. Both sides close connections that show no sign of life, so ping.
  let unansweredPings = 0;
  const pingTimer = setInterval(() => {
    if (unansweredPings >= maxUnansweredPings || session.destroyed) return session.destroy();
    unansweredPings += 1;
    session.ping((error) => {
      if (error === null) unansweredPings = 0;
    });
  }, pingIntervalMs).unref();
  session.once('close', () => clearInterval(pingTimer));
  return session;
}

async function sendBody(body: AsyncIterable<Buffer>, stream: ClientHttp2Stream): Promise<void> {
  try {
    for await (const chunk of body) if (!stream.write(chunk)) await once(stream, 'drain');
    stream.end();
  } catch {
    stream.close(constants.NGHTTP2_CANCEL);
  }
}

function waitForResponse(stream: ClientHttp2Stream): Promise<IncomingHttpHeaders> {
  return new Promise((resolve, reject) => {
    stream.once('response', resolve).once('error', reject);
    stream.once('close', () => reject(new Error('the connection was closed')));
  });
}

async function* readBody(
  responseChunks: ChunkQueue,
  stream: ClientHttp2Stream,
  session: ClientHttp2Session,
  node: string,
): AsyncGenerator<Buffer, void, undefined> {
  try {
    yield* responseChunks;
    // Check the reset code, because a stream whose connection was cut also ends without an error.
    if (!stream.closed) await once(stream, 'close');
    if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) throw new Error('it was closed before the reply was complete');
  } catch (error) {
    throw connectionLostFailure(node, error);
  } finally {
    session.destroy();
  }
}

function connectionLostFailure(node: string, error: unknown): Failure {
  if (error instanceof Failure) return error;
  return new Failure({
    reason: 'agent-unreachable',
    what: 'the connection to the agent was lost',
    node,
    why: messageOf(error),
    next: advise`see which nodes answer: $ kubectl etcd status`,
    cause: error,
  });
}
