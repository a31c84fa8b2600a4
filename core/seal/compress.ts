/**
 * zstd and gzip. Compression works on whole blocks. Decompression drives node:zlib's streams manually, because a source
 * that reuses its buffers must know when a chunk has been consumed.
 */
import type { Transform } from 'node:stream';
import { promisify } from 'node:util';
import {
  constants,
  createGunzip,
  createZstdCompress,
  createZstdDecompress,
  gzip,
  type Gunzip,
  type ZlibOptions,
  type ZstdDecompress,
} from 'node:zlib';
import { advise, Failure, messageOf, systemErrorCode } from '../failure.ts';
import { BufferRing, freeBuffer } from '../protocol/block-buffers.ts';
import type { ByteReader } from './byte-reader.ts';
import { corruptEncodingFailure } from './damage.ts';
import { isZstd } from './magic.ts';

/**
 * zlib's output chunk size. Each chunk costs a thread handoff and an event loop turn, so the default of 16 KiB is too
 * small.
 */
const pieceBytes = 256 * 1024;

/**
 * Each block is its own zstd frame or gzip member, so two can be compressed in parallel. Smaller blocks compress worse;
 * see DESIGN.md.
 */
export const compressionFrameSizeBytes = 4 * 1024 * 1024;
/** One block is filled while the others are compressed. */
const blocks = 3;

/**
 * Compresses on other threads. `meanwhile` is called with each input chunk before the next is requested. Each yielded
 * buffer is valid until the next is requested.
 */
export async function* compress(
  plain: AsyncIterable<Buffer>,
  {
    kind,
    meanwhile,
    onFrame,
  }: {
    readonly kind: 'zstd' | 'gzip';
    readonly meanwhile: (piece: Buffer) => void;
    readonly onFrame?: ((pieces: readonly Buffer[]) => void) | undefined;
  },
): AsyncGenerator<Buffer, void, undefined> {
  using zstds = new ZstdFrames();
  const buffers = new BufferRing(blocks, compressionFrameSizeBytes);
  const underWay: Promise<readonly Buffer[]>[] = [];
  const begin = (block: Buffer) => {
    const compressing = kind === 'zstd' ? zstds.compress(block) : gzipMember(block);
    // The error is thrown when this is awaited, or dropped if the source fails first.
    compressing.catch(() => undefined);
    underWay.push(compressing);
  };
  const frame = (pieces: readonly Buffer[]) => {
    onFrame?.(pieces);
    return givingBack(pieces);
  };
  let block = buffers.next();
  let filledBytes = 0;
  for await (const piece of plain) {
    meanwhile(piece);
    for (let at = 0; at < piece.length;) {
      const copiedBytes = piece.copy(block, filledBytes, at);
      at += copiedBytes;
      filledBytes += copiedBytes;
      if (filledBytes < compressionFrameSizeBytes) continue;
      begin(block);
      if (underWay.length === blocks) yield* frame((await underWay.shift()) ?? []);
      block = buffers.next();
      filledBytes = 0;
    }
  }
  // Write a frame even for empty input, because a zstd file needs at least one.
  begin(block.subarray(0, filledBytes));
  for (const compressing of underWay) yield* frame(await compressing);
  buffers.free();
}

/**
 * zlib slices its output from larger buffers, so free each buffer after its last slice. Otherwise V8 lets 60 MB pile
 * up.
 */
function* givingBack(pieces: readonly Buffer[]): Generator<Buffer, void, undefined> {
  for (const piece of pieces) {
    yield piece;
    if (piece.byteOffset + piece.length === piece.buffer.byteLength) freeBuffer(piece);
  }
}

/**
 * Alternates between two reused zstd contexts. Creating one per block would cost as much as compressing it, mostly in
 * V8's memory management.
 */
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
      // Lets `zstd -t` detect damage on its own.
      [constants.ZSTD_c_checksumFlag]: 1,
      // The window covers a whole block.
      [constants.ZSTD_c_windowLog]: Math.log2(compressionFrameSizeBytes),
    };
    // Each write is a frame.
    const transform = createZstdCompress({ chunkSize: pieceBytes, flush: constants.ZSTD_e_end, params });
    const pieces: Buffer[] = [];
    // Errors are reported through the write callback.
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

/** pzstd and seekable files have about one frame per MiB. The limit stops a file of endless empty frames. */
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
    // node:zlib silently stops after the first zstd frame in a chunk. It does read further gzip members by itself.
    if (kind === 'gzip' || !isZstd(behind))
      throw corruptEncodingFailure(`there is extra data after the end of the ${kind} stream`);
  }
  throw corruptEncodingFailure(`it has more than ${mostFrames} frames`);
}

/** Feeds zlib until the input ends or zlib stops consuming it. Unconsumed bytes are pushed back into the reader. */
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

/**
 * Yields the transform's output while `feed` writes its input. Both stop if either fails or the caller stops reading.
 */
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

/** Also rejects if the stream is destroyed, in which case the write callback never fires. */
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
  return !/^(Z_|ZSTD_)/.test(systemErrorCode(thrown) ?? '');
}

function undecodable(kind: 'zstd' | 'gzip', thrown: unknown): Failure {
  if (systemErrorCode(thrown) === 'ZSTD_error_frameParameter_windowTooLarge')
    return new Failure({
      reason: 'seal-window-too-large',
      what: 'the snapshot was compressed with a window larger than 128 MiB',
      why: messageOf(thrown),
      next: advise`first decompress it: $ zstd -d --long=31 FILE`,
      cause: thrown,
    });
  return corruptEncodingFailure(`${kind}: ${messageOf(thrown)}`, thrown);
}
