import { setTimeout as sleep } from 'node:timers/promises';

const lookAtClockMs = 10_000;

/**
 * Until the clock on the wall says `timeMs`. Timers don't notice when that clock is set: a node that boots with a wrong
 * time, or was suspended, would make its next backup hours late.
 */
export async function pauseUntil(timeMs: number, signal: AbortSignal, stepMs = lookAtClockMs): Promise<void> {
  do await sleep(Math.min(stepMs, Math.max(1, timeMs - Date.now())), undefined, { signal, ref: false });
  while (Date.now() < timeMs);
}
