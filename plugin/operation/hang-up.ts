import { Failure } from '../../core/failure.ts';

/** Whether the terminal went away, for example with an SSH session. Unlike Ctrl-C, that is no request to stop. */
export function isHungUp({ reason }: AbortSignal): boolean {
  return reason instanceof Failure && reason.cause === 'SIGHUP';
}
