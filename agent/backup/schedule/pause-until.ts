import { setTimeout as sleep } from 'node:timers/promises';

const clockCheckMs = 10_000;

/**
 * Waits until the wall clock reaches `timeMs`. A plain timer ignores clock changes, so with one, a node that booted
 * with the wrong time or was suspended would take its next backup hours late.
 */
export async function pauseUntil(timeMs: number, signal: AbortSignal, stepMs = clockCheckMs): Promise<void> {
  do await sleep(Math.min(stepMs, Math.max(1, timeMs - Date.now())), undefined, { signal, ref: false });
  while (Date.now() < timeMs);
}
