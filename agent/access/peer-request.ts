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
import { dialAgent, type DialCredentials, type DialTarget } from '../../core/access/dial.ts';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { ChunkQueue } from '../../core/protocol/chunk-queue.ts';

/** Flow-control window, kept small so that a forwarded snapshot doesn't pile up in memory. */
const windowBytes = 1024 * 1024;

const pingEveryMs = 5_000;
const silentAfterPings = 3;

export interface PeerReply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /**
   * The response body. Iteration ends normally only if the other agent finished the response, and throws if the
   * connection broke. Leaving the loop closes the connection.
   */
  readonly bytes: AsyncIterable<Buffer>;
}

/**
 * Sends one request to another node's agent, over a new connection.
 * @throws {Failure} errors from dialAgent; `agent-unreachable` if the connection breaks; the signal's reason.
 */
export async function sendPeerRequest(options: {
  readonly target: DialTarget;
  readonly credentials: DialCredentials;
  readonly method: string;
  readonly path: string;
  readonly body?: Buffer | AsyncIterable<Buffer> | undefined;
  readonly signal: AbortSignal;
}): Promise<PeerReply> {
  const { target, credentials, method, path, body, signal } = options;
  const socket = await dialAgent(target, credentials, signal);
  const session = sessionOver(socket);
  const stop = () => session.destroy();
  signal.addEventListener('abort', stop, { once: true });
  session.once('close', () => signal.removeEventListener('abort', stop));
  try {
    const stream = session.request({ ':method': method, ':path': path }, { endStream: body === undefined });
    stream.on('error', () => undefined);
    if (Buffer.isBuffer(body)) stream.end(body);
    else if (body !== undefined) void send(body, stream);
    // Read from the start, because Node drops unread data when a stream closes.
    const arriving = new ChunkQueue(stream, () => session.destroy());
    finished(stream, { writable: false }, (error) => (error ? arriving.fail(error) : arriving.end()));
    const headers = await responseOf(stream);
    return { status: Number(headers[':status']), headers, bytes: bodyOf(arriving, stream, session, target.node) };
  } catch (thrown) {
    session.destroy();
    signal.throwIfAborted();
    throw broken(target.node, thrown);
  }
}

function sessionOver(socket: TLSSocket): ClientHttp2Session {
  const session = connect('https://agent', {
    createConnection: () => socket,
    settings: { initialWindowSize: windowBytes, enablePush: false },
  });
  session.on('error', () => undefined);
  // `initialWindowSize` applies only to streams. The connection's own window would allow 64 KiB per round trip.
  session.once('connect', () => session.destroyed || session.setLocalWindowSize(windowBytes));
  // A followed log can be silent for hours. Both sides close connections that show no sign of life, so ping.
  let unanswered = 0;
  const pings = setInterval(() => {
    if (unanswered >= silentAfterPings || session.destroyed) return session.destroy();
    unanswered += 1;
    session.ping((error) => {
      if (error === null) unanswered = 0;
    });
  }, pingEveryMs).unref();
  session.once('close', () => clearInterval(pings));
  return session;
}

async function send(body: AsyncIterable<Buffer>, stream: ClientHttp2Stream): Promise<void> {
  try {
    for await (const chunk of body) if (!stream.write(chunk)) await once(stream, 'drain');
    stream.end();
  } catch {
    stream.close(constants.NGHTTP2_CANCEL);
  }
}

function responseOf(stream: ClientHttp2Stream): Promise<IncomingHttpHeaders> {
  return new Promise((resolve, reject) => {
    stream.once('response', resolve).once('error', reject);
    stream.once('close', () => reject(new Error('the connection was closed')));
  });
}

async function* bodyOf(
  arriving: ChunkQueue,
  stream: ClientHttp2Stream,
  session: ClientHttp2Session,
  node: string,
): AsyncGenerator<Buffer, void, undefined> {
  try {
    yield* arriving;
    // A stream also ends without an error when its connection is cut.
    if (!stream.closed) await once(stream, 'close');
    if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) throw new Error('it was closed before the reply was complete');
  } catch (thrown) {
    throw broken(node, thrown);
  } finally {
    session.destroy();
  }
}

function broken(node: string, thrown: unknown): Failure {
  if (thrown instanceof Failure) return thrown;
  return new Failure({
    reason: 'agent-unreachable',
    what: 'the connection to the agent was lost',
    node,
    why: messageOf(thrown),
    next: advise`see which nodes answer: $ kubectl etcd status`,
    cause: thrown,
  });
}
