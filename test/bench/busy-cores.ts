/** Records how busy the whole machine is, which tells a phase that computes from one that waits. */
import { cpus } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../lab/command.ts';
import type { Phase } from './phases.ts';

const intervalMs = 100;

export class BusyCores implements Disposable {
  readonly #samples = [sample()];
  readonly #timer = setInterval(() => this.#samples.push(sample()), intervalMs);

  /** The average number of busy cores, between the samples just before and after the phase. */
  during({ begunMs, endedMs }: Phase): number {
    const first = this.#samples.findLast(({ atMs }) => atMs <= begunMs) ?? this.#samples[0] ?? sample();
    const last = this.#samples.find(({ atMs }) => atMs > endedMs) ?? sample();
    return coresBetween(first, last);
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }
}

/** Waits until less than one core has been busy for five seconds. An idle lab takes about half of one. */
export async function untilQuiet(timeoutMs: number): Promise<void> {
  const look = async () => {
    const first = sample();
    await sleep(5_000);
    const cores = coresBetween(first, sample());
    return cores < 1 ? true : `${cores.toFixed(1)} cores are busy`;
  };
  await until('the machine to be quiet', look, { timeoutMs });
}

type Sample = ReturnType<typeof sample>;

const coresBetween = (first: Sample, last: Sample) => (last.busyMs - first.busyMs) / (last.atMs - first.atMs);

function sample(): { readonly atMs: number; readonly busyMs: number } {
  const busyMs = cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0);
  return { atMs: Date.now(), busyMs };
}
