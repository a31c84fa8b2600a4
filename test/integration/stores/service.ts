import type { ChildProcess } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';

/** Waits until the URL responds successfully. Throws if one of the children exits first. */
export async function answers(url: string, children: readonly ChildProcess[]): Promise<void> {
  for (const endMs = Date.now() + 120_000; ;) {
    const answer = await fetch(url).catch(() => undefined);
    await answer?.body?.cancel();
    if (answer?.ok === true) return;
    const dead = children.find(({ exitCode, signalCode }) => exitCode !== null || signalCode !== null);
    if (dead !== undefined) throw new Error(`${dead.spawnargs.join(' ')} ended with ${String(dead.exitCode)}`);
    if (Date.now() > endMs) throw new Error(`${url} does not answer`);
    await sleep(100);
  }
}
