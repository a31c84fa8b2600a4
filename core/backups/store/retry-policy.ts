import pRetry from 'p-retry';

/** How long to keep retrying: enough for a server restart or a brief network outage. */
const outageTimeoutMs = 70_000;
/** How long to retry a server that has never responded. Shorter, because its address may be wrong. */
const firstContactTimeoutMs = 6_000;

/**
 * Retries with backoff while a service is down or busy, so that a one-minute outage doesn't fail a large upload. One
 * instance per open store.
 */
export class RetryPolicy {
  #hasAnswered = false;

  /**
   * Retries the whole request while its errors are transient.
   * @throws the signal's reason, or the last error.
   */
  async run<Result>(
    request: () => Promise<Result>,
    isTransient: (error: unknown) => boolean,
    signal: AbortSignal,
  ): Promise<Result> {
    const startedMs = performance.now();
    const isInTime = () =>
      performance.now() - startedMs <= (this.#hasAnswered ? outageTimeoutMs : firstContactTimeoutMs);
    const result = await pRetry(request, {
      retries: Infinity,
      minTimeout: 200,
      maxTimeout: 5_000,
      shouldRetry: ({ error }) => isTransient(error) && isInTime(),
      signal,
    });
    this.#hasAnswered = true;
    return result;
  }
}
