/**
 * A reader that can peek at bytes and push them back. The source may reuse a buffer once two more chunks have been
 * requested.
 */
export class ByteReader implements AsyncDisposable {
  readonly #source: AsyncIterator<Buffer>;
  readonly #waiting: Buffer[] = [];

  constructor(source: AsyncIterable<Buffer>) {
    this.#source = source[Symbol.asyncIterator]();
  }

  /** The next non-empty chunk; undefined at the end. */
  async next(): Promise<Buffer | undefined> {
    const waiting = this.#waiting.shift();
    if (waiting !== undefined) return waiting;
    for (;;) {
      const next = await this.#source.next();
      if (next.done === true) return undefined;
      if (next.value.length > 0) return next.value;
    }
  }

  /** Pushes chunks back, to be read again in this order. */
  unread(...pieces: readonly Buffer[]): void {
    this.#waiting.unshift(...pieces.filter(({ length }) => length > 0));
  }

  /** Returns the next `lengthBytes` without consuming them; fewer at the end of the stream. */
  async peek(lengthBytes: number): Promise<Buffer> {
    const bytes = await this.take(lengthBytes);
    this.unread(bytes);
    return bytes;
  }

  /** Consumes and copies the next `lengthBytes`; fewer at the end of the stream. */
  async take(lengthBytes: number): Promise<Buffer> {
    const taken = Buffer.allocUnsafe(lengthBytes);
    let filledBytes = 0;
    while (filledBytes < lengthBytes) {
      const piece = await this.next();
      if (piece === undefined) break;
      const copiedBytes = piece.copy(taken, filledBytes);
      filledBytes += copiedBytes;
      this.unread(piece.subarray(copiedBytes));
    }
    return taken.subarray(0, filledBytes);
  }

  /** Closes the source. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#waiting.length = 0;
    await this.#source.return?.();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Buffer, void, undefined> {
    for (let piece = await this.next(); piece !== undefined; piece = await this.next()) yield piece;
  }
}
