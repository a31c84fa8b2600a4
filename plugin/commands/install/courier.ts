import { setTimeout as sleep } from 'node:timers/promises';
import { asFailure, type Failure } from '../../../core/failure.ts';
import { openExecStream } from '../../connect/agent/exec-stream.ts';
import type { NodeView } from '../../connect/agent/reach.ts';
import type { Cluster } from '../../connect/kubeconfig/cluster.ts';
import type { Progress } from '../../report/progress.ts';
import { arriveCommand, deliver } from './deliver.ts';
import type { ProgramStock } from './program-stock.ts';

const attempts = 3;
/** A kubelet that has just been started lets nobody into its pods yet, or does not know them: 1.36 says that they do not exist. */
const letInWithinMs = 60_000;
const pauseMs = 1_000;
const showEveryMs = 200;

interface Errand {
  readonly pod: string;
  state: 'under way' | 'done' | Failure;
  readonly end: Promise<void>;
  sentBytes: number;
  totalBytes: number;
}

/** Brings the program to the nodes whose pods wait for it, to all at the same time, and to each pod once. */
export class Courier implements AsyncDisposable {
  readonly #cluster: Cluster;
  readonly #stock: ProgramStock;
  readonly #signal: AbortSignal;
  readonly #errands = new Map<string, Errand>();
  #shown = '';

  constructor(cluster: Cluster, stock: ProgramStock, signal: AbortSignal) {
    this.#cluster = cluster;
    this.#stock = stock;
    this.#signal = signal;
  }

  /** Sets out to those of the nodes that can be entered and to whose pod nobody has gone yet. */
  setOut(nodes: readonly NodeView[]): void {
    for (const { name, agent } of nodes) {
      if (agent?.program === undefined || !agent.ready || this.#errands.get(name)?.pod === agent.pod) continue;
      const errand: Errand = {
        pod: agent.pod,
        state: 'under way',
        sentBytes: 0,
        totalBytes: 0,
        end: Promise.resolve().then(() => this.#run(name, errand)),
      };
      this.#errands.set(name, errand);
    }
  }

  /** Of the pod that `node` has now; undefined where there was nothing to bring. */
  stateOf({ name, agent }: NodeView): Errand['state'] | undefined {
    const errand = this.#errands.get(name);
    return errand?.pod === agent?.pod ? errand?.state : undefined;
  }

  /** Shows what is on its way. @returns false where nothing is. */
  showOn(progress: Progress): boolean {
    const underWay = [...this.#errands].filter(([, { state, totalBytes }]) => state === 'under way' && totalBytes > 0);
    const sum = (of: (errand: Errand) => number) => underWay.reduce((all, [, errand]) => all + of(errand), 0);
    if (underWay.length === 0) return false;
    const text = `sending the program to ${underWay.map(([node]) => node).join(', ')}`;
    if (text !== this.#shown) progress.wait(text);
    this.#shown = text;
    progress.bytes(
      sum(({ sentBytes }) => sentBytes),
      sum(({ totalBytes }) => totalBytes),
    );
    return true;
  }

  /** Until everybody has come back, whatever has become of the errands. */
  async allBack(progress: Progress): Promise<void> {
    const showing = setInterval(() => this.showOn(progress), showEveryMs);
    await Promise.all([...this.#errands.values()].map(({ end }) => end));
    clearInterval(showing);
    this.#signal.throwIfAborted();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#errands.values()].map(({ end }) => end));
  }

  /** Never fails: what went wrong is in the errand's state. */
  async #run(node: string, errand: Errand): Promise<void> {
    const letInByMs = performance.now() + letInWithinMs;
    for (let attempt = 1; ; attempt += 1) {
      try {
        await this.#bring(node, errand);
        errand.state = 'done';
        return;
      } catch (thrown) {
        const failure = asFailure(thrown, { reason: 'program-not-delivered', what: 'cannot send the program', node });
        const mayPass =
          failure.reason === 'exec-refused' || failure.reason === 'agent-gone'
            ? performance.now() < letInByMs
            : failure.reason === 'program-not-delivered' && attempt < attempts;
        if (!mayPass || this.#signal.aborted) {
          errand.state = failure;
          return;
        }
        await sleep(pauseMs, undefined, { signal: this.#signal }).catch(() => undefined);
      }
    }
  }

  async #bring(node: string, errand: Errand): Promise<void> {
    const command = arriveCommand(this.#stock.program.name);
    const stream = await openExecStream(await this.#cluster.execTarget(errand.pod, node, command), this.#signal);
    const stop = () => stream.destroy(new Error('interrupted'));
    this.#signal.addEventListener('abort', stop, { once: true });
    try {
      await deliver({
        node,
        stream,
        programFor: this.#stock.for,
        onProgress: (sentBytes, totalBytes) => Object.assign(errand, { sentBytes, totalBytes }),
      });
    } finally {
      this.#signal.removeEventListener('abort', stop);
    }
  }
}
