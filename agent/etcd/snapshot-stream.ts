import { constants, type ClientHttp2Stream } from 'node:http2';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { BufferRing, freeChunksAfterUse } from '../../core/protocol/block-buffers.ts';
import { ChunkQueue } from '../../core/protocol/chunk-queue.ts';
import { beginCall, openSession, waitForCallStatus } from '../grpc/session.ts';
import type { MemberEndpoint } from './member-client.ts';
import { admitReader } from './watch-member.ts';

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
  caller: AbortSignal,
): AsyncGenerator<Buffer, void, undefined> {
  const ended = new AbortController();
  const signal = AbortSignal.any([caller, ended.signal]);
  using lease = await admitReader(endpoint, { end: (failure) => ended.abort(failure) }, caller);
  signal.throwIfAborted();
  const session = openSession(endpoint, windowBytes);
  try {
    // An empty message: SnapshotRequest has no fields.
    const stream = beginCall(session, '/etcdserverpb.Maintenance/Snapshot', Buffer.alloc(0));
    const cancel = () => {
      stream.close(constants.NGHTTP2_CANCEL);
      session.destroy();
      lease?.[Symbol.dispose]();
    };
    signal.addEventListener('abort', cancel, { once: true });
    // Don't time out while we have paused the stream for a slow reader.
    stream.setTimeout(streamIdleTimeoutMs, () => {
      if (!stream.isPaused()) stream.destroy(new Error(`etcd sent nothing for ${streamIdleTimeoutMs / 1000} s`));
    });
    // Cannot reject unobserved: this promise never rejects.
    const outcome = waitForCallStatus(stream);
    try {
      for await (const piece of coalesceChunks(stream)) {
        yield piece;
        lease?.touch();
      }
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
  if (thrown instanceof Failure && thrown.reason === 'snapshot-interrupted') return thrown;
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

// Extracts the blobs from a gRPC stream of SnapshotResponse messages, as slices of the received chunks. Checks lengths
// first, so that a peer that isn't etcd can't make us allocate memory.

/** etcd sends 32 KiB per message; gRPC's default limit is 4 MiB. */
const largestMessageBytes = 64 * 1024 * 1024;
const blobField = 3;

type Expecting = 'envelope' | 'tag' | 'varint' | 'length' | 'blob' | 'skipped';

export class SnapshotResponseDecoder {
  #expecting: Expecting = 'envelope';
  #envelope = Buffer.alloc(5);
  #envelopeBytes = 0;
  /** Bytes left in the current message, and in the current length-delimited field. */
  #messageLeft = 0;
  #fieldLeft = 0;
  #number = 0;
  #shift = 1;
  #field = 0;

  /** @throws {Error} if the bytes aren't a gRPC stream of SnapshotResponse. */
  *push(chunk: Buffer): Generator<Buffer, void, undefined> {
    let at = 0;
    while (at < chunk.length) {
      if (this.#expecting === 'blob' || this.#expecting === 'skipped') {
        const slice = chunk.subarray(at, at + this.#fieldLeft);
        at += slice.length;
        this.#consumeField(slice.length);
        if (this.#field === blobField) yield slice;
      } else {
        this.#byte(chunk.readUInt8(at));
        at += 1;
      }
    }
  }

  /** @throws {Error} when the stream stopped inside a message. */
  end(): void {
    if (this.#expecting !== 'envelope' || this.#envelopeBytes !== 0)
      throw new Error('the stream stopped inside a message');
  }

  #byte(byte: number): void {
    if (this.#expecting === 'envelope') return this.#envelopeByte(byte);
    this.#spend(1);
    if (this.#shift > 2 ** 63) throw new Error('a number in a snapshot message is too long');
    this.#number += (byte & 0x7f) * this.#shift;
    this.#shift *= 128;
    if (byte < 0x80) this.#numberRead();
    else if (this.#messageLeft === 0) throw new Error('a snapshot message ends inside a number');
  }

  #envelopeByte(byte: number): void {
    this.#envelope[this.#envelopeBytes] = byte;
    this.#envelopeBytes += 1;
    if (this.#envelopeBytes < this.#envelope.length) return;
    if (this.#envelope[0] !== 0) throw new Error('etcd sent an unrequested compressed message');
    this.#messageLeft = this.#envelope.readUInt32BE(1);
    if (this.#messageLeft > largestMessageBytes) throw new Error(`a snapshot message of ${this.#messageLeft} bytes`);
    this.#envelopeBytes = 0;
    this.#expect(this.#messageLeft === 0 ? 'envelope' : 'tag');
  }

  #numberRead(): void {
    const number = this.#number;
    if (this.#expecting === 'tag') {
      this.#field = Math.floor(number / 8);
      const wireType = number % 8;
      if (wireType !== 0 && wireType !== 2) throw new Error(`a field of wire type ${wireType} in a snapshot message`);
      if (this.#messageLeft === 0) throw new Error('a snapshot message ends after a tag');
      this.#expect(wireType === 2 ? 'length' : 'varint');
    } else if (this.#expecting === 'length') {
      if (number > this.#messageLeft) throw new Error('a field of a snapshot message is longer than the message');
      this.#fieldLeft = number;
      this.#expect(number === 0 ? this.#next() : this.#field === blobField ? 'blob' : 'skipped');
    } else {
      this.#expect(this.#next());
    }
  }

  #consumeField(lengthBytes: number): void {
    this.#fieldLeft -= lengthBytes;
    this.#spend(lengthBytes);
    if (this.#fieldLeft === 0) this.#expect(this.#next());
  }

  #spend(lengthBytes: number): void {
    this.#messageLeft -= lengthBytes;
  }

  #next(): Expecting {
    return this.#messageLeft === 0 ? 'envelope' : 'tag';
  }

  #expect(what: Expecting): void {
    this.#expecting = what;
    this.#number = 0;
    this.#shift = 1;
  }
}
