import type { RunRecord } from '../../../core/backups/node-state.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';

/** A deadline whose signal aborts after `limitMs` with a `backup-too-slow` failure. */
export function backupDeadline(name: string, kind: RunRecord['kind'], limitMs: number, signal?: AbortSignal): Deadline {
  const failure = new Failure({
    reason: 'backup-too-slow',
    what: `the ${kind} exceeded schedule ${name}'s limit of ${Math.round(limitMs / 1000)} s`,
    next: advise`check the store and the network; or allow more time: $ kubectl etcd schedule set ${name} --timeout DURATION`,
  });
  return new Deadline(limitMs, signal, failure);
}

/**
 * Whether a run was ended because the agent is stopping or its caller has left, which says nothing about the backups. A
 * time limit and a change of the schedule abort with a failure instead.
 */
export function wasCancelled(signal: AbortSignal): boolean {
  return signal.aborted && !(signal.reason instanceof Failure);
}

/** Why a run has failed. Node.js hides the reason for an abort behind an error of its own, which would look like a bug. */
export function causeOfFailedRun(error: unknown, signal: AbortSignal): unknown {
  return signal.aborted && !(error instanceof Failure) ? signal.reason : error;
}
