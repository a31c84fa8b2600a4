import { setTimeout as sleep } from 'node:timers/promises';
import { requestText } from '../../../core/http.ts';
import type { StepContext } from './step.ts';

/** It reads a large database first. */
const servesWithinMs = 30_000;
const answersWithinMs = 1_000;
const lookEveryMs = 50;

/** An open port is none that answers. What is wrong with an etcd that never does, whoever checks the members says. */
export async function untilServes(url: string, { signal, progress }: StepContext): Promise<void> {
  progress('waiting for etcd to serve');
  for (const endMs = performance.now() + servesWithinMs; performance.now() < endMs;) {
    const late = AbortSignal.any([signal, AbortSignal.timeout(answersWithinMs)]);
    if ((await requestText(url, { agent: false, signal: late }).catch(() => undefined)) !== undefined) return;
    await sleep(lookEveryMs, undefined, { signal });
  }
}
