import type { ClientHttp2Session, ClientHttp2Stream } from 'node:http2';
import { messageOf } from '../../base/errors/failure.ts';
import { noAnswerError } from '../../base/protocol/no-answer.ts';
import type { ProtoDefinitions } from './definitions.ts';
import { beginCall, GrpcError, grpcStatus, waitForCallStatus, type GrpcTarget, openSession } from './session.ts';

const windowBytes = 256 * 1024;
/** Size limit for a reply. For comparison, a node's container list is tens of kilobytes. */
const defaultMaxReplyBytes = 16 * 1024 * 1024;
const envelopeBytes = 5;

/** Unary calls to one endpoint: a deadline for each call, and no retries. Reconnects with the next call after the connection was lost. */
export class UnaryGrpcClient implements Disposable {
  readonly #target: GrpcTarget;
  readonly #definitions: ProtoDefinitions;
  readonly #maxReplyBytes: number;
  #sessionHandle: ReturnType<typeof acquireSession> | undefined;

  constructor(options: GrpcTarget & { readonly definitions: ProtoDefinitions; readonly maxReplyBytes?: number }) {
    this.#target = options;
    this.#definitions = options.definitions;
    this.#maxReplyBytes = options.maxReplyBytes ?? defaultMaxReplyBytes;
  }

  /** Calls once, and waits at most `timeoutMs`. @returns the undecoded reply. @throws {GrpcError}. */
  async call(service: string, method: string, request: object, timeoutMs: number): Promise<unknown> {
    const definition = this.#definitions(service, method);
    const reply = await this.send(definition.path, definition.encodeRequest(request), timeoutMs);
    try {
      return definition.decodeReply(reply);
    } catch (error) {
      throw new GrpcError(grpcStatus.unavailable, messageOf(error), error);
    }
  }

  /** Like `call`, with messages that are already encoded. */
  async send(path: string, message: Uint8Array, timeoutMs: number): Promise<Buffer> {
    const { dialer, relay } = this.#target;
    if (relay !== undefined) return await relay(path, message, timeoutMs);
    const headers = dialer === undefined ? this.#target.headers : await dialer.headers();
    const session = dialer === undefined ? this.#openSession() : await dialer.shared();
    const stream = beginCall(session, path, message, headers);
    const limitMs = Math.min(timeoutMs, dialer?.maxCallMs ?? Infinity);
    const timer = setTimeout(() => stream.destroy(noAnswerError(limitMs)), limitMs);
    try {
      // Cannot reject unobserved: this promise never rejects.
      const pendingStatus = waitForCallStatus(stream);
      const [reply, callError] = [await readReply(stream, this.#maxReplyBytes), await pendingStatus];
      if (callError !== undefined) throw callError;
      return reply;
    } catch (error) {
      if (error instanceof GrpcError) throw error;
      throw new GrpcError(grpcStatus.unavailable, messageOf(error), error);
    } finally {
      clearTimeout(timer);
      stream.close();
    }
  }

  [Symbol.dispose](): void {
    this.#sessionHandle?.[Symbol.dispose]();
    this.#sessionHandle = undefined;
  }

  #openSession(): ClientHttp2Session {
    if (this.#sessionHandle === undefined || !isOpen(this.#sessionHandle.session)) {
      this.#sessionHandle = acquireSession(this.#target, windowBytes);
    }
    return this.#sessionHandle.session;
  }
}

/** The reply's single message. Empty if the server sent none; the status then has the reason. */
async function readReply(stream: ClientHttp2Stream, maxReplyBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let totalBytes = 0;
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    totalBytes += chunk.length;
    if (totalBytes > maxReplyBytes) {
      throw new GrpcError(grpcStatus.resourceExhausted, `a reply of more than ${maxReplyBytes} bytes`);
    }
  }
  const bytes = Buffer.concat(chunks, totalBytes);
  if (bytes.length === 0) return bytes;
  if (bytes.length < envelopeBytes || bytes[0] !== 0 || bytes.readUInt32BE(1) !== bytes.length - envelopeBytes) {
    throw new Error('the reply is not a single gRPC message');
  }
  return bytes.subarray(envelopeBytes);
}

/**
 * How long a connection may be reused. Kept short, because only a new connection proves that etcd still accepts
 * connections and trusts our certificate.
 */
const sessionReuseMs = 1_500;

const recentSessions = new Map<string, { readonly session: ClientHttp2Session; readonly hold: () => Disposable }>();

/**
 * Opens a connection, or reuses a recent connection if the target has `isShared` set. The connection closes when its
 * last user releases it. Reuse pays off because an inspection makes about twenty calls to etcd, and a TLS handshake
 * costs more than a call.
 */
function acquireSession(
  target: GrpcTarget,
  windowBytes: number,
): { readonly session: ClientHttp2Session } & Disposable {
  const {
    url,
    credentials: { ca, certificate, key, serverName },
    isShared = false,
  } = target;
  const cacheKey = [url, serverName, ca, certificate, key].join('\0');
  const sharedSession = isShared ? recentSessions.get(cacheKey) : undefined;
  if (sharedSession !== undefined && isOpen(sharedSession.session)) {
    return { session: sharedSession.session, ...sharedSession.hold() };
  }
  const session = openSession(target, windowBytes);
  let referenceCount = 0;
  const addReference = () => {
    referenceCount += 1;
    return {
      [Symbol.dispose]: () => {
        referenceCount -= 1;
        if (referenceCount === 0) session.destroy();
      },
    };
  };
  if (isShared) {
    // An idle connection must not delay the agent's exit. During a call, the call's timer keeps the agent alive.
    session.unref();
    const cacheReference = addReference();
    recentSessions.set(cacheKey, { session, hold: addReference });
    setTimeout(() => {
      if (recentSessions.get(cacheKey)?.session === session) recentSessions.delete(cacheKey);
      cacheReference[Symbol.dispose]();
    }, sessionReuseMs).unref();
  }
  return { session, ...addReference() };
}

function isOpen({ closed, destroyed }: ClientHttp2Session): boolean {
  return !closed && !destroyed;
}
