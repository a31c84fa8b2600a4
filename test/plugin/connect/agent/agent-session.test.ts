import { afterEach, describe, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { Http2Server } from 'node:http2';
import type { Duplex } from 'node:stream';
import * as v from 'valibot';
import type { Routes } from '../../../../core/api/server/route.ts';
import { createAgentServer } from '../../../../agent/http/server.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { RemoteSession, type AgentSession } from '../../../../plugin/connect/agent/agent-session.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { rawGet, stubRoute } from '../../../support/local/raw-endpoints.ts';

/** The tests connect the plugin's real session to the agent's real server. */
const opened: Duplex[] = [];
afterEach(() => opened.splice(0).forEach((end) => end.destroy()));

async function joined(
  routes: Routes,
): Promise<{ session: AgentSession; near: Duplex; far: Duplex; server: Http2Server }> {
  const listener = createServer();
  const near = connect(await listenLocally(listener), '127.0.0.1');
  const [far] = (await once(listener, 'connection')) as [Duplex];
  listener.close();
  opened.push(near, far);
  const server = createAgentServer(routes, 'cp1');
  server.emit('connection', far);
  return { session: new RemoteSession(near, 'cp1'), near, far, server };
}

async function collect(bytes: AsyncIterable<Buffer>): Promise<number> {
  let total = 0;
  for await (const chunk of bytes) total += chunk.length;
  return total;
}

const anything = v.object({ n: v.number() });
const never = new AbortController().signal;

describe('requests to an agent', () => {
  test('decodes the JSON responses of concurrent requests', async () => {
    using session = (
      await joined([stubRoute('/v1/n', ({ query }) => Promise.resolve({ json: { n: Number(query.get('n')) } }))])
    ).session;
    const replies = await Promise.all(
      [1, 2, 3, 4, 5].map((n) => session.ask(rawGet(`/v1/n?n=${n}`, anything), { timeoutMs: 1000 })),
    );
    expect(replies.map(({ n }) => n)).toEqual([1, 2, 3, 4, 5]);
  });

  test('decodes multi-byte characters that span chunks', async () => {
    const text = v.object({ text: v.string() });
    const letters = 'é€😀'.repeat(20_000);
    using session = (await joined([stubRoute('/v1/text', () => Promise.resolve({ json: { text: letters } }))])).session;
    expect((await session.ask(rawGet('/v1/text', text), { timeoutMs: 5000 })).text).toBe(letters);
  });

  test("passes on a route's Failure unchanged, and reports other errors as agent defects", async () => {
    using session = (
      await joined([
        stubRoute('/v1/failure', () =>
          Promise.reject(new Failure({ reason: 'etcd-not-found', what: 'no etcd', why: 'y', next: 'n' })),
        ),
        stubRoute('/v1/defect', () => Promise.reject(new TypeError('x is undefined'))),
      ])
    ).session;
    await expect(session.ask(rawGet('/v1/failure', anything), { timeoutMs: 1000 })).rejects.toMatchObject({
      reason: 'etcd-not-found',
      node: 'cp1',
      why: 'y',
      next: 'n',
    });
    await expect(session.ask(rawGet('/v1/defect', anything), { timeoutMs: 1000 })).rejects.toMatchObject({
      reason: 'agent-defect',
      why: 'x is undefined',
    });
  });

  test("rejects a response that doesn't match the schema", async () => {
    using session = (await joined([stubRoute('/v1/n', () => Promise.resolve({ json: { n: 'one' } }))])).session;
    await expect(session.ask(rawGet('/v1/n', anything), { timeoutMs: 1000 })).rejects.toMatchObject({
      reason: 'protocol-mismatch',
      node: 'cp1',
    });
  });

  test('times out on a silent agent and aborts its handler', async () => {
    let told = false;
    using session = (
      await joined([
        stubRoute(
          '/v1/silent',
          ({ signal }) =>
            new Promise((_, reject) =>
              signal.addEventListener('abort', () => {
                told = true;
                reject(new Error('gone'));
              }),
            ),
        ),
      ])
    ).session;
    await expect(session.ask(rawGet('/v1/silent', anything), { timeoutMs: 200 })).rejects.toMatchObject({
      reason: 'agent-silent',
      what: expect.stringContaining('0.2 s'),
      node: 'cp1',
    });
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(told).toBe(true);
  });

  test('applies back-pressure to the handler when the reader stops', async () => {
    let produced = 0;
    async function* endless(): AsyncGenerator<Buffer, void, undefined> {
      for (;;) {
        produced += 65_536;
        yield await Promise.resolve(Buffer.alloc(65_536));
      }
    }
    using session = (await joined([stubRoute('/v1/bytes', () => Promise.resolve({ headers: {}, bytes: endless() }))]))
      .session;
    const { bytes } = await session.stream(rawGet('/v1/bytes'), never);
    const reader = bytes[Symbol.asyncIterator]();
    await reader.next();
    await new Promise((resolve) => setTimeout(resolve, 300));
    expect(produced).toBeLessThan(16 * 1024 * 1024);
    await reader.return?.();
  });

  test('reports a handler or connection that dies mid-stream as a failure, not as the end of the data', async () => {
    async function* dying(): AsyncGenerator<Buffer, void, undefined> {
      yield await Promise.resolve(Buffer.alloc(1000));
      throw new Error('boom');
    }
    async function* waiting(): AsyncGenerator<Buffer, void, undefined> {
      yield await Promise.resolve(Buffer.alloc(1000));
      await new Promise(() => undefined);
    }
    const routes: Routes = [
      stubRoute('/v1/dying', () => Promise.resolve({ headers: {}, bytes: dying() })),
      stubRoute('/v1/waiting', () => Promise.resolve({ headers: {}, bytes: waiting() })),
    ];
    const first = await joined(routes);
    await expect(
      first.session.stream(rawGet('/v1/dying'), never).then(({ bytes }) => collect(bytes)),
    ).rejects.toMatchObject({ reason: 'link-lost' });
    for (const side of ['near', 'far'] as const) {
      const { session, ...ends } = await joined(routes);
      const { bytes } = await session.stream(rawGet('/v1/waiting'), never);
      setTimeout(() => ends[side].destroy(), 50);
      await expect(collect(bytes)).rejects.toMatchObject({ reason: 'link-lost', node: 'cp1' });
    }
  });

  test('causes no unhandled rejection in the agent when a stream breaks before its first chunk', async () => {
    const unhandled: unknown[] = [];
    const note = (reason: unknown) => unhandled.push(reason);
    process.on('unhandledRejection', note);
    try {
      // The first chunk never arrives.
      const bytes = { [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => undefined) }) };
      const { session, server } = await joined([
        stubRoute('/v1/waiting', () => Promise.resolve({ headers: {}, bytes })),
      ]);
      server.on('stream', (stream) => setTimeout(() => stream.destroy(new Error('reset')), 50));
      await expect(
        session.stream(rawGet('/v1/waiting'), never).then((reply) => collect(reply.bytes)),
      ).rejects.toThrow();
      await new Promise((resolve) => setTimeout(resolve, 100));
      expect(unhandled).toEqual([]);
    } finally {
      process.off('unhandledRejection', note);
    }
  });

  test('rejects with the abort reason on Ctrl-C', async () => {
    async function* waiting(): AsyncGenerator<Buffer, void, undefined> {
      yield await Promise.resolve(Buffer.alloc(1000));
      await new Promise(() => undefined);
    }
    using session = (await joined([stubRoute('/v1/waiting', () => Promise.resolve({ headers: {}, bytes: waiting() }))]))
      .session;
    const abort = new AbortController();
    const interrupted = new Failure({ reason: 'interrupted', what: 'interrupted', exit: 130 });
    const { bytes } = await session.stream(rawGet('/v1/waiting'), abort.signal);
    setTimeout(() => abort.abort(interrupted), 50);
    await expect(collect(bytes)).rejects.toBe(interrupted);
  });

  test('detects a peer that goes silent without closing, even during a request', async () => {
    const listener = createServer((far) => opened.push(far));
    const near = connect(await listenLocally(listener), '127.0.0.1');
    opened.push(near);
    using session = new RemoteSession(near, 'cp1', { pingIntervalMs: 50 });
    await expect(session.stream(rawGet('/v1/snapshot'), never)).rejects.toMatchObject({
      reason: 'link-lost',
      node: 'cp1',
      why: 'no response from the agent for 0.15 s',
    });
    listener.close();
  });
});
