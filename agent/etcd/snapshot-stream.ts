import { constants, type ClientHttp2Stream } from 'node:http2';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { BufferRing, freeChunksAfterUse } from '../../core/protocol/block-buffers.ts';
import { ChunkQueue } from '../../core/protocol/chunk-queue.ts';
import { beginCall, openSession, waitForCallStatus } from '../grpc/session.ts';
import type { MemberEndpoint } from './member-client.ts';
import { SnapshotResponseDecoder } from './snapshot-blobs.ts';

/**
 * Flow-control window: large enough that etcd never waits on loopback, and small enough that a slow link uses little
 * memory.
 */
const windowBytes = 1024 * 1024;
const pieceBytes = 128 * 1024;
/**
 * Timeout for a stream that sends nothing. etcd sends the first bytes immediately, and stalls only if its disk does.
 */
export const streamIdleTimeoutMs = 30_000;

/**
 * Streams the member's database like `etcdctl snapshot save`, with back-pressure. Leaving the loop or aborting the
 * signal cancels the call.
 * @throws {Failure} `snapshot-interrupted`.
 */
export async function* streamSnapshot(
  endpoint: MemberEndpoint,
  signal: AbortSignal,
): AsyncGenerator<Buffer, void, undefined> {
  const session = openSession(endpoint, windowBytes);
  try {
    // An empty message: SnapshotRequest has no fields.
    const stream = beginCall(session, '/etcdserverpb.Maintenance/Snapshot', Buffer.alloc(0));
    const cancel = () => stream.close(constants.NGHTTP2_CANCEL);
    signal.addEventListener('abort', cancel, { once: true });
    // Don't time out while we have paused the stream for a slow reader.
    stream.setTimeout(streamIdleTimeoutMs, () => {
      if (!stream.isPaused()) stream.destroy(new Error(`etcd sent nothing for ${streamIdleTimeoutMs / 1000} s`));
    });
    // Cannot reject unobserved: this promise never rejects.
    const outcome = waitForCallStatus(stream);
    try {
      yield* coalesceChunks(stream);
      signal.throwIfAborted();
      const failed = await outcome;
      if (failed !== undefined) throw failed;
    } finally {
      signal.removeEventListener('abort', cancel);
      cancel();
    }
  } catch (thrown) {
    throw brokenStreamFailure(thrown, signal);
  } finally {
    session.destroy();
  }
}

/** The error for an incomplete snapshot: the signal's reason if we aborted it, otherwise `snapshot-interrupted`. */
export function brokenStreamFailure(thrown: unknown, signal: AbortSignal): unknown {
  if (signal.aborted) return signal.reason;
  return new Failure({
    reason: 'snapshot-interrupted',
    what: 'etcd interrupted the snapshot',
    why: messageOf(thrown),
    next: advise`see which members answer: $ kubectl etcd status; to save from another, add --node NODE`,
    cause: thrown,
  });
}

/**
 * Joins etcd's 8 KiB slices in reusable buffers: passing each slice on would cost a third of the CPU time. A piece
 * stays valid until two more have been requested.
 */
export async function* coalesceChunks(stream: ClientHttp2Stream): AsyncGenerator<Buffer, void, undefined> {
  const blobs = new SnapshotResponseDecoder();
  const buffers = new BufferRing(2, pieceBytes);
  let piece = buffers.next();
  let filledBytes = 0;
  for await (const chunk of freeChunksAfterUse(arrivingOn(stream)))
    for (const blob of blobs.push(chunk))
      for (let at = 0; at < blob.length;) {
        const copiedBytes = blob.copy(piece, filledBytes, at);
        at += copiedBytes;
        filledBytes += copiedBytes;
        if (filledBytes < pieceBytes) continue;
        yield piece;
        piece = buffers.next();
        filledBytes = 0;
      }
  blobs.end();
  if (filledBytes > 0) yield piece.subarray(0, filledBytes);
}

function arrivingOn(stream: ClientHttp2Stream): ChunkQueue {
  const arriving = new ChunkQueue(stream, () => stream.close(constants.NGHTTP2_CANCEL));
  stream.once('end', () => arriving.end());
  stream.once('error', (error) => arriving.fail(error));
  stream.once('close', () => arriving.fail(new Error('the connection was closed before the call was complete')));
  return arriving;
}
