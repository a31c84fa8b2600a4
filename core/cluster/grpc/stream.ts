import type { ClientHttp2Session } from 'node:http2';
import { messageOf } from '../../base/errors/failure.ts';
import { noAnswerError } from '../../base/protocol/no-answer.ts';
import type { ProtoDefinitions } from './definitions.ts';
import { beginCall, connectForStream, GrpcError, grpcStatus, waitForCallStatus, type GrpcTarget } from './session.ts';

const windowBytes = 1024 * 1024;
const envelopeBytes = 5;
/** etcd closes the connection of a client that pings more often than every five seconds. */
const pingIntervalMs = 10_000;

interface StreamCall {
  readonly service: string;
  readonly method: string;
  readonly headers: Record<string, string>;
  readonly signal: AbortSignal;
}

/**
 * Sends one request, and yields the undecoded replies of a call that never ends by itself. Returns when the signal
 * aborts. @throws {GrpcError}
 */
export async function* streamReplies(
  target: GrpcTarget & { readonly definitions: ProtoDefinitions },
  { service, method, headers: callHeaders, signal }: StreamCall,
  request: object,
): AsyncGenerator<unknown, void, undefined> {
  const { path, encodeRequest, decodeReply } = target.definitions(service, method);
  const { session, headers } = await connectForStream(target, windowBytes);
  const close = () => session.destroy();
  signal.addEventListener('abort', close);
  try {
    signal.throwIfAborted();
    using _pings = closeWhenSilent(session);
    const stream = beginCall(session, path, encodeRequest(request), { ...headers, ...callHeaders }, 'stays-open');
    // Cannot reject unobserved: this promise never rejects.
    const pendingStatus = waitForCallStatus(stream);
    for await (const message of splitMessages(stream)) yield decodeReply(message);
    throw (await pendingStatus) ?? new Error('the server ended the call');
  } catch (error) {
    if (signal.aborted) return;
    throw error instanceof GrpcError ? error : new GrpcError(grpcStatus.unavailable, messageOf(error), error);
  } finally {
    signal.removeEventListener('abort', close);
    close();
  }
}

/** A machine that loses power doesn't close its connections, so without pings it would just look idle. */
function closeWhenSilent(session: ClientHttp2Session): Disposable {
  let hasAnswered = true;
  return setInterval(() => {
    if (!hasAnswered) session.destroy(noAnswerError(pingIntervalMs));
    hasAnswered = false;
    if (!session.destroyed) session.ping(() => (hasAnswered = true));
  }, pingIntervalMs);
}

async function* splitMessages(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
  let [chunks, sizeBytes, neededBytes]: [Buffer[], number, number] = [[], 0, envelopeBytes];
  for await (const chunk of source) {
    chunks.push(chunk);
    sizeBytes += chunk.length;
    if (sizeBytes < neededBytes) continue;
    let rest = Buffer.concat(chunks);
    for (;;) {
      neededBytes = envelopeBytes + (rest.length < envelopeBytes ? 0 : rest.readUInt32BE(1));
      if (rest.length < neededBytes) break;
      yield rest.subarray(envelopeBytes, neededBytes);
      rest = rest.subarray(neededBytes);
    }
    [chunks, sizeBytes] = [[rest], rest.length];
  }
}
