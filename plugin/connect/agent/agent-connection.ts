import { connect, type ClientHttp2Session } from 'node:http2';
import type { Duplex } from 'node:stream';
import { advise, Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { announcingProtocol, awaitAgentProtocol } from '../../../core/base/protocol/protocol-number.ts';

/** The HTTP/2 flow-control window, both per stream and for the whole session. */
const windowBytes = 4 * 1024 * 1024;
/**
 * How often to ping the agent. An open connection isn't proof that the agent is alive, because the API server keeps its
 * WebSocket open even if the node is unplugged. Any received data also counts as an answer.
 */
const defaultPingIntervalMs = 3_000;
const maxUnansweredPings = 3;

/** An HTTP/2 connection to one agent, over any kind of Duplex. It ends by itself if the agent falls silent. */
export class AgentConnection {
  /** The node name used in error messages. It may be a host name until the agent has identified itself. */
  node: string;
  readonly http2: ClientHttp2Session;
  /** The agent's protocol number. Undefined if the connection broke before the agent announced it. */
  readonly protocol: Promise<number | undefined>;
  /** Why the connection broke. */
  disconnectFailure: Failure | undefined;
  readonly #duplex: Duplex;
  readonly #pingTimer: NodeJS.Timeout;
  #unansweredPings = 0;

  constructor(duplex: Duplex, node: string, pingIntervalMs = defaultPingIntervalMs) {
    this.node = node;
    this.#duplex = duplex;
    duplex.on('error', (error) => (this.disconnectFailure ??= this.failure(error)));
    this.http2 = connect('http://agent', {
      createConnection: () => duplex,
      ...announcingProtocol({ initialWindowSize: windowBytes, enablePush: false }),
    });
    this.protocol = awaitAgentProtocol(this.http2);
    // Close the HTTP/2 session when the stream is destroyed. On a stream that isn't a socket, HTTP/2 notices errors and
    // the end of the stream by itself, but not `destroy()`.
    duplex.once('close', () => this.http2.destroy());
    this.http2.on('error', (error: Error) => (this.disconnectFailure ??= this.failure(error)));
    // The session may already have been destroyed.
    this.http2.once('connect', () => this.http2.destroyed || this.http2.setLocalWindowSize(windowBytes));
    this.#pingTimer = setInterval(() => this.#ping(pingIntervalMs), pingIntervalMs).unref();
    this.http2.once('close', () => clearInterval(this.#pingTimer));
  }

  get isOpen(): boolean {
    return (
      this.disconnectFailure === undefined && !this.http2.destroyed && !this.http2.closed && !this.#duplex.destroyed
    );
  }

  /** Whether the agent has answered the last ping. */
  get isResponsive(): boolean {
    return this.isOpen && this.#unansweredPings === 0;
  }

  /** Counts received data as a sign of life. */
  markAlive(): void {
    this.#unansweredPings = 0;
  }

  destroy(): void {
    this.http2.destroy();
    this.#duplex.destroy();
  }

  failure(error: unknown): Failure {
    if (error instanceof Failure) return error;
    return new Failure({
      reason: 'link-lost',
      what: 'the connection to the agent was lost',
      node: this.node,
      why: messageOf(error),
      next: advise`run the command again; to see which nodes answer: $ kubectl etcd status`,
      cause: error,
    });
  }

  #ping(intervalMs: number): void {
    if (this.http2.destroyed) return;
    if (this.#unansweredPings >= maxUnansweredPings) {
      const seconds = (maxUnansweredPings * intervalMs) / 1000;
      this.disconnectFailure ??= this.failure(new Error(`no response from the agent for ${seconds} s`));
      this.http2.destroy(this.disconnectFailure);
      this.#duplex.destroy();
      return;
    }
    this.#unansweredPings += 1;
    if (this.http2.connecting) return;
    this.http2.ping((error) => {
      if (error === null) this.#unansweredPings = 0;
    });
  }
}
