/**
 * The index of an increment, which lets a search skip irrelevant increments. It is a Bloom filter of the path segments
 * (`pods`, `shop`, `cart`) of the changed keys, so it has false positives but no false negatives.
 */
import { isEventOrLease, parseObjectKey } from '../../kubernetes/key-name.ts';

/** Each manifest carries an index, so its size is limited. At this size, 10,000 names give 6 % false positives. */
const maxBytes = 8 * 1024;
const minBytes = 32;
const bitsPerTerm = 8;
/**
 * `toBytes` keeps halving the filter as long as no more than this share of its bits would be set. That keeps false
 * positives under 0.1 %.
 */
const maxDensity = 0.4;
/** The term that records a deletion. It can't collide with a path segment, because segments contain no slash. */
const deletionTerm = '/deleted';

export class KeyIndex {
  readonly #bits: Uint8Array;

  /** @param bits the result of `toBytes`; by default the index is empty. */
  constructor(bits: Uint8Array = new Uint8Array(maxBytes)) {
    this.#bits = bits;
  }

  /** @param key in latin1. */
  add(key: string, isDeletion: boolean): void {
    // A full backup adds every key of every revision, so don't allocate the segments.
    for (let start = 0, end = 0; end <= key.length; end++) {
      if (end < key.length && key[end] !== '/') continue;
      this.#addTerm(hashTerm(key, start, end));
      start = end + 1;
    }
    // Ignore deleted events and leases. Events expire constantly, so otherwise every increment would be marked as
    // having deletions.
    if (isDeletion && !isEventOrLease(parseObjectKey(key))) this.#addTerm(hashTerm(deletionTerm));
  }

  /** Whether a changed key may contain this path segment, or this sequence of segments. A false result is certain. */
  mayHave(path: string): boolean {
    return path.split('/').every((term) => this.#has(term));
  }

  /** Whether a key other than an event or a lease may have been deleted. A false result is certain. */
  mayHaveDeletions(): boolean {
    return this.#has(deletionTerm);
  }

  /** Shrinks the filter to its smallest useful size. Sizes are powers of two, so ORing the two halves keeps every term. */
  toBytes(): Uint8Array {
    for (let bits = this.#bits; ;) {
      const halfLength = bits.length / 2;
      const foldedBits = bits.slice(0, halfLength).map((byte, index) => byte | (bits[halfLength + index] ?? 0));
      if (halfLength < minBytes || densityOf(foldedBits) > maxDensity) return bits;
      bits = foldedBits;
    }
  }

  #addTerm(termHash: number): void {
    const bits = this.#bits;
    for (let number = 1; number <= bitsPerTerm; number++) {
      const bit = bitPositionOf(termHash, number, bits.length);
      bits[bit >>> 3] = (bits[bit >>> 3] ?? 0) | (1 << (bit & 7));
    }
  }

  #has(term: string): boolean {
    const termHash = hashTerm(term);
    for (let number = 1; number <= bitsPerTerm; number++) {
      const bit = bitPositionOf(termHash, number, this.#bits.length);
      if (((this.#bits[bit >>> 3] ?? 0) & (1 << (bit & 7))) === 0) return false;
    }
    return true;
  }
}

/** FNV-1a. Never change this function, because stored indexes depend on it. */
function hashTerm(text: string, start = 0, end = text.length): number {
  let hash = 0x811c_9dc5 | 0;
  for (let index = start; index < end; index++) hash = Math.imul(hash ^ text.charCodeAt(index), 0x0100_0193);
  return hash;
}

/** Derives one of a term's bits with MurmurHash3's finalizer. Stored indexes depend on this function too. */
function bitPositionOf(termHash: number, number: number, sizeBytes: number): number {
  const seed = (termHash + Math.imul(number, 0x9e37_79b9)) | 0;
  let mixed = Math.imul(seed ^ (seed >>> 16), 0x85eb_ca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2_ae35);
  return (mixed ^ (mixed >>> 16)) & (sizeBytes * 8 - 1);
}

function densityOf(bits: Uint8Array): number {
  let setBitCount = 0;
  for (const byte of bits) for (let rest = byte; rest !== 0; rest &= rest - 1) setBitCount += 1;
  return setBitCount / (bits.length * 8);
}
