import { crc32 } from 'node:zlib';
import type { TermStart } from '../protocol/node-data.ts';
import type { LogPosition } from './record.ts';

/** The first request after a start announces a member, and has its unique ID within this many bytes. */
const requestIdBytes = 32;

export function requestChecksum(request: Uint8Array): number {
  return crc32(request.subarray(0, requestIdBytes));
}

/** Records the start of each term. Skips a term whose first entry was purged, damaged or replaced by a raft snapshot. */
export class TermStarts {
  readonly found: TermStart[] = [];
  readonly #mostTerms: number;
  /** The term whose first request is still to come. */
  #open: TermStart | undefined;

  constructor(mostTerms: number) {
    this.#mostTerms = mostTerms;
  }

  /**
   * @param request undefined for a membership change.
   * @param previous where the log ended before this entry.
   */
  take({ term, index }: LogPosition, request: Uint8Array | undefined, previous: LogPosition): void {
    this.#dropAfter(index - 1);
    if (previous.term !== term || previous.index !== index - 1) this.#open = undefined;
    if (request === undefined) return;
    if (request.length > 0) {
      if (this.#open !== undefined) this.#open.firstRequest = requestChecksum(request);
      this.#open = undefined;
    } else if (previous.term !== term && index <= previous.index + 1) {
      // A new leader begins with an empty entry.
      this.#open = { term, index };
      if (this.found.push(this.#open) > this.#mostTerms) this.found.shift();
    }
  }

  /** A raft snapshot skips entries, and may replace those that weren't committed. */
  interrupt(commitIndex: number): void {
    this.#open = undefined;
    this.#dropAfter(commitIndex);
  }

  #dropAfter(index: number): void {
    while ((this.found.at(-1)?.index ?? -Infinity) > index) this.found.pop();
  }
}
