import { setTimeout as sleep } from 'node:timers/promises';
import { advise, asFailure, type Failure, isOneOf } from '../../../core/failure.ts';
import { openExecStream } from '../../connect/agent/exec-stream.ts';
import type { ClusterNodeInfo } from '../../connect/agent/connection.ts';
import type { KubernetesClusterClient } from '../../connect/kubeconfig/cluster.ts';
import type { Progress } from '../../report/progress.ts';
import { programReceiverCommand, uploadProgram } from './deliver.ts';
import type { ProgramCache } from './program-cache.ts';

const attempts = 3;
/**
 * A kubelet that has just started refuses exec for a while. Kubernetes 1.36 then reports that the pod doesn't exist.
 */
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

/** Copies the program to the nodes whose pods are waiting for it, in parallel and once per pod. */
export class PodProgramUploader implements AsyncDisposable {
  readonly #cluster: KubernetesClusterClient;
  readonly #stock: ProgramCache;
  readonly #signal: AbortSignal;
  readonly #errands = new Map<string, Errand>();
  #shown = '';

  constructor(cluster: KubernetesClusterClient, stock: ProgramCache, signal: AbortSignal) {
    this.#cluster = cluster;
    this.#stock = stock;
    this.#signal = signal;
  }

  /** Starts a delivery to each ready pod that hasn't had one. */
  setOut(nodes: readonly ClusterNodeInfo[]): void {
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

  /** The state of the delivery to the node's current pod; undefined if none was started. */
  stateOf({ name, agent }: ClusterNodeInfo): Errand['state'] | undefined {
    const errand = this.#errands.get(name);
    return errand?.pod === agent?.pod ? errand?.state : undefined;
  }

  /** Shows the progress of running deliveries. @returns false if there are none. */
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

  /** Waits until all deliveries have succeeded or failed. */
  async allBack(progress: Progress): Promise<void> {
    const showing = setInterval(() => this.showOn(progress), showEveryMs);
    await Promise.all([...this.#errands.values()].map(({ end }) => end));
    clearInterval(showing);
    this.#signal.throwIfAborted();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#errands.values()].map(({ end }) => end));
  }

  /** Never rejects: a failure is stored in the errand's state. */
  async #run(node: string, errand: Errand): Promise<void> {
    const letInByMs = performance.now() + letInWithinMs;
    for (let attempt = 1; ; attempt += 1) {
      try {
        await this.#bring(node, errand);
        errand.state = 'done';
        return;
      } catch (thrown) {
        const failure = asFailure(thrown, {
          reason: 'program-not-delivered',
          what: "cannot send the agent's program to the node",
          node,
        });
        const mayPass = isNotLetIn(failure)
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
    const command = programReceiverCommand(this.#stock.program.name);
    const stream = await openExecStream(await this.#cluster.execTarget(errand.pod, node, command), this.#signal);
    const stop = () => stream.destroy(new Error('interrupted'));
    this.#signal.addEventListener('abort', stop, { once: true });
    try {
      await uploadProgram({
        node,
        stream,
        programFor: this.#stock.for,
        next: advise`to continue: $ kubectl etcd install; or get the program from an image: $ kubectl etcd install --image REF`,
        onProgress: (sentBytes, totalBytes) => Object.assign(errand, { sentBytes, totalBytes }),
      });
    } finally {
      this.#signal.removeEventListener('abort', stop);
    }
  }
}

/**
 * Whether the exec never reached the pod. The API server may accept the connection first, and only then report that the
 * kubelet refused. After an outage, a kubelet can take a minute to list its pods again.
 */
function isNotLetIn({ reason, why = '' }: Failure): boolean {
  return (
    isOneOf(reason, 'exec-refused', 'agent-gone') || /unable to upgrade connection|error dialing backend/.test(why)
  );
}
