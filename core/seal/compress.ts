/** zstd and gzip: blocks that are compressed at once, and node:zlib's streams to read them, driven by hand: what reuses its buffers must know when a piece has been taken. */
import type { Transform } from 'node:stream';
import { promisify } from 'node:util';
import { constants, createGunzip, createZstdCompress, createZstdDecompress, gzip } from 'node:zlib';
import type { Gunzip, ZlibOptions, ZstdDecompress } from 'node:zlib';
import { Failure, messageOf, systemCode } from '../failure.ts';
import { BlockBuffers, freeBuffer } from '../protocol/block-buffers.ts';
import type { ByteReader } from './byte-reader.ts';
import { sealDamaged } from './damage.ts';
import { isZstd } from './magic.ts';

/** What zlib hands over at once: its default of 16 KiB takes a turn of the event loop and another thread for each. */
const pieceBytes = 256 * 1024;

/** Each block is a frame or a member of its own, so that two are compressed at once. Smaller ones would take more room: DESIGN.md. */
const blockBytes = 4 * 1024 * 1024;
/** One is filled while the others are compressed. */
const blocks = 3;

/** Compresses the bytes, on other threads. `meanwhile` has each piece before the next is asked for; what is yielded holds until then, too. */
export async function* compress(
  plain: AsyncIterable<Buffer>,
  { kind, meanwhile }: { readonly kind: 'zstd' | 'gzip'; readonly meanwhile: (piece: Buffer) => void },
): AsyncGenerator<Buffer, void, undefined> {
  using zstds = new ZstdFrames();
  const buffers = new BlockBuffers(blocks, blockBytes);
  const underWay: Promise<readonly Buffer[]>[] = [];
  const begin = (block: Buffer) => {
    const compressing = kind === 'zstd' ? zstds.compress(block) : gzipMember(block);
    // Raised where it is waited for, or not at all where the source has failed.
    compressing.catch(() => undefined);
    underWay.push(compressing);
  };
  let block = buffers.next();
  let filledBytes = 0;
  for await (const piece of plain) {
    meanwhile(piece);
    for (let at = 0; at < piece.length;) {
      const copiedBytes = piece.copy(block, filledBytes, at);
      at += copiedBytes;
      filledBytes += copiedBytes;
      if (filledBytes < blockBytes) continue;
      begin(block);
      if (underWay.length === blocks) yield* givingBack((await underWay.shift()) ?? []);
      block = buffers.next();
      filledBytes = 0;
    }
  }
  // Of nothing a frame as well: a file without any would be no file of zstd's.
  begin(block.subarray(0, filledBytes));
  for (const compressing of underWay) yield* givingBack(await compressing);
  buffers.free();
}

/** zlib fills one buffer after the other, and gives out what it has: with what ends in one all of it has been read. Left to V8, sixty megabytes of them would wait. */
function* givingBack(pieces: readonly Buffer[]): Generator<Buffer, void, undefined> {
  for (const piece of pieces) {
    yield piece;
    if (piece.byteOffset + piece.length === piece.buffer.byteLength) freeBuffer(piece);
  }
}

/** Two contexts in turns, used again for each block: made anew they would cost as much as to compress it, most of it for V8, which sees memory come and go. */
class ZstdFrames implements Disposable {
  readonly #contexts: { readonly transform: Transform; pieces: Buffer[] }[] = [];
  #turn = 0;

  compress(block: Buffer): Promise<readonly Buffer[]> {
    const context = (this.#contexts[this.#turn] ??= this.#begin());
    this.#turn = 1 - this.#turn;
    return written(context.transform, block).then(() => context.pieces.splice(0));
  }

  #begin() {
    const params = {
      [constants.ZSTD_c_compressionLevel]: 3,
      // `zstd -t` alone finds damage then.
      [constants.ZSTD_c_checksumFlag]: 1,
      // All of a block lies in it.
      [constants.ZSTD_c_windowLog]: Math.log2(blockBytes),
    };
    // Each write is a frame.
    const transform = createZstdCompress({ chunkSize: pieceBytes, flush: constants.ZSTD_e_end, params });
    const pieces: Buffer[] = [];
    // Whoever writes is told of an error.
    transform.on('data', (piece: Buffer) => pieces.push(piece)).on('error', () => undefined);
    return { transform, pieces };
  }

