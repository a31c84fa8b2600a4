import { readFile, rm, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { joinAdvice, type Message } from '../../core/advice.ts';
import { advise, Failure, messageOf, refusalFailure, systemErrorCode } from '../../core/failure.ts';
import type { RetainedDataReply } from '../../core/operation/messages.ts';
import { workload, type Workload } from '../../core/operation/workload.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { scaledDelayMs } from '../../core/time-scale.ts';
import type { FencedNodeRegistry } from '../access/fences.ts';
import type { WorkloadControl } from '../control/workload-control.ts';
import { pathExists, writeDurably } from '../host/fs/durable.ts';
import type { HostNode } from '../host/fs/root.ts';

/** Keep checking, because someone may restart a unit or put a manifest back. */
const pollEveryMs = scaledDelayMs(3_000);
/** Polling interval without a fence, active or lifted. Changes wake the keeper anyway, so this only retries errors. */
const idlePollEveryMs = 60_000;
/** A short wait is enough before killing etcd, because acknowledged writes are already in the write-ahead log. */
const graceSeconds = 2;
const file = 'fence.json';

/** The workloads that a fence stops here. Written to disk before they are stopped. */
const keptFence = v.object({
  operation: v.string(),
  workloads: v.array(workload),
  /**
   * Set once the shared register shows the fence as lifted. Otherwise, losing the register later would fence a member
   * that has rejoined.
   */
  lifted: v.optional(v.boolean()),
});
type KeptFence = v.InferOutput<typeof keptFence>;

export interface FenceDependencies extends HostNode {
  readonly stateDirectory: string;
  readonly fences: Pick<FencedNodeRegistry, 'own' | 'isEnrolled' | 'onChange'>;
  /** etcd and the control plane as currently configured, excluding manifests that were moved aside. */
  readonly workloads: () => Promise<readonly Workload[]>;
  readonly control: (workload: Workload) => WorkloadControl;
  /** Closes the operation here, since it continues without this node. */
  readonly leave: (operation: string) => Promise<void>;
  /** Writes to the agent's log. */
  readonly say: (line: string) => void;
}

/** Keeps etcd and the control plane of a fenced node stopped. Moves manifests aside, but no data. Lifting a fence starts nothing. */
export class FenceEnforcer {
  readonly #parts: FenceDependencies;
  #woken = Promise.withResolvers<undefined>();
  #kept: KeptFence | undefined;
  /** Why the last attempt to stop everything failed. */
  #problem: string | undefined;
  /**
   * Whether this process has stopped every workload at least once. The previous agent process may have stopped only
   * some.
   */
  #isSure = false;

  constructor(parts: FenceDependencies) {
    this.#parts = parts;
    parts.fences.onChange(() => this.#woken.resolve(undefined));
  }

  /** Runs until `signal`. Never fails: errors are retried. */
  async keep(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#woken = Promise.withResolvers();
      try {
        await this.#inspect();
        this.#problem = undefined;
      } catch (thrown) {
        if (this.#problem !== messageOf(thrown)) this.#parts.say(`fence: ${messageOf(thrown)}`);
        this.#problem = messageOf(thrown);
      }
      const afterMs = (this.fence ?? this.#kept) === undefined ? idlePollEveryMs : pollEveryMs;
      const passed = new AbortController();
      const waiting = sleep(afterMs, undefined, { signal: AbortSignal.any([signal, passed.signal]), ref: false });
      await Promise.race([waiting, this.#woken.promise]).catch(() => undefined);
      passed.abort();
      await waiting.catch(() => undefined);
    }
  }

  /** The fence in force for this node. Without a readable register, the last known fence, unless it was lifted. */
  get fence(): { readonly operation: string } | undefined {
    const { fences } = this.#parts;
    const last = fences.isEnrolled() || this.#kept?.lifted === true ? undefined : this.#kept;
    return fences.own()[0] ?? last;
  }

  /** Whether there is a fence that has yet to take effect. */
  get isStopping(): boolean {
    return this.fence !== undefined && (!this.#isSure || this.#problem !== undefined);
  }

  /** Explains why etcd is stopped, if the cause is a fence that is active or was lifted. */
  keptStopped(): Failure | undefined {
    const { node } = this.#parts;
    if (this.fence !== undefined) return fenced(this.fence, node, this.#problem);
    return this.#kept && fenceLifted(this.#kept, node);
  }

  /** @throws {Failure} `node-fenced`. */
  assertNotFenced(): void {
    if (this.fence !== undefined) throw fenced(this.fence, this.#parts.node, this.#problem);
  }

  /** The workloads that the active fence stopped, as they were running. Empty without a fence. */
  async stopped(): Promise<readonly Workload[]> {
    if (this.fence === undefined) return [];
    const kept = this.#kept ?? (await this.#read());
    return asTheyRan(kept?.workloads ?? []);
  }

  /** The manifests that a fence moved aside, even if it was lifted. Nothing else records where they are. */
  async movedAside(): Promise<RetainedDataReply['kept']> {
    const { root } = this.#parts;
    const kept = this.#kept ?? (await this.#read());
    const pods = (kept?.workloads ?? []).flatMap((each) => (each.by === 'static-pod' ? [each] : []));
    const found = await Promise.all(
      pods.map(async ({ aside, file, component }) => {
        const status = await stat(await root.here(aside)).catch(() => undefined);
        if (status === undefined || kept === undefined) return [];
        const { size: sizeBytes, ctime } = status;
        const what = `manifest of ${component}, stopped by the fence`;
        return [
          {
            operation: kept.operation,
            path: aside,
            what,
            sizeBytes,
            since: ctime.toISOString(),
            inPlaceOf: file,
            held: true,
          },
        ];
      }),
    );
    return found.flat();
  }

  async #inspect(): Promise<void> {
    this.#kept ??= await this.#read();
    const { fence } = this;
    if (fence !== undefined) {
      await this.#stopAll(fence.operation);
      await this.#parts.leave(fence.operation);
    } else {
      this.#isSure = false;
      // Record this now rather than when etcd runs again: the next agent may have no register.
      if (this.#kept !== undefined && this.#kept.lifted !== true) await this.#write({ ...this.#kept, lifted: true });
      await this.forgetIfOver();
    }
  }

  async #stopAll(operation: string): Promise<void> {
    const present = await this.#placed(operation);
    const known = await this.#stoppedBefore(present);
    const added = present.filter((each) => !known.some((other) => isSame(each, other)));
    if (added.length > 0 || this.#kept?.operation !== operation || this.#kept.lifted === true)
      await this.#write({ operation, workloads: [...known, ...added] });
    if (added.length > 0) this.#parts.say(`fenced by operation ${operation}: stopping ${added.map(nameOf).join(', ')}`);
    // First stop the pods whose manifests are in the kubelet's directory. Until then, stopping a pod whose manifest was
    // moved aside earlier would fail with `manifest-came-back`.
    const placed = present.filter(({ by }) => by === 'static-pod');
    await this.#stopEach(placed);
    const others = [...known, ...added].filter((each) => !placed.some((other) => isSame(each, other)));
    const running = await Promise.all(
      others.map(async (each) => !this.#isSure || (await this.#parts.control(each).isRunning())),
    );
    // The runtime can be slow, and the fence may have been lifted meanwhile.
    if (this.fence?.operation !== operation) return;
    await this.#stopEach(others.filter((_, at) => running[at]));
    this.#isSure = true;
  }

  /**
   * The workloads that are already stopped. After a fence was lifted, includes only those whose manifests are still
   * aside and haven't been replaced.
   */
  async #stoppedBefore(present: readonly Workload[]): Promise<readonly Workload[]> {
    const { workloads = [], lifted = false } = this.#kept ?? {};
    if (!lifted) return workloads;
    const { root } = this.#parts;
    const isLeft = async (each: Workload) =>
      !present.some((other) => nameOf(other) === nameOf(each)) &&
      (each.by !== 'static-pod' || (await pathExists(await root.here(each.aside))));
    const left = await Promise.all(workloads.map(isLeft));
    return workloads.filter((_, at) => left[at]);
  }

  /** Tries all workloads, even if one fails. @throws the first failure. */
  async #stopEach(workloads: readonly Workload[]): Promise<void> {
    const options = { signal: new AbortController().signal, progress: () => undefined };
    const stopping = workloads.map((each) => this.#parts.control(each).stop(graceSeconds, options));
    for (const outcome of await Promise.allSettled(stopping)) if (outcome.status === 'rejected') throw outcome.reason;
  }

  /**
   * The current workloads. Each manifest gets an unused path under the operation's ID, so that no kept file is
   * overwritten.
   */
  async #placed(operation: string): Promise<Workload[]> {
    const present = await this.#parts.workloads();
    return Promise.all(
      present.map(async (each) => {
        if (each.by !== 'static-pod') return each;
        const first = posix.join(posix.dirname(each.aside), operation, posix.basename(each.aside));
        let aside = first;
        for (let number = 2; await pathExists(await this.#parts.root.here(aside)); number += 1)
          aside = `${first}.${number}`;
        return { ...each, aside };
      }),
    );
  }

  /** Forgets a lifted fence once etcd has been started again. */
  async forgetIfOver(): Promise<void> {
    const etcd = this.#kept?.workloads.filter(({ component }) => component === 'etcd') ?? [];
    if (this.#kept?.lifted !== true) return;
    const running = await Promise.all(etcd.map((each) => this.#parts.control(each).isRunning()));
    if (!running.includes(true)) return;
    await rm(this.#file, { force: true });
    this.#kept = undefined;
  }

  get #file(): string {
    return join(this.#parts.stateDirectory, file);
  }

  async #read(): Promise<KeptFence | undefined> {
    try {
      return decodeJson(keptFence, await readFile(this.#file, 'utf8'), { what: file });
    } catch (thrown) {
      // It is safe to continue without the file: the current workloads are stopped anyway, and the file is rewritten.
      if (systemErrorCode(thrown) !== 'ENOENT') this.#parts.say(`${this.#file}: ${messageOf(thrown)}`);
      return undefined;
    }
  }

  async #write(kept: KeptFence): Promise<void> {
    await writeDurably(this.#file, `${JSON.stringify(kept, null, 1)}\n`);
    this.#kept = kept;
  }
}

function fenced({ operation }: { readonly operation: string }, node: string, problem: string | undefined): Failure {
  const stopped =
    problem === undefined ? 'are kept stopped' : `are to be stopped, which is not possible yet (${problem})`;
  return refusalFailure({
    reason: 'node-fenced',
    what: `fenced by operation ${operation}, which left this node out: etcd and the API server ${stopped}, and the old data is untouched`,
    node,
    next: advise`$ kubectl etcd operation show ${operation}; to bring the node back: $ kubectl etcd member rejoin ${node}`,
  });
}

function fenceLifted({ operation, workloads }: KeptFence, node: string): Failure {
  return new Failure({
    reason: 'fence-lifted',
    what: `operation ${operation} no longer blocks this node, but the components that it stopped here are still stopped`,
    node,
    next: advise`to start them, on the node: ${joinAdvice(asTheyRan(workloads).map(startCommand))}`,
  });
}

/**
 * Keeps only the first manifest of each component. Any later one was put back while the node was fenced, and moved
 * aside again.
 */
function asTheyRan(workloads: readonly Workload[]): Workload[] {
  return [...new Map(workloads.toReversed().map((each) => [nameOf(each), each])).values()].reverse();
}

function isSame(one: Workload, other: Workload): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}

function nameOf(each: Workload): string {
  return each.by === 'systemd' ? each.unit : each.component;
}

function startCommand(each: Workload): Message {
  switch (each.by) {
    case 'static-pod':
      return advise`$ mv ${each.aside} ${each.file}`;
    case 'systemd':
      return advise`$ rm /etc/systemd/system/${each.unit}.d/99-kubectl-etcd-stopped.conf && systemctl daemon-reload && systemctl start ${each.unit}`;
    case 'process':
      return `start ${each.component}`;
  }
}
