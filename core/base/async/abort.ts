/**
 * Passes a stream through, but rejects with the signal's reason as soon as it aborts, even if the source hangs. The
 * source is asked to stop but not awaited.
 */
export async function* streamUntilAborted(bytes: AsyncIterable<Buffer>, signal: AbortSignal): AsyncGenerator<Buffer> {
  signal.throwIfAborted();
  const iterator = bytes[Symbol.asyncIterator]();
  // Don't Promise.race against one long-lived promise: that would retain every chunk until the end.
  let rejectPending: ((reason: unknown) => void) | undefined;
  const abort = () => rejectPending?.(signal.reason);
  signal.addEventListener('abort', abort, { once: true });
  let hasEnded = false;
  try {
    for (;;) {
      const result = await new Promise<IteratorResult<Buffer, unknown>>((resolve, reject) => {
        rejectPending = reject;
        iterator.next().then(resolve, reject);
      });
      if (result.done === true) {
        hasEnded = true;
        return;
      }
      yield result.value;
      signal.throwIfAborted();
    }
  } catch (error) {
    // Unless we were aborted, the error came from the source, which has then ended and needn't be stopped.
    hasEnded = !signal.aborted;
    throw error;
  } finally {
    signal.removeEventListener('abort', abort);
    if (!hasEnded) void iterator.return?.().catch(() => undefined);
  }
}

/** Races a promise against an abort, which rejects with the signal's reason. */
export async function raceAbort<Result>(promise: Promise<Result>, signal: AbortSignal): Promise<Result> {
  promise.catch(() => undefined);
  signal.throwIfAborted();
  const aborted = Promise.withResolvers<never>();
  const abort = () => {
    aborted.reject(signal.reason as Error);
  };
  signal.addEventListener('abort', abort, { once: true });
  try {
    return await Promise.race([promise, aborted.promise]);
  } finally {
    signal.removeEventListener('abort', abort);
  }
}

/** A signal that aborts `afterMs` after another, with the same reason: a grace period for responses and cleanup. */
export function withAbortGracePeriod(
  signal: AbortSignal,
  afterMs: number,
): Disposable & { readonly signal: AbortSignal } {
  const controller = new AbortController();
  let timer: NodeJS.Timeout | undefined;
  const startTimer = () => {
    timer = setTimeout(() => controller.abort(signal.reason), afterMs);
  };
  signal.addEventListener('abort', startTimer, { once: true });
  return {
    signal: controller.signal,
    [Symbol.dispose]: () => {
      signal.removeEventListener('abort', startTimer);
      clearTimeout(timer);
    },
  };
}
