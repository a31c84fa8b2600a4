import { readFile, rm, stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { joinAdvice, type Message } from '../../core/base/errors/advice.ts';
import { advise, Failure, messageOf, refusalFailure, systemErrorCode } from '../../core/base/errors/failure.ts';
import type { RetainedDataReply } from '../../core/cluster/operation/messages.ts';
import { isEtcd, workload, type Workload, workloadName } from '../../core/cluster/operation/workload.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import type { ClusterMarks } from '../../core/base/protocol/former-members.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import { writeDurably } from '../../core/base/files/durable.ts';
import type { FencedNodeRegistry } from '../access/fences.ts';
import type { WorkloadControl } from '../control/workload-control.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostNode } from '../host/fs/root.ts';

/**
 * How often to check that fenced workloads are still stopped, since someone may restart a unit or put a manifest back.
 */
const pollIntervalMs = scaledDelayMs(3_000);
/**
 * The polling interval when this node has neither an active nor a lifted fence. A change to the fences wakes the loop
 * at once, so this interval only matters for retrying after errors.
 */
const idlePollIntervalMs = 60_000;
/** A short wait is enough before killing etcd, because acknowledged writes are already in the write-ahead log. */
const graceSeconds = 2;
const fenceFileName = 'fence.json';

/** The workloads that a fence stops here. Written to disk before they are stopped. */
const storedFenceSchema = v.object({
  operation: v.string(),
  workloads: v.array(workload),
  /**
   * Set once the shared registry shows the fence as lifted. Without this flag, an agent that later lost its registry
   * would enforce the old fence on a member that has rejoined.
   */
  lifted: v.optional(v.boolean()),
});
type StoredFence = v.InferOutput<typeof storedFenceSchema>;

export interface FenceDependencies extends HostNode {
  readonly stateDirectory: string;
  readonly fences: Pick<
    FencedNodeRegistry,
    'ownFences' | 'isEnrolled' | 'onChange' | 'onEnrollment' | 'marksOf' | 'disown'
  >;
  /**
   * Whether this machine is seen to have neither an etcd nor its data, as after a reinstall.
   * @param stopped the workloads that the fence has stopped, whose manifests may be aside.
   */
  readonly isEmptyMachine: (stopped: readonly Workload[]) => Promise<boolean>;
  /** Whether this node's etcd provably belongs to another cluster. */
  readonly isOtherCluster?: (ourMarks: readonly ClusterMarks[]) => Promise<boolean>;
  /** etcd and the control plane as currently configured, excluding manifests that were moved aside. */
  readonly workloads: () => Promise<readonly Workload[]>;
  readonly control: (workload: Workload) => WorkloadControl;
  /** Closes the operation here, since it continues without this node. */
  readonly closeOperation: (operation: string) => Promise<void>;
  /** Writes to the agent's log. */
  readonly log: (line: string) => void;
}

/**
 * Keeps etcd and the control plane stopped on a machine that may have a fenced node's old data. Moves manifests aside,
 * but no data. Lifting a fence starts nothing.
 */
export class FenceEnforcer {
  readonly #dependencies: FenceDependencies;
  #wakeUp = Promise.withResolvers<undefined>();
  #storedFence: StoredFence | undefined;
  /** Why the last attempt to stop everything failed. */
  #lastError: string | undefined;
  /**
   * Whether this process has stopped every workload at least once. The previous agent process may have stopped only
   * some.
   */
  #hasStoppedAll = false;
  /** The operation whose fence isn't enforced, because this node has since become part of another cluster. */
  #waivedOperation: string | undefined;

  constructor(dependencies: FenceDependencies) {
    this.#dependencies = dependencies;
    dependencies.fences.onChange(() => this.#wakeUp.resolve(undefined));
    // Don't leave this to the loop: a plan may reach the node as soon as it is enrolled.
    dependencies.fences.onEnrollment(() => this.#disownFencesIfEmpty());
  }

  /** Enforces the fence until `signal` aborts. Never throws: a failed attempt is retried. */
  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#wakeUp = Promise.withResolvers();
      try {
        await this.#enforce();
        this.#lastError = undefined;
      } catch (error) {
        if (this.#lastError !== messageOf(error)) this.#dependencies.log(`fence: ${messageOf(error)}`);
        this.#lastError = messageOf(error);
      }
      const delayMs = (this.fence ?? this.#storedFence) === undefined ? idlePollIntervalMs : pollIntervalMs;
      const timerController = new AbortController();
      const timer = sleep(delayMs, undefined, {
        signal: AbortSignal.any([signal, timerController.signal]),
        ref: false,
      });
      await Promise.race([timer, this.#wakeUp.promise]).catch(() => undefined);
      timerController.abort();
      await timer.catch(() => undefined);
    }
  }

  /**
   * This node's oldest active fence. If the registry is unreadable, falls back to the fence saved on disk, unless that fence
   * was lifted.
   */
  get fence(): { readonly operation: string } | undefined {
    const { fences } = this.#dependencies;
    const lastKnownFence = fences.isEnrolled() || this.#storedFence?.lifted === true ? undefined : this.#storedFence;
    return fences.ownFences()[0] ?? lastKnownFence;
  }

  /** Whether there is a fence that has yet to take effect. */
  get isStopping(): boolean {
    return this.fence !== undefined && (!this.#hasStoppedAll || this.#lastError !== undefined);
  }

  /** Explains why etcd is stopped, if the cause is a fence that is active or was lifted. */
  keptStopped(): Failure | undefined {
    const { node } = this.#dependencies;
    if (this.fence !== undefined) return nodeFencedFailure(this.fence, node, this.#lastError);
    return this.#storedFence && fenceLiftedFailure(this.#storedFence, node);
  }

  /** @throws {Failure} `node-fenced`. */
  assertNotFenced(): void {
    if (this.fence !== undefined) throw nodeFencedFailure(this.fence, this.#dependencies.node, this.#lastError);
  }

  /**
   * The workloads that the active fence stopped, with the manifests they originally ran from. Empty if there is no
   * fence.
   */
  async stoppedWorkloads(): Promise<readonly Workload[]> {
    if (this.fence === undefined) return [];
    const storedFence = this.#storedFence ?? (await this.#readStoredFence());
    return originalWorkloads(storedFence?.workloads ?? []);
  }

  /** The manifests that a fence moved aside, even if it was lifted. Nothing else records where they are. */
  async movedAside(): Promise<RetainedDataReply['kept']> {
    const { root } = this.#dependencies;
    const storedFence = this.#storedFence ?? (await this.#readStoredFence());
    const pods = (storedFence?.workloads ?? []).flatMap((workload) => (workload.by === 'static-pod' ? [workload] : []));
    const entries = await Promise.all(
      pods.map(async ({ aside, file, component }) => {
        const stats = await stat(await root.localPath(aside)).catch(() => undefined);
        if (stats === undefined || storedFence === undefined) return [];
        const { size: sizeBytes, ctime } = stats;
        const what = `manifest of ${component}, stopped by the fence`;
        return [
          {
            operation: storedFence.operation,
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
    return entries.flat();
  }

  async #enforce(): Promise<void> {
    this.#storedFence ??= await this.#readStoredFence();
    if (this.fence !== undefined) await this.#disownFencesIfEmpty();
    const { fence } = this;
    if (fence !== undefined) {
      await this.#assertNotOtherCluster(fence.operation);
      await this.#stopAll(fence.operation);
      for (const { operation } of new Set([fence, ...this.#dependencies.fences.ownFences()])) {
        await this.#dependencies.closeOperation(operation);
      }
    } else {
      this.#hasStoppedAll = false;
      // Record that the fence was lifted now, without waiting for etcd to run again. After a restart, the agent may
      // have no registry to learn this from.
      if (this.#storedFence !== undefined && this.#storedFence.lifted !== true) {
        await this.#writeStoredFence({ ...this.#storedFence, lifted: true });
      }
      await this.forgetLiftedFence();
    }
  }

  /** A fence holds back old data, so it doesn't concern a machine that only has the node's name. In doubt, it holds. */
  async #disownFencesIfEmpty(): Promise<void> {
    const { fences, isEmptyMachine, log } = this.#dependencies;
    const ownFences = fences.ownFences();
    if (ownFences.length === 0 || !(await isEmptyMachine(await this.stoppedWorkloads()).catch(() => false))) return;
    await this.#forgetStoredFence();
    await fences.disown();
    log(`this machine has none of the data that ${ownFences.map(({ operation }) => operation).join(', ')} left out`);
  }

  /** Spares a machine that was set up for another cluster before it heard of its fence. */
  async #assertNotOtherCluster(operation: string): Promise<void> {
    const { fences, isOtherCluster } = this.#dependencies;
    if (this.#storedFence?.operation === operation && this.#storedFence.lifted !== true) return;
    // Don't ask again: reading a running etcd's files can fail, and doubt would stop it.
    if (this.#waivedOperation !== operation && (await isOtherCluster?.(fences.marksOf?.(operation) ?? [])) !== true) {
      return;
    }
    this.#waivedOperation = operation;
    throw new Error("this node's etcd belongs to another cluster, with another CA and UID");
  }

  async #stopAll(operation: string): Promise<void> {
    const currentWorkloads = await this.#listCurrentWorkloads(operation);
    const alreadyStopped = await this.#listAlreadyStopped(currentWorkloads);
    const newWorkloads = currentWorkloads.filter(
      (workload) => !alreadyStopped.some((other) => isSameWorkload(workload, other)),
    );
    if (newWorkloads.length > 0 || this.#storedFence?.operation !== operation || this.#storedFence.lifted === true) {
      await this.#writeStoredFence({ operation, workloads: [...alreadyStopped, ...newWorkloads] });
    }
    if (newWorkloads.length > 0) {
      this.#dependencies.log(`fenced by operation ${operation}: stopping ${newWorkloads.map(workloadName).join(', ')}`);
    }
    // First stop the pods whose manifests are in the kubelet's directory. Until then, stopping a pod whose manifest was
    // moved aside earlier would fail with `manifest-came-back`.
    const currentPods = currentWorkloads.filter(({ by }) => by === 'static-pod');
    await this.#stopEach(currentPods);
    const otherWorkloads = [...alreadyStopped, ...newWorkloads].filter(
      (candidate) => !currentPods.some((other) => isSameWorkload(candidate, other)),
    );
    const runningFlags = await Promise.all(
      otherWorkloads.map(
        async (workload) => !this.#hasStoppedAll || (await this.#dependencies.control(workload).isRunning()),
      ),
    );
    // Check that the fence is still active, since it may have been lifted while we waited for a slow container runtime.
    if (this.fence?.operation !== operation) return;
    await this.#stopEach(otherWorkloads.filter((_, index) => runningFlags[index]));
    this.#hasStoppedAll = true;
  }

  /**
   * The workloads that are already stopped. After a fence was lifted, includes only those whose manifests are still
   * aside and haven't been replaced.
   */
  async #listAlreadyStopped(currentWorkloads: readonly Workload[]): Promise<readonly Workload[]> {
    const { workloads = [], lifted = false } = this.#storedFence ?? {};
    if (!lifted) return workloads;
    const { root } = this.#dependencies;
    const isStillStopped = async (workload: Workload) =>
      !currentWorkloads.some((other) => workloadName(other) === workloadName(workload)) &&
      (workload.by !== 'static-pod' || (await pathExists(await root.localPath(workload.aside))));
    const stoppedFlags = await Promise.all(workloads.map(isStillStopped));
    return workloads.filter((_, index) => stoppedFlags[index]);
  }

  /** Tries all workloads, even if one fails. @throws the first failure. */
  async #stopEach(workloads: readonly Workload[]): Promise<void> {
    const options = { signal: new AbortController().signal, progress: () => undefined };
    const stops = workloads.map((workload) => this.#dependencies.control(workload).stop(graceSeconds, options));
    for (const outcome of await Promise.allSettled(stops)) if (outcome.status === 'rejected') throw outcome.reason;
  }

  /**
   * Lists the current workloads, and picks a path to move each manifest to. The path is an unused name in a folder
   * named after the operation, so that no kept file is overwritten.
   */
  async #listCurrentWorkloads(operation: string): Promise<Workload[]> {
    const currentWorkloads = await this.#dependencies.workloads();
    return Promise.all(
      currentWorkloads.map(async (workload) => {
        if (workload.by !== 'static-pod') return workload;
        const basePath = posix.join(posix.dirname(workload.aside), operation, posix.basename(workload.aside));
        let asidePath = basePath;
        for (let suffix = 2; await pathExists(await this.#dependencies.root.localPath(asidePath)); suffix += 1) {
          asidePath = `${basePath}.${suffix}`;
        }
        return { ...workload, aside: asidePath };
      }),
    );
  }

  /** Forgets a lifted fence once etcd has been started again. If it stopped no etcd, waits for what it did stop. */
  async forgetLiftedFence(): Promise<void> {
    if (this.#storedFence?.lifted !== true) return;
    const { workloads } = this.#storedFence;
    const awaitedWorkloads = workloads.some(isEtcd) ? workloads.filter(isEtcd) : workloads;
    const runningFlags = await Promise.all(
      awaitedWorkloads.map((awaited) => this.#dependencies.control(awaited).isRunning()),
    );
    if (runningFlags.length === 0 || runningFlags.includes(true)) await this.#forgetStoredFence();
  }

  async #forgetStoredFence(): Promise<void> {
    await rm(this.#file, { force: true });
    this.#storedFence = undefined;
  }

  get #file(): string {
    return join(this.#dependencies.stateDirectory, fenceFileName);
  }

  async #readStoredFence(): Promise<StoredFence | undefined> {
    try {
      return decodeJson(storedFenceSchema, await readFile(this.#file, 'utf8'), { what: fenceFileName });
    } catch (error) {
      // It is safe to continue without the file: the current workloads are stopped anyway, and the file is rewritten.
      if (systemErrorCode(error) !== 'ENOENT') this.#dependencies.log(`${this.#file}: ${messageOf(error)}`);
      return undefined;
    }
  }

  async #writeStoredFence(storedFence: StoredFence): Promise<void> {
    await writeDurably(this.#file, `${JSON.stringify(storedFence, null, 1)}\n`);
    this.#storedFence = storedFence;
  }
}

function nodeFencedFailure(
  { operation }: { readonly operation: string },
  node: string,
  problem: string | undefined,
): Failure {
  const stateDescription =
    problem === undefined ? 'are kept stopped' : `are to be stopped, which is not possible yet (${problem})`;
  return refusalFailure({
    reason: 'node-fenced',
    what: `fenced by operation ${operation}, which left this node out: etcd and the API server ${stateDescription}, and the old data is untouched`,
    node,
    next: advise`$ kubectl etcd operation show ${operation}; to bring the node back: $ kubectl etcd member rejoin ${node}`,
  });
}

function fenceLiftedFailure({ operation, workloads }: StoredFence, node: string): Failure {
  return new Failure({
    reason: 'fence-lifted',
    what: `operation ${operation} no longer blocks this node, but the components that it stopped here are still stopped`,
    node,
    next: advise`to start them, on the node: ${joinAdvice(originalWorkloads(workloads).map(startCommand))}`,
  });
}

/**
 * Keeps only the first manifest of each component. Any later one was put back while the node was fenced, and moved
 * aside again.
 */
function originalWorkloads(workloads: readonly Workload[]): Workload[] {
  return [...new Map(workloads.toReversed().map((workload) => [workloadName(workload), workload])).values()].reverse();
}

function isSameWorkload(first: Workload, second: Workload): boolean {
  return JSON.stringify(first) === JSON.stringify(second);
}

function startCommand(workload: Workload): Message {
  switch (workload.by) {
    case 'static-pod':
      return advise`$ mv ${workload.aside} ${workload.file}`;
    case 'systemd':
      return advise`$ rm /etc/systemd/system/${workload.unit}.d/99-kubectl-etcd-stopped.conf && systemctl daemon-reload && systemctl start ${workload.unit}`;
    case 'process':
      return `start ${workload.component}`;
  }
}
