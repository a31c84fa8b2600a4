/** How an agent reports that a call to etcd has timed out. */
import type { FailureDetails } from '../errors/failure.ts';

type FailureSummary = Pick<FailureDetails, 'reason' | 'why' | 'timedOut'>;

/** We recognize this error by its code. Older plugins match the start of its text. */
export function noAnswerError(timeoutMs: number): Error {
  return Object.assign(new Error(`no answer within ${timeoutMs / 1000} s`), { code: 'ETIMEDOUT' });
}

/** Sets `timedOut` based on the failure's text, because older agents don't send that field. */
export function withDecodedTimeout<Summary extends FailureSummary>(record: Summary): Summary {
  return record.reason === 'etcd-silent' && record.why?.startsWith('no answer within') === true
    ? { timedOut: true, ...record }
    : record;
}

/**
 * Whether a call to etcd timed out. Other errors don't count, because an etcd that rejects the agent, or that was
 * queried at the wrong address, may be healthy.
 */
export function isNoAnswer({ reason, timedOut }: FailureSummary): boolean {
  return reason === 'etcd-silent' && timedOut === true;
}
