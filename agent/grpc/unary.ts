import type { ClientHttp2Session, ClientHttp2Stream } from 'node:http2';
import type { PackageDefinition } from '@grpc/proto-loader';
import { messageOf } from '../../core/failure.ts';
import { noAnswerError } from '../../core/protocol/no-answer.ts';
import { beginCall, GrpcError, grpcStatus, waitForCallStatus, type GrpcTarget, openSession } from './session.ts';

const windowBytes = 256 * 1024;
/** Size limit for a reply. For comparison, a node's container list is tens of kilobytes. */
const largestReplyBytes = 16 * 1024 * 1024;
const envelopeBytes = 5;

/** Unary calls to one endpoint: a deadline for each call, and no retries. Reconnects with the next call after the connection was lost. */
export class UnaryGrpcClient implements Disposable {
  readonly #target: GrpcTarget;
  readonly #definitions: PackageDefinition;
  #held: ReturnType<typeof holdSession> | undefined;

  constructor(options: GrpcTarget & { readonly definitions: PackageDefinition }) {
    this.#target = options;
    this.#definitions = options.definitions;
  }

  /** Calls once, and waits at most `timeoutMs`. @returns the undecoded reply. @throws {GrpcError}. */
  async call(service: string, method: string, request: object, timeoutMs: number): Promise<unknown> {
    const definition = this.#method(service, method);
    const stream = beginCall(this.#openSession(), definition.path, definition.requestSerialize(request));
    const late = setTimeout(() => stream.destroy(noAnswerError(timeoutMs)), timeoutMs);
    try {
      // Cannot reject unobserved: this promise never rejects.
      const outcome = waitForCallStatus(stream);
      const [reply, failed] = [await readReply(stream), await outcome];
      if (failed !== undefined) throw failed;
      return definition.responseDeserialize(reply);
    } catch (thrown) {
      if (thrown instanceof GrpcError || !(thrown instanceof Error)) throw thrown;
      throw new GrpcError(grpcStatus.unavailable, messageOf(thrown), thrown);
    } finally {
      clearTimeout(late);
      stream.close();
    }
  }

  [Symbol.dispose](): void {
    this.#held?.[Symbol.dispose]();
    this.#held = undefined;
  }

  #openSession(): ClientHttp2Session {
    if (this.#held === undefined || !isOpen(this.#held.session)) this.#held = holdSession(this.#target, windowBytes);
    return this.#held.session;
  }

  #method(service: string, method: string) {
    const found = this.#definitions[service];
    if (found === undefined || 'type' in found || found[method] === undefined)
      throw new TypeError(`${service} has no method ${method} among the definitions`);
    return found[method];
  }
}

/** The reply's single message. Empty if the server sent none; the status then has the reason. */
async function readReply(stream: ClientHttp2Stream): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let gathered = 0;
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    gathered += chunk.length;
    if (gathered > largestReplyBytes)
      throw new GrpcError(grpcStatus.resourceExhausted, `a reply of more than ${largestReplyBytes} bytes`);
  }
  const bytes = Buffer.concat(chunks, gathered);
  if (bytes.length === 0) return bytes;
  if (bytes.length < envelopeBytes || bytes[0] !== 0 || bytes.readUInt32BE(1) !== bytes.length - envelopeBytes)
    throw new Error('the reply is not a single gRPC message');
  return bytes.subarray(envelopeBytes);
}

// An inspection has twenty questions for etcd, and a handshake costs both sides more than an answer.

/** Short, because only a new connection shows that etcd still accepts connections and our certificate. */
const sharedForMs = 1_500;

const recent = new Map<string, { readonly session: ClientHttp2Session; readonly hold: () => Disposable }>();

/** Opens a connection, or joins a recent one if the target allows that. It closes when its last user releases it. */
function holdSession(target: GrpcTarget, windowBytes: number): { readonly session: ClientHttp2Session } & Disposable {
  const {
    url,
    credentials: { ca, certificate, key, serverName },
    isShared = false,
  } = target;
  const name = [url, serverName, ca, certificate, key].join('\0');
  const found = isShared ? recent.get(name) : undefined;
  if (found !== undefined && isOpen(found.session)) return { session: found.session, ...found.hold() };
  const session = openSession(target, windowBytes);
  let users = 0;
  const hold = () => {
    users += 1;
    return {
      [Symbol.dispose]: () => {
        users -= 1;
        if (users === 0) session.destroy();
      },
    };
  };
  if (isShared) {
    const held = hold();
    recent.set(name, { session, hold });
    setTimeout(() => {
      if (recent.get(name)?.session === session) recent.delete(name);
      held[Symbol.dispose]();
    }, sharedForMs).unref();
  }
  return { session, ...hold() };
}

function isOpen({ closed, destroyed }: ClientHttp2Session): boolean {
  return !closed && !destroyed;
}
