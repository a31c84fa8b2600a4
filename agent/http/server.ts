import { once } from 'node:events';
import { chmod, mkdir, unlink } from 'node:fs/promises';
import { createServer, type Http2Server, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import { dirname } from 'node:path';
import { advise, Failure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { sendChunk } from '../../core/base/protocol/send-chunk.ts';
import { upgradeAgentsAdvice } from '../../core/base/versions/upgrade-advice.ts';
import { bodyOf, callerOf, readJsonRequestBody } from '../../core/api/server/request.ts';
import { assertCallerAuthorized } from '../../core/api/server/permissions.ts';
import { matchRoute, type Routes } from '../../core/api/server/route.ts';
import { isSocketListening } from '../runtime/socket.ts';
import { needsSameProtocol } from '../../core/api/routes/endpoint.ts';
import {
  announcingProtocol,
  assertSameProtocol,
  protocolIn,
  protocolNumber,
} from '../../core/base/protocol/protocol-number.ts';

/** The flow-control window per stream and connection. It limits how much the agent buffers for a slow reader. */
const windowBytes = 1024 * 1024;

/** An HTTP/2 server for `routes` that isn't listening yet. Pass it connections, or call `listenOnSocket`. */
export function createAgentServer(routes: Routes, node: string): Http2Server {
  const server = createServer({
    ...announcingProtocol({
      initialWindowSize: windowBytes,
      maxConcurrentStreams: 32,
      enablePush: false,
      maxHeaderListSize: 16_384,
    }),
    maxHeaderListPairs: 64,
    // Limit what one connection can cost through rapid stream resets and invalid frames.
    streamResetBurst: 200,
    streamResetRate: 30,
    maxSessionInvalidFrames: 100,
    maxSessionRejectedStreams: 50,
  });
  // Enlarge the connection's window too, since `initialWindowSize` applies only to streams. The default would allow
  // only 64 KiB per round trip.
  server.on('session', (session) => {
    session.once('connect', () => session.destroyed || session.setLocalWindowSize(windowBytes));
  });
  server.on('stream', (stream, headers) => {
    stream.on('error', () => undefined);
    void handleRequest({ stream, routes, node, headers, method: headers[':method'], target: headers[':path'] });
  });
  server.on('sessionError', () => undefined);
  // Accepting a connection can fail, for example when file descriptors run out. The server keeps listening.
  server.on('error', () => undefined);
  return server;
}

/** Listens on a unix socket that only root can open. Replaces the socket of a dead agent. @throws {Failure} `socket-in-use`. */
export async function listenOnSocket(server: Http2Server, socketPath: string, node: string): Promise<void> {
  await mkdir(dirname(socketPath), { recursive: true, mode: 0o700 });
  if (await isSocketListening(socketPath)) {
    throw new Failure({
      reason: 'socket-in-use',
      what: `another agent answers on ${socketPath}`,
      node,
      next: advise`a node can only run one agent; look for others: $ kubectl get pods -A -o wide`,
    });
  }
  await unlink(socketPath).catch((error: unknown) => {
    if (systemErrorCode(error) !== 'ENOENT') throw error;
  });
  server.listen(socketPath);
  await once(server, 'listening');
  await chmod(socketPath, 0o600);
}

interface RawRequest {
  readonly stream: ServerHttp2Stream;
  readonly routes: Routes;
  readonly node: string;
  readonly headers: IncomingHttpHeaders;
  readonly method: string | undefined;
  readonly target: string | undefined;
}

async function handleRequest(request: RawRequest): Promise<void> {
  const { stream, node } = request;
  const controller = new AbortController();
  stream.once('close', () => controller.abort(new Error('the caller disconnected')));
  try {
    const caller = callerOf(stream.session);
    assertCallerAuthorized(caller, request.method ?? '', request.target ?? '/');
    const url = new URL(request.target ?? '/', 'http://agent');
    const route = matchRoute(request.routes, request.method ?? '', url);
    if (route === undefined) throw new UnknownRequest(request.method, url.pathname);
    if (needsSameProtocol({ ...route.endpoint, method: request.method ?? '' })) {
      assertSameProtocol({ agent: protocolNumber, caller: protocolIn(stream.session?.remoteSettings) }, node);
    }
    const reply = await route.handle({
      method: request.method ?? '',
      rest: route.rest,
      query: url.searchParams,
      caller,
      header: (name) => headerOf(request.headers, name),
      signal: controller.signal,
      json: (schema) => readJsonRequestBody(stream, schema),
      bytes: (options) => bodyOf(stream, options),
    });
    if ('json' in reply) {
      respondJson(stream, 200, reply.json);
    } else if (!stream.destroyed) {
      stream.respond({ ':status': reply.status ?? 200, ...reply.headers });
      await sendAll(reply.bytes, stream);
    }
  } catch (error) {
    // Use destroy(), because close() would end the body cleanly before signalling the error.
    if (stream.headersSent) stream.destroy(new Error('the reply was interrupted'));
    else respondJson(stream, error instanceof UnknownRequest ? 404 : 500, failureToRecord(error, node));
  }
}

/**
 * Sends one chunk at a time. Waits until each chunk has been written before reading the next, because the source reuses
 * its buffer.
 */
async function sendAll(bytes: AsyncIterable<Buffer | string>, stream: ServerHttp2Stream): Promise<void> {
  for await (const chunk of bytes) {
    await sendChunk(chunk, stream);
    if (stream.destroyed) return;
  }
  stream.end();
}

function headerOf(headers: IncomingHttpHeaders, name: string): string | undefined {
  const value = headers[name];
  return typeof value === 'string' ? value : undefined;
}

function respondJson(stream: ServerHttp2Stream, status: number, value: unknown): void {
  // respond() throws if the caller has reset the stream, even if the stream isn't destroyed yet.
  if (stream.destroyed || stream.closed) return;
  stream.respond({ ':status': status, 'content-type': 'application/json' });
  stream.end(JSON.stringify(value));
}

export class UnknownRequest extends Failure {
  constructor(method: string | undefined, pathname: string) {
    super({
      reason: 'unknown-request',
      what: `this agent does not know the request ${method ?? ''} ${pathname.slice(0, 100)}`,
      why: 'the agent is older than the plugin',
      next: upgradeAgentsAdvice,
    });
  }
}
