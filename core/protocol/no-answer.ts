/**
 * How an agent reports that a call has timed out. Released agents send only this marker, so it is part of the protocol
 * and must never be reworded.
 */
import type { FailureRecord } from './messages.ts';
const marker = 'no answer within';

export function noAnswerText(timeoutMs: number): string {
  return `${marker} ${timeoutMs / 1000} s`;
}

/** Only a timeout counts. An etcd that rejects the agent, or was queried at the wrong address, may be healthy. */
export function isNoAnswer({ reason, why = '' }: Pick<FailureRecord, 'reason' | 'why'>): boolean {
  return reason === 'etcd-silent' && why.startsWith(marker);
}
