/** How an agent reports that a call to etcd has timed out. */
import type { FailureDetails } from '../errors/failure.ts';

/** Never change this text. It is the only way that older agents and plugins identify a timeout. */
const timeoutMessagePrefix = 'no answer within';

type FailureSummary = Pick<FailureDetails, 'reason' | 'why' | 'timedOut'>;

export function noAnswerError(timeoutMs: number): Error {
  return Object.assign(new Error(`${timeoutMessagePrefix} ${timeoutMs / 1000} s`), { code: 'ETIMEDOUT' });
}

/** Sets `timedOut` based on the failure's text, because older agents don't send that field. */
export function withDecodedTimeout<Summary extends FailureSummary>(record: Summary): Summary {
  return record.reason === 'etcd-silent' && record.why?.startsWith(timeoutMessagePrefix) === true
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
