import library from 'crc-32/crc32c.js';

/**
 * CRC-32C (Castagnoli), the checksum of etcd's write-ahead log and of `etcdutl snapshot status`. Node's own crc32 uses
 * another polynomial.
 * @param previousCrc the checksum of the bytes that precede `bytes`.
 */
export function crc32c(bytes: Uint8Array, previousCrc = 0): number {
  return library.buf(bytes, previousCrc) >>> 0;
}

/** The degree of the polynomial below, and so the length of a remainder. */
const remainderBytes = 5275 * 8;
/** A prefix that takes the CRC's internal state from all zeros to all ones, which is CRC-32C's initial state. */
const preamble = Buffer.from('54641f64', 'hex');

/**
 * Computes the CRC-32C of a whole database, about twice as fast as `crc32c`. That saves 15 % of the CPU time of
 * `snapshot status`.
 *
 * A CRC is the remainder of a polynomial division, so dividing by a multiple of its polynomial first doesn't change it.
 * y^5275 + y^4508 + y^2751 + 1 with y = x^64 is such a multiple. Dividing by it takes three XORs for every
 * eight bytes, and no table.
 */
export class Crc32cHasher {
  /** `remainderBytes` of zeros, then the remainder so far, then the bytes that were added since. */
  readonly #words = new DataView(new ArrayBuffer(512 * 1024));
  readonly #bytes = Buffer.from(this.#words.buffer, remainderBytes);
  #filledBytes = preamble.copy(this.#bytes);

  update(bytes: Buffer): void {
    for (let offset = 0; offset < bytes.length;) {
      const copiedBytes = bytes.copy(this.#bytes, this.#filledBytes, offset);
      offset += copiedBytes;
      this.#filledBytes += copiedBytes;
      if (this.#filledBytes < this.#bytes.length) return;
      this.#reduce();
    }
  }

  digest(): number {
    // Start from an all-zeros state, as `preamble` expects. A checksum is the inverted state, so pass all ones.
    return crc32c(this.#bytes.subarray(0, this.#filledBytes), 0xffff_ffff);
  }

  #reduce(): void {
    divide(this.#words, remainderBytes, this.#words.byteLength, 8);
    this.#bytes.copyWithin(0, -remainderBytes);
    this.#filledBytes = remainderBytes;
    // The pass above also XORed the words of the remainder into each other, which it shouldn't. Repeating those XORs in
    // reverse order undoes them.
    divide(this.#words, 2 * remainderBytes - 8, remainderBytes - 8, -8);
  }
}

/**
 * Divides the words by the polynomial, in place. The three offsets are 5275 minus each of its lower exponents. They are
 * written as numbers because the bundler turns constants into variables, which halves the speed.
 */
function divide(words: DataView, from: number, to: number, step: 8 | -8): void {
  for (let offset = from; offset !== to; offset += step) {
    const carry =
      words.getBigInt64(offset - 767 * 8, true) ^
      words.getBigInt64(offset - 2524 * 8, true) ^
      words.getBigInt64(offset - 5275 * 8, true);
    words.setBigInt64(offset, words.getBigInt64(offset, true) ^ carry, true);
  }
}
