import { afterEach, describe, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { createServer as createHttp2, type ServerHttp2Stream } from 'node:http2';
import { createServer, type Server, type Socket } from 'node:net';
import { etcdProtoDefinitions } from '../../../../core/cluster/etcd/messages.ts';
import { UnaryGrpcClient } from '../../../../core/cluster/grpc/unary.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const servers: Server[] = [];
afterEach(() => servers.splice(0).forEach((server) => server.close()));

async function listening(server: Server): Promise<string> {
  servers.push(server);
  return `http://127.0.0.1:${await listenLocally(server)}`;
}

const endpoint = (url: string) => new UnaryGrpcClient({ url, credentials: {}, definitions: etcdProtoDefinitions });
const status = (of: UnaryGrpcClient, timeoutMs = 1_000) => of.call('etcdserverpb.Maintenance', 'Status', {}, timeoutMs);

/** A server that handles every call with `answer`. */
function answering(answer: (stream: ServerHttp2Stream) => void): Server {
  return createHttp2().on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => undefined).resume();
    answer(stream);
  });
}

describe('a unary gRPC call', () => {
  test('fails with the connection error if nothing listens', async () => {
    using gone = endpoint('http://127.0.0.1:1');
    await expect(status(gone)).rejects.toThrow('ECONNREFUSED');
  });

  test('times out and closes the connection if the server accepts but stays silent', async () => {
    const accepted: Socket[] = [];
    const url = await listening(createServer((socket) => accepted.push(socket.on('error', () => undefined).resume())));
    {
      using silent = endpoint(url);
      await expect(status(silent, 300)).rejects.toThrow('no answer within 0.3 s');
    }
    const [socket] = accepted;
    if (socket?.closed === false) await once(socket, 'close', { signal: AbortSignal.timeout(1_000) });
    expect(socket?.closed).toBe(true);
  });

  test.each<[string, (stream: ServerHttp2Stream) => void, string | RegExp]>([
    ['HTTP 404', (stream) => stream.respond({ ':status': 404 }, { endStream: true }), /HTTP 404/],
    [
      "the server's error message",
      (stream) =>
        stream.respond(
          { ':status': 200, 'grpc-status': '14', 'grpc-message': 'etcdserver: no leader%21' },
          { endStream: true },
        ),
      'etcdserver: no leader!',
    ],
    [
      'a wrongly encoded error message',
      (stream) => stream.respond({ ':status': 200, 'grpc-status': '2', 'grpc-message': '100%' }, { endStream: true }),
      '100%',
    ],
    ['a malformed reply', (stream) => (stream.respond(), stream.end('garbage')), 'not a single gRPC message'],
    [
      'a connection that closes in the middle of the reply',
      (stream) => (stream.respond(), stream.write(Buffer.alloc(3)), setTimeout(() => stream.session?.destroy(), 20)),
      /closed|message/,
    ],
  ])('reports %s', async (_what, answer, words) => {
    using one = endpoint(await listening(answering(answer)));
    await expect(status(one)).rejects.toThrow(words);
  });

  test('reconnects on the next call after a lost connection', async () => {
    let calls = 0;
    const url = await listening(
      answering((stream) => {
        calls += 1;
        stream.session?.destroy();
      }),
    );
    using one = endpoint(url);
    await expect(status(one)).rejects.toThrow();
    await expect(status(one)).rejects.toThrow();
    expect(calls).toBe(2);
  });
});

test('inspections share a connection for a moment, and a call that is still running keeps it open', async () => {
  const [sockets, streams]: [Socket[], ServerHttp2Stream[]] = [[], []];
  const url = await listening(
    answering((stream) => streams.push(stream)).on('connection', (socket) => sockets.push(socket)),
  );
  const ask = async (timeoutMs: number) => {
    using client = new UnaryGrpcClient({ url, credentials: {}, definitions: etcdProtoDefinitions, isShared: true });
    return await status(client, timeoutMs).catch(String);
  };
  const slow = ask(30_000);
  expect(await ask(1_600)).toMatch('no answer');
  expect(sockets).toHaveLength(1);
  await ask(200);
  streams[0]?.respond({ ':status': 200, 'grpc-status': '2', 'grpc-message': 'late' }, { endStream: true });
  expect(await slow).toMatch('late');
  await Promise.all(sockets.filter(({ closed }) => !closed).map((socket) => once(socket, 'close')));
  expect(sockets).toHaveLength(2);
});
