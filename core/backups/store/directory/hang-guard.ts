import { advise, Failure } from '../../../base/errors/failure.ts';
import { withAbortGracePeriod, raceAbort } from '../../../base/async/abort.ts';

/**
 * How long to keep waiting for a file system call after an abort. On a healthy disk, the call can finish and clean up
 * in this time.
 */
const abortGraceMs = 3_000;

/** Aborted calls that still haven't returned, and their directories. */
const hungCalls = new Map<Promise<unknown>, string>();

/**
 * Guards the file system calls for one directory. On a network file system whose server is gone, a call may never
 * return and can't be cancelled. Each hung call blocks a thread of the small pool that does all file I/O, DNS lookups
 * and compression. So callers stop waiting when aborted, and a directory with a hung call gets no further calls. That
 * leaves threads free for other work, such as writing a restore's journal.
 */
export class FileSystemHangGuard {
  readonly #url: string;
  readonly #directory: string;

  /**
   * @param directory the key under which hung calls are recorded, so that all stores on this directory know about them.
   */
  constructor(url: string, directory: string) {
    this.#url = url;
    this.#directory = directory;
  }

  /**
   * Returns the result of `operation`. After an abort, the operation gets a short grace period; then this rejects with
   * the signal's reason.
   * @throws {Failure} `store-hangs` immediately if an earlier call still hangs.
   */
  async run<Result>(operation: () => Promise<Result>, signal: AbortSignal): Promise<Result> {
    signal.throwIfAborted();
    if ([...hungCalls.values()].includes(this.#directory)) throw storeHangsFailure(this.#url, this.#directory);
    using gracePeriod = withAbortGracePeriod(signal, abortGraceMs);
    const pendingCall = operation();
    try {
      return await raceAbort(pendingCall, gracePeriod.signal);
    } finally {
      if (gracePeriod.signal.aborted) {
        const onSettled = () => hungCalls.delete(pendingCall);
        hungCalls.set(pendingCall, this.#directory);
        pendingCall.then(onSettled, onSettled);
      }
    }
  }

  /** Like `run`, for each value of a generator. */
  async *iterate<Value>(values: AsyncGenerator<Value, void, undefined>, signal: AbortSignal): AsyncGenerator<Value> {
    try {
      for (;;) {
        const next = await this.run(() => values.next(), signal);
        if (next.done === true) return;
        yield next.value;
      }
    } finally {
      // Close the generator even if the consumer stops early.
      await raceAbort(values.return(), signal).catch(() => undefined);
    }
  }
}

function storeHangsFailure(url: string, directory: string): Failure {
  return new Failure({
    reason: 'store-hangs',
    what: `the file system of ${url} does not answer`,
    why: 'an earlier request has not returned; usually, the server of a network file system is down',
    next: advise`bring that server back, or unmount its file system; to see the mount: $ findmnt -T ${directory}`,
  });
}
