/** Decompresses xz with xz-embedded, the Linux kernel's decoder, compiled to WebAssembly. It needs the file's dictionary in memory: 64 MiB for xz -9. */
import xz from 'xz-decompress';
import { advise, Failure, messageOf } from '../failure.ts';
import type { ByteReader } from '../seal/byte-reader.ts';
import { corruptEncodingFailure } from '../seal/damage.ts';

/** Reads all streams in the file, like xz -d. @throws {Failure} `seal-damaged`, or the reader's error. */
export async function* unxz(reader: ByteReader): AsyncGenerator<Buffer, void, undefined> {
  do yield* oneStream(reader);
  while (await skipPadding(reader));
}

async function* oneStream(reader: ByteReader): AsyncGenerator<Buffer, void, undefined> {
  let unreadable: unknown;
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>) => {
    const piece = await upToFooter(reader).catch((thrown: unknown) => {
      throw (unreadable = thrown);
    });
    if (piece === undefined) controller.close();
    else controller.enqueue(piece);
  };
  try {
    for await (const piece of new xz.XzReadableStream(new ReadableStream({ pull }, { highWaterMark: 0 })))
      yield Buffer.from(piece.buffer, piece.byteOffset, piece.length);
  } catch (thrown) {
    throw thrown === unreadable ? thrown : undecodable(thrown);
  }
}

/**
 * At the end of a stream, the decoder discards the rest of its chunk. Streams end in "YZ", so cut chunks after every
 * "YZ" to keep the next stream in the reader.
 */
async function upToFooter(reader: ByteReader): Promise<Buffer | undefined> {
  const piece = await reader.next();
  if (piece === undefined) return undefined;
  // The Y may have been the last byte of the previous chunk.
  const at = piece.toString('latin1', 0, 1) === 'Z' ? -1 : piece.includes('YZ') ? piece.indexOf('YZ') : piece.length;
  reader.unread(piece.subarray(at + 2));
  return piece.subarray(0, at + 2);
}

/** Skips the zeros that may follow a stream. @returns whether more data follows. */
async function skipPadding(reader: ByteReader): Promise<boolean> {
  for (let piece = await reader.next(); piece !== undefined; piece = await reader.next()) {
    const at = piece.findIndex((byte) => byte !== 0);
    if (at === -1) continue;
    reader.unread(piece.subarray(at));
    return true;
  }
  return false;
}

/** The codes are those of `enum xz_ret` in xz.h. */
function undecodable(thrown: unknown): Failure {
  const code = Number(/error code (\d+)/.exec(messageOf(thrown))?.[1]);
  if (![2, 3, 4, 6].includes(code))
    return corruptEncodingFailure(`xz: the data is ${code === 8 ? 'cut off' : 'corrupt'}`, thrown);
  return new Failure({
    reason: 'seal-damaged',
    what: 'cannot decompress this xz file',
    why: 'it uses an unusual checksum, filter or dictionary size',
    next: advise`decompress it first: $ xz -dk FILE`,
    cause: thrown,
  });
}
