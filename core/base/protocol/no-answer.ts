/** How an agent reports that a call to etcd has timed out. */
import type { FailureDetails } from '../errors/failure.ts';

/** We recognize this error by its code. */
export function noAnswerError(timeoutMs: number): Error {
  return Object.assign(new Error(`no answer within ${timeoutMs / 1000} s`), { code: 'ETIMEDOUT' });
}

/**
 * Whether a call to etcd timed out. Other errors don't count, because an etcd that rejects the agent, or that was
 * queried at the wrong address, may be healthy.
 */
export function isNoAnswer({ reason, timedOut }: Pick<FailureDetails, 'reason' | 'why' | 'timedOut'>): boolean {
  return reason === 'etcd-silent' && timedOut === true;
}
