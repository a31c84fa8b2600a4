/** Cuts bytes into pieces as a stream would, and puts them together again. */

/** Uses the sizes in turn. */
export function recut(bytes: Buffer, sizes: readonly number[]): Buffer[] {
  const pieces: Buffer[] = [];
  for (let at = 0; at < bytes.length;) {
    pieces.push(bytes.subarray(at, (at += sizes[pieces.length % sizes.length] ?? 1)));
  }
  return pieces;
}

export async function* inPieces(bytes: Buffer, sizeBytes: number): AsyncGenerator<Buffer, void, undefined> {
  for (const piece of recut(bytes, [sizeBytes])) yield await Promise.resolve(piece);
}

/** Copies each piece as it arrives, because the source may reuse its buffers. */
export async function readAll(bytes: AsyncIterable<Buffer>): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(bytes, (piece) => Buffer.from(piece)));
}
