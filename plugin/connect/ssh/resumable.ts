import { exitCode, Failure } from '../../../core/base/errors/failure.ts';
import { raceAbort } from '../../../core/base/async/abort.ts';

/** Wraps remote work that is safe to repeat: Ctrl-C returns immediately and tells the user how to resume. */
export async function withResumeHintOnInterrupt<Result>(work: Promise<Result>, signal: AbortSignal): Promise<Result> {
  try {
    return await raceAbort(work, signal);
  } catch (error) {
    if (!signal.aborted) throw error;
    throw new Failure({
      reason: 'interrupted',
      what: 'interrupted while machines were being set up',
      cause: error,
      next: 'to continue, run the same command again (finished steps are not lost)',
      exit: exitCode.interrupted,
    });
  }
}
