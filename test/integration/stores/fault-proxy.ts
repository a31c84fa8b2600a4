/** A proxy between a store and its server that injects network and server faults. */
import { createServer, request } from 'node:http';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { connect, createServer as createTcpServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { pipeline, Transform } from 'node:stream';
import { listenLocally } from '../../support/local/listen-locally.ts';

export type Fault =
  /** Respond with this error without forwarding the request. */
  | { readonly answer: number; readonly code: string }
  /** Cut the connection after this many bytes of the request body. */
  | { readonly cutRequestAfter: number }
  /**
   * Cut the connection after this many bytes of the response. With 0, the request succeeds but the client never finds
   * out.
   */
  | { readonly cutAnswerAfter: number }
  | { readonly delayMs: number }
  /** Report success without forwarding the request. */
  | { readonly acknowledged: true };

export interface HttpProxy {
  readonly endpoint: string;
  /** Every request line in order of arrival, including retries, such as `PUT /bucket/key?partNumber=1`. */
  readonly asked: string[];
  /** Called for every request. Return undefined to forward it unchanged. */
  fault: ((line: string, headers: IncomingMessage['headers']) => Fault | undefined) | undefined;
  /** Cuts all open connections. */
  cut(): void;
  stop(): Promise<void>;
}

/** @param tls a PEM certificate and key, to serve HTTPS. */
export async function startHttpProxy(
  target: string,
  tls?: { readonly cert: string; readonly key: string },
): Promise<HttpProxy> {
  const { hostname, port } = new URL(target);
  const answer = (from: IncomingMessage, to: ServerResponse) => {
    const line = `${from.method ?? ''} ${from.url ?? ''}`;
    proxy.asked.push(line);
    const fault = proxy.fault?.(line, from.headers);
    // Node sends 100 Continue itself if the client expects it.
    if (fault !== undefined && 'answer' in fault) refuse(from, to, fault);
    else if (fault !== undefined && 'acknowledged' in fault) {
      from.resume().on('end', () => to.writeHead(200, { etag: '"1"' }).end());
    } else if (fault !== undefined && 'delayMs' in fault) setTimeout(() => pass(from, to), fault.delayMs);
    else pass(from, to, fault);
  };
  const server = tls === undefined ? createServer(answer) : createTlsServer(tls, answer);
  const pass = (from: IncomingMessage, to: ServerResponse, fault?: Fault) => {
    const onward = request({ hostname, port, method: from.method, path: from.url, headers: from.headers });
    let answered = false;
    onward.on('response', (reply) => {
      answered = true;
      if (to.destroyed) {
        reply.destroy();
        return;
      }
      if (fault !== undefined && 'cutAnswerAfter' in fault && fault.cutAnswerAfter === 0) {
        reply.resume().on('end', () => from.socket.destroy());
        return;
      }
      to.writeHead(reply.statusCode ?? 500, reply.headers);
      if (fault !== undefined && 'cutAnswerAfter' in fault) cutAfter(reply, fault.cutAnswerAfter, from.socket);
      pipeline(reply, to, () => undefined);
    });
    onward.on('error', () => {
      // Swift sends a few stray bytes after a HEAD response. Ignore the resulting error if the response has already
      // been forwarded.
      if (!answered) from.socket.destroy();
    });
    if (fault !== undefined && 'cutRequestAfter' in fault) cutAfter(from, fault.cutRequestAfter, from.socket);
    pipeline(from, onward, () => undefined);
  };
  const proxy: HttpProxy = {
    endpoint: '',
    asked: [],
    fault: undefined,
    cut: () => {
      server.closeAllConnections();
    },
    stop: async () => {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
  await listenLocally(server);
  const scheme = tls === undefined ? 'http' : 'https';
  return Object.assign(proxy, { endpoint: `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}` });
}

function refuse(from: IncomingMessage, to: ServerResponse, fault: { readonly answer: number; readonly code: string }) {
  from.resume().on('end', () => {
    const body = `<?xml version="1.0"?><Error><Code>${fault.code}</Code><Message>as the test wants it</Message></Error>`;
    to.writeHead(fault.answer, { 'content-type': 'application/xml' }).end(from.method === 'HEAD' ? undefined : body);
  });
}

function cutAfter(stream: IncomingMessage, bytes: number, socket: Socket) {
  let passed = 0;
  stream.on('data', (chunk: Buffer) => {
    passed += chunk.length;
    if (passed > bytes) socket.destroy();
  });
}

export interface TcpProxy {
  readonly port: number;
  /** Cuts all open connections. */
  cut(): void;
  readonly bytesToServer: () => number;
  stop(): Promise<void>;
}

/** @param options.uplinkBytesPerMs limits what all connections together send to the server. The link never stalls. */
export async function startTcpProxy(
  target: { readonly host: string; readonly port: number },
  { uplinkBytesPerMs }: { readonly uplinkBytesPerMs?: number } = {},
): Promise<TcpProxy> {
  let freeAtMs = 0;
  const limitedTo = (bytesPerMs: number) =>
    new Transform({
      transform: (bytes: Buffer, _encoding, done) => {
        freeAtMs = Math.max(freeAtMs, performance.now()) + bytes.length / bytesPerMs;
        setTimeout(() => done(null, bytes), freeAtMs - performance.now());
      },
    });
  const sockets = new Set<Socket>();
  let toServer = 0;
  const server = createTcpServer((from) => {
    const to = connect(target);
    for (const socket of [from, to]) {
      sockets.add(socket);
      socket.on('error', () => undefined);
      socket.on('close', () => {
        sockets.delete(socket);
        from.destroy();
        to.destroy();
      });
    }
    from.on('data', (bytes: Buffer) => (toServer += bytes.length));
    (uplinkBytesPerMs === undefined ? from : from.pipe(limitedTo(uplinkBytesPerMs))).pipe(to);
    to.pipe(from);
  });
  await listenLocally(server);
  const cut = () => {
    for (const socket of sockets) socket.destroy();
  };
  return {
    port: (server.address() as AddressInfo).port,
    cut,
    bytesToServer: () => toServer,
    stop: async () => {
      cut();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}