  [Symbol.dispose](): void {
    for (const { transform } of this.#contexts) transform.destroy();
  }
}

async function gzipMember(block: Buffer): Promise<readonly Buffer[]> {
  return [await promisify<Buffer, ZlibOptions, Buffer>(gzip)(block, { chunkSize: pieceBytes })];
}

/** pzstd and seekable files have a frame for each MiB or so; one that is all frames and no content would take for ever. */
const mostFrames = 100_000;

/** Decompresses all frames or members, like zstd and gzip. @throws {Failure} `seal-damaged`, also for trailing data; `seal-window-too-large`. */
export async function* decompress(reader: ByteReader, kind: 'zstd' | 'gzip'): AsyncGenerator<Buffer, void, undefined> {
  for (let frames = 0; frames < mostFrames; frames++) {
    const transform =
      kind === 'zstd' ? createZstdDecompress({ chunkSize: pieceBytes }) : createGunzip({ chunkSize: pieceBytes });
    try {
      yield* throughTransform(transform, () => feedUntilEnd(reader, transform));
    } catch (thrown) {
      throw notFromZlib(thrown) ? thrown : undecodable(kind, thrown);
    }
    const behind = await reader.peek(4);
    if (behind.length === 0) return;
    // node:zlib stops without a word behind the first frame of a piece. gzip's further members it does read by itself.
    if (kind === 'gzip' || !isZstd(behind))
      throw sealDamaged(`there is extra data after the end of the ${kind} stream`);
  }
  throw sealDamaged(`it has more than ${mostFrames} frames`);
}

/** Ends with the bytes, or where zlib takes no more of them: it has ended its side then, and what it left is put back. */
async function feedUntilEnd(reader: ByteReader, transform: Gunzip | ZstdDecompress): Promise<void> {
  let fedBytes = 0;
  let piece = await reader.next();
  while (piece !== undefined) {
    const writing = written(transform, piece);
    writing.catch(() => undefined);
    fedBytes += piece.length;
    const next = await reader.next();
    await writing;
    const leftBytes = fedBytes - transform.bytesWritten;
    if (leftBytes > 0) {
      reader.unread(piece.subarray(piece.length - leftBytes), ...(next === undefined ? [] : [next]));
      return;
    }
    piece = next;
  }
  transform.end();
}

/** What comes out while `feed` puts in; a failure of either ends both, and so does a reader who leaves. */
async function* throughTransform(
  transform: Transform,
  feed: () => Promise<void>,
): AsyncGenerator<Buffer, void, undefined> {
  const fed = feed().catch((thrown: unknown) => {
    transform.destroy(thrown instanceof Error ? thrown : new Error(String(thrown)));
  });
  try {
    for await (const piece of transform) yield piece as Buffer;
  } finally {
    transform.destroy();
    await fed;
  }
}

/** Rejects as well when the stream is destroyed meanwhile: then nobody calls back. */
function written(transform: Transform, piece: Buffer): Promise<void> {
  return new Promise((resolve, reject) => {
    const onClose = () => reject(new Error('the output is no longer being read'));
    transform.once('close', onClose);
    transform.write(piece, (error) => {
      transform.off('close', onClose);
      if (error) reject(error);
      else resolve();
    });
  });
}

function notFromZlib(thrown: unknown): boolean {
  return !/^(Z_|ZSTD_)/.test(systemCode(thrown) ?? '');
}

function undecodable(kind: 'zstd' | 'gzip', thrown: unknown): Failure {
  if (systemCode(thrown) === 'ZSTD_error_frameParameter_windowTooLarge')
    return new Failure({
      reason: 'seal-window-too-large',
      what: 'the snapshot was compressed with a window larger than 128 MiB',
      why: messageOf(thrown),
      next: 'first decompress it: zstd -d --long=31 FILE',
      cause: thrown,
    });
  return sealDamaged(`${kind}: ${messageOf(thrown)}`, thrown);
}
