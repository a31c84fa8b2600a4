import { setTimeout as sleep } from 'node:timers/promises';

/** Repeats a check until it passes. On timeout, rejects with the check's last error. */
export async function eventually(check: () => unknown, timeoutMs = 60_000, intervalMs = 250): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  for (;;) {
    try {
      await check();
      return;
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await sleep(intervalMs);
    }
  }
}

/** Polls until the condition holds. On timeout, rejects with `why`, or else with the condition's source. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  { timeoutMs = 20_000, intervalMs = 10, why = () => `never true: ${String(condition)}` } = {},
): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  while (!(await condition())) {
    if (performance.now() > endMs) throw new Error(why());
    await sleep(intervalMs);
  }
}
