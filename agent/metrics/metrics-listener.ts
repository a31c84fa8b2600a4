import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../core/failure.ts';
import type { MetricsPlace } from '../../core/protocol/metrics-place.ts';

/** One look serves all scrapes of this long: whoever scrapes often, or from many places, costs etcd no more. */
const freshForMs = 5_000;
/** The agent of the pod and the one on the host take turns: one may have to wait for the other to end. */
const listenAgainMs = 10_000;

/** Serves metrics over plain HTTP on a port of its own, on loopback by default. They contain sizes, ages and names of schedules, but no secrets. */
export class MetricsListener {
  readonly #server: Server;
  readonly #collect: () => Promise<string>;
  #last: { readonly atMs: number; readonly text: Promise<string> } | undefined;
  #problem: string | undefined;

  constructor(collect: () => Promise<string>) {
    this.#collect = collect;
    this.#server = createServer(
      { requestTimeout: 10_000, headersTimeout: 5_000, keepAliveTimeout: 30_000, maxHeaderSize: 8_192 },
      (request, response) => void this.#answer(request, response),
    );
    // Accepting a connection can fail, for example when file descriptors run out. The server keeps listening.
    this.#server.on('error', () => undefined);
    this.#server.maxConnections = 32;
    this.#server.unref();
  }

  /** Why nothing listens, where that is so: a sentence for the agent's warnings. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Listens, and tries again for as long as the place is taken. Resolves when it listens or `signal` has aborted. */
  async listen({ host, port }: MetricsPlace, signal: AbortSignal): Promise<void> {
    signal.addEventListener('abort', () => this.#server.close(() => undefined), { once: true });
    while (!signal.aborted) {
      try {
        await new Promise<void>((resolve, reject) => {
          this.#server.once('error', reject);
          this.#server.listen({ host, port }, () => {
            this.#server.off('error', reject);
            resolve();
          });
        });
        this.#problem = undefined;
        return;
      } catch (thrown) {
        this.#problem = `no metrics on ${host}:${port}: ${messageOf(thrown)}`;
        await sleep(listenAgainMs, undefined, { signal, ref: false }).catch(() => undefined);
      }
    }
  }

  /** Where it listens; the port is the kernel's choice in tests. */
  get port(): number | undefined {
    const address = this.#server.address();
    return typeof address === 'object' ? address?.port : undefined;
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    request.resume();
    const path = (request.url ?? '').replace(/\?.*$/, '');
    if (path !== '/metrics') return void response.writeHead(404).end('see /metrics\n');
    if (request.method !== 'GET') return void response.writeHead(405, { allow: 'GET' }).end();
    try {
      const text = await this.#fresh();
      response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }).end(text);
    } catch (thrown) {
      response.writeHead(500).end(`${messageOf(thrown)}\n`);
    }
  }

  async #fresh(): Promise<string> {
    const nowMs = performance.now();
    if (this.#last === undefined || nowMs - this.#last.atMs > freshForMs)
      this.#last = { atMs: nowMs, text: this.#collect() };
    try {
      return await this.#last.text;
    } catch (thrown) {
      this.#last = undefined;
      throw thrown;
    }
  }
}
