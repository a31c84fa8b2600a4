import { createHash } from 'node:crypto';

/** etcd ends a snapshot with the sha256 of all preceding bytes. */
export const checksumTrailerBytes = 32;
export const checksumMismatchText = 'its content does not match the checksum at its end';
export const missingChecksumText = "it does not end in a checksum: it is truncated, or is a member's own database file";

/** A file has a checksum if its size is a multiple of this number, plus 32. etcdutl uses the same rule. */
const sectorBytes = 512;

/** Whether a file of this size ends in etcd's checksum, by etcd's own rule. */
export function hasChecksumTrailer(sizeBytes: number): boolean {
  return sizeBytes >= sectorBytes + checksumTrailerBytes && sizeBytes % sectorBytes === checksumTrailerBytes;
}

export interface FileHashes {
  readonly sizeBytes: number;
  /** The hash of the whole file, including the trailing checksum, in hexadecimal. */
  readonly sha256: string;
  /**
   * The hash of all but the last 32 bytes, in hexadecimal. In an intact snapshot it equals etcd's trailing checksum.
   */
  readonly contentSha256: string;
  /** `absent`: judging by the size, the file has no checksum (a member's own database, or a truncated snapshot). */
  readonly trailer: 'matches' | 'differs' | 'absent';
}

/**
 * Builds the result from the hash without the last 32 bytes (`content`), the hash of everything (`all`), and those
 * bytes (`tail`).
 */
export function fileHashes(digests: {
  readonly sizeBytes: number;
  readonly content: Uint8Array;
  readonly all: Uint8Array;
  readonly tail: Uint8Array;
}): FileHashes {
  const { sizeBytes, content, all, tail } = digests;
  const comparison = Buffer.compare(content, tail) === 0 ? 'matches' : 'differs';
  const trailer = hasChecksumTrailer(sizeBytes) ? comparison : 'absent';
  return { sizeBytes, sha256: toHex(all), contentSha256: toHex(content), trailer };
}

function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

/** Hashes a snapshot in one pass. Holds back the last 32 bytes: only the end of the stream shows whether they are the checksum. */
export class SnapshotHasher {
  readonly #hash = createHash('sha256');
  #tail: Buffer = Buffer.alloc(0);
  #sizeBytes = 0;

  /** The bytes seen so far. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** The caller may reuse the chunk afterwards. */
  update(chunk: Buffer): void {
    this.#sizeBytes += chunk.length;
    if (chunk.length >= checksumTrailerBytes) {
      this.#hash.update(this.#tail);
      this.#hash.update(chunk.subarray(0, chunk.length - checksumTrailerBytes));
      this.#tail = Buffer.from(chunk.subarray(chunk.length - checksumTrailerBytes));
      return;
    }
    const combined = Buffer.concat([this.#tail, chunk]);
    const surplusBytes = Math.max(0, combined.length - checksumTrailerBytes);
    this.#hash.update(combined.subarray(0, surplusBytes));
    this.#tail = combined.subarray(surplusBytes);
  }

  /** The hashes of the bytes so far. Doesn't consume the state, so `update` can still be called. */
  finish(): FileHashes {
    const content = this.#hash.copy().digest();
    const all = this.#hash.copy().update(this.#tail).digest();
    return fileHashes({ sizeBytes: this.#sizeBytes, content, all, tail: this.#tail });
  }
}
