/** Watches from outside when the lab's API servers are ready. */
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import type { Node } from '../lab/where.ts';
import { timeoutMs } from './lab-bench.ts';

/** A successful readiness probe of an API server. Times are from the host's clock, which the nodes share. */
export interface Ready {
  readonly node: string;
  readonly askedAtMs: number;
  readonly answeredAtMs: number;
}

const intervalMs = 250;
/** Probing three ready API servers four times a second would take a third of a core from the work that is timed. */
const readyIntervalMs = 2_000;
const answerTimeoutMs = 1_000;

export class LabWatch implements AsyncDisposable {
  readonly #ready: Ready[] = [];
  readonly #nodes: readonly Node[];
  readonly #stop = new AbortController();
  readonly #probing: Promise<unknown>;

  constructor(nodes: readonly Node[]) {
    this.#nodes = nodes;
    this.#probing = Promise.all(nodes.map((node) => this.#probe(node)));
  }

  /**
   * Waits until every API server is ready again after all had stopped.
   * @returns when the first became ready.
   * @throws {Failure} `timed-out`
   */
  async untilReadyAgain(goneAtMs: number): Promise<number> {
    const look = () => {
      const again = readyAgain(this.#ready, goneAtMs);
      const missing = this.#nodes.map(({ name }) => name).filter((name) => !again.has(name));
      return Promise.resolve(missing.length === 0 ? (true as const) : `${missing.join(', ')} is not`);
    };
    await until('every API server to be ready again', look, { timeoutMs, intervalMs });
    return Math.min(...readyAgain(this.#ready, goneAtMs).values());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#probing;
  }

  async #probe(node: Node): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const askedAtMs = Date.now();
      const cause = await apiServerAilment(node, answerTimeoutMs);
      if (cause === undefined) this.#ready.push({ node: node.name, askedAtMs, answeredAtMs: Date.now() });
      await sleep(Math.max(0, askedAtMs + (cause === undefined ? readyIntervalMs : intervalMs) - Date.now()));
    }
  }
}

/**
 * Returns when each API server first passed a probe that was sent after all had stopped. Earlier probes prove nothing:
 * an API server that is about to be stopped flaps between ready and not ready while etcd loses its leader.
 */
export function readyAgain(ready: readonly Ready[], goneAtMs: number): Map<string, number> {
  const first = new Map<string, number>();
  for (const { node, askedAtMs, answeredAtMs } of ready) {
    if (askedAtMs >= goneAtMs) first.set(node, Math.min(answeredAtMs, first.get(node) ?? Infinity));
  }
  return first;
}
