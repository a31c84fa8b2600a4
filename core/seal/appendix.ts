/**
 * Lets a reader fetch single frames of a sealed file. The appendix is a skippable zstd frame at the end, which every
 * decompressor ignores. It holds the number of frames, the length and sha256 of each, and then the caller's index. The
 * signed manifest has the hash of the appendix, so the signature covers every part that is read.
 */
import { createHash } from 'node:crypto';
import type { Digest } from '../protocol/values.ts';
import { zstdSkippableFrameMagic } from './magic.ts';

/** The offset counts compressed bytes, before encryption. */
export interface IndexTrailerLocation extends Digest {
  readonly offset: number;
}

/** The magic number, the length of the rest, and the number of frames. */
export const indexTrailerHeaderBytes = 12;
export const frameTableEntryBytes = 4 + 32;

export class IndexTrailerWriter {
  /** Set once the appendix has been written. */
  place: IndexTrailerLocation | undefined;
  readonly #index: () => readonly Buffer[] | undefined;
  readonly #entries: Buffer[] = [];
  #offset = 0;

  constructor(index: () => readonly Buffer[] | undefined) {
    this.#index = index;
  }

  readonly addFrame = (pieces: readonly Buffer[]): void => {
    const entry = Buffer.alloc(frameTableEntryBytes);
    entry.writeUInt32LE(lengthOf(pieces));
    entry.write(sha256Of(pieces), 4, 'hex');
    this.#entries.push(entry);
    this.#offset += lengthOf(pieces);
  };

  /** Yields the frames, and then the appendix if there is an index. */
  async *after(frames: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
    yield* frames;
    const index = this.#index();
    if (index === undefined) return;
    const head = Buffer.alloc(indexTrailerHeaderBytes);
    const pieces = [head, Buffer.concat(this.#entries), ...index];
    head.writeUInt32LE(zstdSkippableFrameMagic);
    head.writeUInt32LE(lengthOf(pieces) - 8, 4);
    head.writeUInt32LE(this.#entries.length, 8);
    this.place = { offset: this.#offset, sizeBytes: lengthOf(pieces), sha256: sha256Of(pieces) };
    yield* pieces;
  }
}

function lengthOf(pieces: readonly Buffer[]): number {
  return pieces.reduce((sum, { length }) => sum + length, 0);
}

export function sha256Of(pieces: readonly Buffer[]): string {
  return pieces.reduce((hash, piece) => hash.update(piece), createHash('sha256')).digest('hex');
}
