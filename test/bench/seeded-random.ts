import { createCipheriv, createHash } from 'node:crypto';
import type { Cipheriv } from 'node:crypto';

/** A fast, seeded source of random numbers and bytes, based on AES in counter mode. */
export class SeededRandom {
  readonly #cipher: Cipheriv;
  #pool: Buffer = Buffer.alloc(0);
  #at = 0;

  constructor(seed: string) {
    const key = createHash('sha256').update(seed).digest();
    this.#cipher = createCipheriv('aes-128-ctr', key.subarray(0, 16), key.subarray(16, 32));
  }

  bytes(lengthBytes: number): Buffer {
    return this.#cipher.update(Buffer.alloc(lengthBytes));
  }

  /** Returns an integer in [0, limit). `limit` must not exceed 2^32. */
  below(limit: number): number {
    return Math.floor((this.#few(4).readUInt32LE() / 2 ** 32) * limit);
  }

  one<Item>(items: readonly Item[]): Item {
    const item = items[this.below(items.length)];
    if (item === undefined) throw new RangeError('one of nothing');
    return item;
  }

  /**
   * Returns a random name suffix in the alphabet of Kubernetes' generated names, which has no vowels or look-alike
   * characters.
   */
  suffix(length: number): string {
    let text = '';
    while (text.length < length) text += 'bcdfghjklmnpqrstvwxz2456789'.charAt(this.below(27));
    return text;
  }

  hex(digits: number): string {
    return this.#few(Math.ceil(digits / 2))
      .toString('hex')
      .slice(0, digits);
  }

  uid(): string {
    const hex = this.hex(32);
    return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-4${hex.slice(13, 16)}-a${hex.slice(17, 20)}-${hex.slice(20)}`;
  }

  /** Takes bytes from a pool, because calling the cipher for a few bytes is slow. */
  #few(lengthBytes: number): Buffer {
    if (this.#at + lengthBytes > this.#pool.length) {
      this.#pool = this.bytes(64 * 1024);
      this.#at = 0;
    }
    this.#at += lengthBytes;
    return this.#pool.subarray(this.#at - lengthBytes, this.#at);
  }
}
