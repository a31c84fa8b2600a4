/**
 * The age at which a measurement's weight falls to about a third: long enough for a steady rate, short enough to show a
 * stall within seconds.
 */
const memoryMs = 3_000;
/** The first chunk arrives instantly, and would suggest gigabytes per second. */
const soonestMs = 500;

/** Computes a rate from running totals. Smoothing is by time, so the update frequency doesn't matter. */
export class SmoothedRate {
  readonly #startedMs: number;
  #atMs: number;
  #totalBytes = 0;
  #weighted = 0;
  #weight = 0;

  constructor(startedMs: number) {
    this.#startedMs = startedMs;
    this.#atMs = startedMs;
  }

  /** Records the total so far. An unchanged total lowers the rate. */
  add(nowMs: number, totalBytes: number): void {
    const elapsedMs = nowMs - this.#atMs;
    if (elapsedMs <= 0 || nowMs - this.#startedMs < soonestMs) return;
    const keep = Math.exp(-elapsedMs / memoryMs);
    const rate = ((totalBytes - this.#totalBytes) / elapsedMs) * 1_000;
    this.#weighted = this.#weighted * keep + rate * (1 - keep);
    this.#weight = this.#weight * keep + (1 - keep);
    this.#atMs = nowMs;
    this.#totalBytes = totalBytes;
  }

  /** Undefined before the first measurement. Dividing by the weight keeps early values from being too low. */
  get bytesPerSecond(): number | undefined {
    return this.#weight === 0 ? undefined : Math.max(0, this.#weighted / this.#weight);
  }
}
