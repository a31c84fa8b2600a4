/**
 * Exposes the standard input and output of a process in a pod as a Duplex, over the API server's exec WebSocket.
 *
 * Built on `ws` because client-node's Exec has no back-pressure (300 MiB through it cost 554 MB of memory), never
 * settles when the socket dies, and loses errors. In Kubernetes' channel protocol, the first byte of each message names
 * its channel. We use only the v4 subset: v5's half-close of standard input is unnecessary, because the HTTP/2 inside
 * signals its own end.
 */
import type { ClientRequest, IncomingMessage, RequestOptions } from 'node:http';
import { Duplex } from 'node:stream';
import { WebSocket } from 'ws';
import { advise, Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { freeBuffer } from '../../../core/base/protocol/block-buffers.ts';
import { execRefusedFailure, remoteExitFailure, connectionLostFailure } from './link-failure.ts';

export interface ExecTarget {
  /** The exec subresource with its query, as a wss URL. */
  readonly url: string;
  /** TLS options, headers and HTTP agent from the kubeconfig. */
  readonly options: RequestOptions;
  readonly node: string;
  /** Why the pod wasn't ready when it was listed. */
  readonly podState?: string | undefined;
}

const protocols = ['v5.channel.k8s.io', 'v4.channel.k8s.io'];
const channelIds = { stdin: 0, stdout: 1, stderr: 2, status: 3 } as const;
/**
 * Pings stop proxies and load balancers from closing an idle connection. Three unanswered pings mean the peer is gone.
 */
const pingIntervalMs = 4_000;
const maxStderrBytes = 4_096;

/**
 * Opens an exec stream. Resolves when the API server has accepted the exec.
 * @throws {Failure} `unauthorized`, `forbidden`, `agent-gone`, `exec-refused`, `api-unreachable`.
 */
export async function openExecStream(target: ExecTarget, signal: AbortSignal): Promise<Duplex> {
  signal.throwIfAborted();
  const socket = new WebSocket(target.url, protocols, {
    ...target.options,
    perMessageDeflate: false,
    maxPayload: 16 * 1024 * 1024,
  });
  await new Promise<void>((resolve, reject) => {
    const abort = () => {
      reject(signal.reason instanceof Error ? signal.reason : new Error('aborted'));
      socket.terminate();
    };
    signal.addEventListener('abort', abort, { once: true });
    // The signal (often a timeout) covers only the opening; it must not abort the open stream.
    socket.once('open', () => signal.removeEventListener('abort', abort));
    // Pause until listeners are attached, or a message that arrives with the handshake (such as an exit status) is
    // lost.
    socket.once('open', () => socket.pause());
    socket.once('open', resolve);
    socket.on('error', (cause) =>
      reject(
        new Failure({
          reason: 'api-unreachable',
          what: "cannot reach the API server to exec into the agent's pod",
          why: messageOf(cause),
          next: advise`check whether it answers: $ kubectl get --raw /readyz`,
          cause,
        }),
      ),
    );
    socket.once('unexpected-response', (_request: ClientRequest, response: IncomingMessage) => {
      void execRefusedFailure(response, target.node).then(reject, reject);
    });
  });
  return new ExecStream(socket, target);
}

class ExecStream extends Duplex {
  readonly #socket: WebSocket;
  readonly #node: string;
  readonly #podState: string | undefined;
  readonly #pingTimer: NodeJS.Timeout;
  #unansweredPings = 0;
  #isReading = true;
  #hasOutput = false;
  #stderr = Buffer.alloc(0);

  constructor(socket: WebSocket, { node, podState }: ExecTarget) {
    super({ allowHalfOpen: false, highWaterMark: 256 * 1024 });
    this.#socket = socket;
    this.#node = node;
    this.#podState = podState;
    socket.binaryType = 'nodebuffer';
    socket.on('message', (data: Buffer) => this.#handleMessage(data));
    socket.on('close', () => this.destroy(connectionLostFailure(node, this.#stderr.toString())));
    socket.on('pong', () => (this.#unansweredPings = 0));
    this.#pingTimer = setInterval(() => this.#ping(), pingIntervalMs);
    socket.resume();
  }

  override _read(): void {
    this.#isReading = true;
    this.#socket.resume();
  }

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: (error?: Error | null) => void): void {
    // Until the first output arrives, delay writes by two turns of the event loop, which guarantees a socket read
    // first. If the kubelet refuses the exec, the API server sends the reason and closes the socket. Writing first
    // would fail with EPIPE, and discard the unread reason.
    if (this.#hasOutput) this.#send(chunk, done);
    else setImmediate(() => setImmediate(() => this.#send(chunk, done)));
  }

  #send(chunk: Buffer, done: (error?: Error | null) => void): void {
    if (this.#socket.readyState !== WebSocket.OPEN) {
      return done(connectionLostFailure(this.#node, this.#stderr.toString()));
    }
    const message = Buffer.concat([Buffer.of(channelIds.stdin), chunk]);
    this.#socket.send(message, { binary: true }, (error) => {
      freeBuffer(message);
      done(error ?? null);
    });
  }

  override _final(done: (error?: Error | null) => void): void {
    this.#socket.close();
    done();
  }

  override _destroy(error: Error | null, done: (error?: Error | null) => void): void {
    clearInterval(this.#pingTimer);
    // Skip the closing handshake, so that an unresponsive peer can't keep the process alive.
    this.#socket.terminate();
    done(error);
  }

  #handleMessage(data: Buffer): void {
    this.#unansweredPings = 0;
    const body = data.subarray(1);
    if (data[0] === channelIds.stdout) {
      this.#hasOutput ||= body.length > 0;
      if (body.length > 0 && !this.push(body)) {
        this.#isReading = false;
        this.#socket.pause();
      }
    } else if (data[0] === channelIds.stderr) {
      this.#stderr = Buffer.concat([this.#stderr, body]).subarray(-maxStderrBytes);
    } else if (data[0] === channelIds.status) {
      this.destroy(remoteExitFailure(body.toString(), this.#stderr.toString(), this.#node, this.#podState));
    }
  }

  #ping(): void {
    // Don't ping while reading is paused. The pongs would stay unread in the socket, and the peer would seem dead.
    if (!this.#isReading) return;
    if (this.#unansweredPings >= 3) {
      return void this.destroy(connectionLostFailure(this.#node, `no response for ${(3 * pingIntervalMs) / 1000} s`));
    }
    this.#unansweredPings += 1;
    this.#socket.ping();
  }
}
