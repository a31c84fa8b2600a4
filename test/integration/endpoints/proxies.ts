/** Load balancers, etcd's gRPC proxy and a slow link, to put in front of etcd. Each resolves to its loopback port. */
import { spawn } from 'node:child_process';
import { connect as connectHttp2, createServer as createHttp2Server } from 'node:http2';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { SecureContextOptions } from 'node:tls';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

async function listen(server: Server, stack: AsyncDisposableStack): Promise<number> {
  const sockets = new Set<Socket>();
  server.on('connection', (socket: Socket) => sockets.add(socket));
  stack.defer(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return listenLocally(server);
}

/** Sends each connection to the next URL. A connection stalls once etcd has sent `maxBytes` over it. */
export function balanceConnections(urls: readonly string[], stack: AsyncDisposableStack, maxBytes = Infinity) {
  let count = 0;
  const server = createServer((client) => {
    const etcd = connect(Number(new URL(urls[count++ % urls.length] ?? '').port), '127.0.0.1');
    client.on('error', () => undefined).on('close', () => etcd.destroy());
    etcd.on('error', () => undefined).on('close', () => client.destroy());
    etcd.on('data', (chunk: Buffer) => (etcd.bytesRead > maxBytes ? etcd.pause() : client.write(chunk)));
    client.pipe(etcd);
  });
  return listen(server, stack);
}

/** Accepts plain gRPC, and sends each call to the next URL. */
export function balanceCalls(urls: readonly string[], tls: SecureContextOptions, stack: AsyncDisposableStack) {
  const sessions = urls.map((url) => connectHttp2(url, tls).on('error', () => undefined));
  stack.defer(() => sessions.forEach((session) => session.destroy()));
  let count = 0;
  const server = createHttp2Server().on('sessionError', () => undefined);
  server.on('stream', (client, headers) => {
    const etcd = sessions[count++ % sessions.length]?.request({ ...headers, ':scheme': 'https' });
    if (etcd === undefined) return;
    let trailers = {};
    client.on('error', () => undefined).on('wantTrailers', () => client.sendTrailers(trailers));
    etcd.on('error', () => client.destroy()).on('trailers', (received: object) => (trailers = received));
    etcd.on('response', (reply) => client.closed || client.respond(reply, { waitForTrailers: true }));
    client.pipe(etcd).pipe(client);
  });
  return listen(server, stack);
}

/** Starts `etcd grpc-proxy` with these flags. */
export async function startGrpcProxy(
  flags: readonly string[],
  { tools, cwd }: { readonly tools: string; readonly cwd: string },
  stack: AsyncDisposableStack,
): Promise<number> {
  const port = await freePort();
  const address = `127.0.0.1:${port}`;
  const args = ['grpc-proxy', 'start', `--listen-addr=${address}`, `--advertise-client-url=${address}`, ...flags];
  const proxy = spawn(join(tools, 'etcd'), args, { cwd, stdio: 'ignore' });
  stack.defer(() => void proxy.kill('SIGKILL'));
  await pollUntil({ timeoutMs: 30_000, intervalMs: 100 }, async (hasTimedOut) => {
    using client = new MemberClient({ url: `http://127.0.0.1:${port}`, credentials: {} });
    return await client.status(2_000).catch((error: unknown) => {
      if (hasTimedOut()) throw error;
      return keepPolling;
    });
  });
  return port;
}
