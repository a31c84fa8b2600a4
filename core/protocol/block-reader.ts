import { promisify } from 'node:util';
import { zstdDecompress } from 'node:zlib';
import { advise, Failure } from '../failure.ts';
import { BufferRing, freeBuffer } from './block-buffers.ts';
import { blockBytes, blockKind, blockHeaderBytes } from './block-format.ts';
import { decodeJson, type DecodeErrorContext } from './decode.ts';
import { failureFromRecord } from './failure-record.ts';
import { failureRecord, blockStreamTrailer, type BlockStreamTrailer } from './messages.ts';

const decompress = promisify(zstdDecompress);

interface Block {
  readonly kind: number;
  readonly stored: Buffer;
  readonly plainBytes: number;
}

/**
 * Decodes a stream of blocks. Each chunk is valid until two more have been requested. The caller checks the sha256.
 * @throws {Failure} the sender's failure; `stream-cut`; `stream-damaged`.
 */
export async function* readBlocks(
  chunks: AsyncIterable<Buffer>,
  from: DecodeErrorContext,
): AsyncGenerator<Buffer, BlockStreamTrailer, undefined> {
  let lengthBytes = 0;
  let unpacked: Buffer | undefined;
  for await (const { kind, stored, plainBytes } of splitBlocks(chunks, from)) {
    if (kind === blockKind.end) return checkedEnd(stored, lengthBytes, from);
    if (kind === blockKind.failure)
      throw failureFromRecord(decodeJson(failureRecord, stored.toString(), from), from.node);
    const plain = kind === blockKind.zstd ? await unpack(stored, plainBytes, from) : stored;
    if (plain.length !== plainBytes) throw damaged(from, "a block's length is wrong");
    lengthBytes += plain.length;
    yield plain;
    if (unpacked !== undefined) freeBuffer(unpacked);
    unpacked = kind === blockKind.zstd ? plain : undefined;
  }
  throw new Failure({
    reason: 'stream-cut',
    what: `${from.what} was interrupted after ${lengthBytes} bytes`,
    node: from.node,
    next: advise`run the command again; the partial data was deleted`,
  });
}

async function* splitBlocks(
  chunks: AsyncIterable<Buffer>,
  from: DecodeErrorContext,
): AsyncGenerator<Block, void, undefined> {
  const bodies = new BufferRing(2, blockBytes);
  const head = Buffer.alloc(blockHeaderBytes);
  let stored: Buffer | undefined;
  let filledBytes = 0;
  for await (const chunk of chunks)
    for (let at = 0; at < chunk.length;) {
      const target = stored ?? head;
      const copiedBytes = chunk.copy(target, filledBytes, at);
      at += copiedBytes;
      filledBytes += copiedBytes;
      if (filledBytes < target.length) continue;
      filledBytes = 0;
      if (stored === undefined) {
        stored = bodies.next(storedBytesOf(head, from));
      } else {
        yield { kind: head.readUInt8(0), stored, plainBytes: head.readUInt32BE(5) };
        stored = undefined;
      }
    }
}

function storedBytesOf(head: Buffer, from: DecodeErrorContext): number {
  const storedBytes = head.readUInt32BE(1);
  const sizes = [storedBytes, head.readUInt32BE(5)];
  if (head.readUInt8(0) > blockKind.failure || sizes.some((bytes) => bytes === 0 || bytes > blockBytes))
    throw damaged(from, 'a block has an invalid header');
  return storedBytes;
}

async function unpack(stored: Buffer, plainBytes: number, from: DecodeErrorContext) {
  try {
    // Decompress into a single chunk that is slightly too large. Without the slack, zlib allocates a second chunk just
    // to find the end.
    return await decompress(stored, { maxOutputLength: Math.max(1, plainBytes), chunkSize: plainBytes + 64 });
  } catch (cause) {
    throw damaged(from, 'cannot decompress a block', cause);
  }
}

function checkedEnd(text: Buffer, lengthBytes: number, from: DecodeErrorContext): BlockStreamTrailer {
  const end = decodeJson(blockStreamTrailer, text.toString(), from);
  if (end.lengthBytes !== lengthBytes) throw damaged(from, `received ${lengthBytes} of ${end.lengthBytes} bytes`);
  return end;
}

function damaged(from: DecodeErrorContext, why: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'stream-damaged',
    what: `${from.what} was damaged in transit`,
    node: from.node,
    why,
    next: advise`run the command again; the partial data was deleted`,
    cause,
  });
}
