import { rename, rm } from 'node:fs/promises';
import { posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { yamlLimitBytes } from '../../core/base/files/bounded-yaml.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import { writeDurably, renameDurably } from '../../core/base/files/durable.ts';
import { parseManifest } from '../config-files/static-manifest.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readProcessStartTime, pidsOfUnit } from '../host/proc.ts';
import type { RuntimeContainer } from '../runtime/cri-messages.ts';
import { type ContainerRuntime, openRuntime } from '../runtime/cri.ts';
import { readContainerState } from '../runtime/etcd-container.ts';
import { findImageId } from '../runtime/image-id.ts';
import { lastFailureInLog } from '../runtime/logs/last-error.ts';
import { kubeletContainerLabels } from '../runtime/logs/pod-logs.ts';
import { restoreOriginal, editFileWithBackup } from './edit-file.ts';
import type { ControlOptions, ControlDependencies, WorkloadControl } from './workload-control.ts';
import { startUnit } from './start-unit.ts';

type StaticPod = Extract<Workload, { by: 'static-pod' }>;

/** How long to wait for the kubelet to notice a removed manifest. It does so within milliseconds. */
const kubeletNoticeDelayMs = 200;
/**
 * How long to wait for the kubelet to stop the sandbox before we stop it ourselves. A kubelet sync that began before
 * the manifest was removed waits a second or two for the pod's status, and then restarts whatever we have stopped.
 * Since Kubernetes 1.22, the kubelet stops the sandbox only after that sync.
 */
const lastSyncTimeoutMs = 3_000;
/**
 * Delay before confirming that etcd's pod is gone, because the kubelet's last sync may create a new sandbox. Only etcd
 * needs this, since its data may be moved next.
 */
const etcdRecheckDelayMs = 1_500;
const pollIntervalMs = 100;
const stopTimeoutMs = 60_000;
/**
 * How long to wait for a start before removing the manifest and putting it back. That makes the kubelet retry a failed
 * start immediately, instead of in 10 to 15 s. Since 1.22, a normal start may take 3 s.
 */
const retryStartAfterMs = 5_000;
const hideManifestMs = 1_200;
const startTimeoutMs = 120_000;

/**
 * Stops and starts a static pod by moving its manifest. Also stops the containers directly over CRI, because the
 * kubelet may be slow or miss the change (k8s#112814).
 */
export class StaticPodControl implements WorkloadControl {
  readonly #pod: StaticPod;
  readonly #dependencies: ControlDependencies;

  constructor(pod: StaticPod, dependencies: ControlDependencies) {
    this.#pod = pod;
    this.#dependencies = dependencies;
  }

  async isRunning(): Promise<boolean> {
    using runtime = await this.#connectToRuntime();
    return (await this.#listContainers(runtime)).some(isContainerRunning);
  }

  async stop(graceSeconds: number, options: ControlOptions): Promise<void> {
    const { file, aside: asidePath } = await this.#localPaths();
    await this.#unhideManifest(file);
    const [isInPlace, isMovedAside] = await Promise.all([pathExists(file), pathExists(asidePath)]);
    if (isInPlace && isMovedAside) throw this.#manifestReappearedFailure();
    if (isInPlace) await renameDurably(file, asidePath);
    await this.#waitUntilGone(graceSeconds, options);
  }

  async undoStart(graceSeconds: number, options: ControlOptions): Promise<void> {
    const { file, aside: asidePath } = await this.#localPaths();
    await this.#unhideManifest(file);
    if (await pathExists(file)) {
      await renameDurably(file, (await pathExists(asidePath)) ? `${asidePath}.edited` : asidePath);
    }
    await this.#waitUntilGone(graceSeconds, options);
    if (this.#pod.configuration !== undefined) await restoreOriginal(this.#pod.configuration, this.#dependencies.root);
  }

  async start(options: ControlOptions & { readonly edit?: ((text: string) => string) | undefined }): Promise<void> {
    const { file, aside: asidePath } = await this.#localPaths();
    await this.#unhideManifest(file);
    const { configuration, aside: asideHostPath } = this.#pod;
    const { root } = this.#dependencies;
    const manifestEdit = configuration === undefined ? options.edit : undefined;
    const previousContainerIds = await this.#removeExitedContainers();
    if (!(await pathExists(file))) {
      if (!(await pathExists(asidePath))) throw this.#manifestLostFailure();
      if (configuration !== undefined && options.edit !== undefined) {
        await editFileWithBackup(configuration, options.edit, root);
      }
      if (manifestEdit === undefined) await renameDurably(asidePath, file);
      else {
        await writeDurably(file, manifestEdit(await root.readYaml(asideHostPath, yamlLimitBytes)), {
          permissionsFrom: asidePath,
        });
      }
    } else if (await pathExists(asidePath)) await this.#assertOwnManifest(manifestEdit);
    await this.#waitUntilStarted(file, previousContainerIds, options);
  }

  /**
   * Removes the pod's exited containers, which resets the kubelet's restart back-off.
   * @returns their IDs.
   */
  async #removeExitedContainers(): Promise<string[]> {
    try {
      using runtime = await this.#connectToRuntime();
      const exitedIds = (await this.#listContainers(runtime)).flatMap(({ id, state }) =>
        state === 'exited' ? id : [],
      );
      await Promise.allSettled(exitedIds.map((id) => runtime.removeContainer(id)));
      return exitedIds;
    } catch (error) {
      // The runtime may be restarting. Ignore that, because the manifest must still be put in place.
      if (!(error instanceof Failure)) throw error;
      return [];
    }
  }

  /**
   * Refuses a manifest that someone else, such as kubeadm, has put back. etcd would otherwise run with the old flags on
   * the new data.
   */
  async #assertOwnManifest(edit: ((text: string) => string) | undefined): Promise<void> {
    const { root } = this.#dependencies;
    const [currentText, originalText] = await Promise.all([
      root.readYaml(this.#pod.file, yamlLimitBytes),
      root.readYaml(this.#pod.aside, yamlLimitBytes),
    ]);
    const expectedText = edit?.(originalText) ?? originalText;
    if (currentText === expectedText) return;
    // Accept a changed manifest that still has our edits: someone has corrected it after a failed start. It must also
    // have the same data directory and volumes, or etcd would start on the wrong data.
    const lines = new Set(currentText.split('\n'));
    const isRequired = (line: string) => !originalText.includes(line) || /(?:data|wal)-dir|[pP]ath:/.test(line);
    const hasOurLines = expectedText.split('\n').every((line) => !isRequired(line) || lines.has(line));
    if (this.#pod.component !== 'etcd' || !hasOurLines || edit?.(currentText) !== currentText) {
      throw this.#manifestReappearedFailure();
    }
  }

  async writeDraft(text: string): Promise<void> {
    const { file, aside: asidePath } = await this.#localPaths();
    await this.#unhideManifest(file);
    // Readable only by root, like kubeadm's manifests.
    if (!(await pathExists(file)) && !(await pathExists(asidePath))) await writeDurably(asidePath, text);
  }

  async deleteDraft(text: string): Promise<void> {
    const { aside: asidePath } = await this.#localPaths();
    if ((await this.#dependencies.root.readTextIfExists(this.#pod.aside)) === text) await rm(asidePath);
  }

  /**
   * Removes the manifest until the kubelet notices, then puts it back, so that the kubelet sees a new pod.
   * `#unhideManifest` recovers from a crash in between.
   */
  async #hideManifestBriefly(file: string, signal: AbortSignal): Promise<void> {
    await rename(file, hiddenPathOf(file));
    await sleep(hideManifestMs, undefined, { signal });
    await this.#unhideManifest(file);
  }

  async #unhideManifest(file: string): Promise<void> {
    const hiddenFile = hiddenPathOf(file);
    if ((await pathExists(hiddenFile)) && !(await pathExists(file))) await renameDurably(hiddenFile, file);
  }

  async #waitUntilGone(graceSeconds: number, { signal, progress }: ControlOptions): Promise<void> {
    progress(`stopping ${this.#pod.component}`);
    using runtime = await this.#connectToRuntime();
    const startMs = performance.now();
    await sleep(kubeletNoticeDelayMs, undefined, { signal });
    // Require two checks that find no container, since a single check could fall between a container's exit and its
    // restart.
    for (let emptyPolls = 0; emptyPolls < 2;) {
      const waitedMs = performance.now() - startMs;
      const hasTimedOut = waitedMs > stopTimeoutMs + graceSeconds * 1000;
      try {
        const [containers, sandboxes] = await Promise.all([
          this.#listContainers(runtime),
          this.#listRunningSandboxes(runtime),
        ]);
        const runningContainers = containers.filter(isContainerRunning);
        // Count created containers too: the kubelet may be about to start them.
        const activeContainers = containers.filter(({ state }) => state !== 'exited');
        emptyPolls = activeContainers.length + sandboxes.length === 0 ? emptyPolls + 1 : 0;
        if (hasTimedOut && emptyPolls === 0) throw this.#notStoppedFailure(activeContainers.length, sandboxes.length);
        // Ignore errors: the container may have exited by itself, and any survivor shows up in the next check.
        await Promise.allSettled(runningContainers.map(({ id }) => runtime.stopContainer(id, graceSeconds)));
        // Remove the containers, or the kubelet would treat them as crashed and delay the next start by 10 s to five
        // minutes (CrashLoopBackOff).
        await Promise.allSettled(containers.map(({ id }) => runtime.removeContainer(id)));
        if (waitedMs > lastSyncTimeoutMs) {
          await Promise.allSettled(sandboxes.map(({ id }) => runtime.stopPodSandbox(id)));
        }
      } catch (error) {
        // Keep trying until the timeout if the runtime is unavailable, since it may be busy or restarting.
        if (hasTimedOut || !(error instanceof Failure) || error.reason !== 'runtime-unavailable') throw error;
        progress(`stopping ${this.#pod.component}: ${error.what}`);
      }
      await sleep(emptyPolls === 1 && this.#pod.component === 'etcd' ? etcdRecheckDelayMs : pollIntervalMs, undefined, {
        signal,
      });
    }
  }

  async #waitUntilStarted(
    file: string,
    previousContainerIds: readonly string[],
    { signal, progress, givesUpAfterMs = Infinity }: ControlOptions,
  ): Promise<void> {
    progress(`starting ${this.#pod.component}`);
    using runtime = await this.#connectToRuntime();
    const startMs = performance.now();
    let hasRetried = false;
    let hasRestartedKubelet = false;
    for (;;) {
      const containers = await this.#listContainers(runtime).catch(() => undefined);
      if (containers?.some(isContainerRunning) === true) return;
      // A new container that has already exited also counts as started. The caller's next wait for the component
      // reports the error.
      if (containers?.some(({ id, state }) => state === 'exited' && !previousContainerIds.includes(id)) === true) {
        return;
      }
      const waitedMs = performance.now() - startMs;
      if (waitedMs > givesUpAfterMs) return;
      if (waitedMs > startTimeoutMs) throw await this.#notStartedFailure();
      if (waitedMs > retryStartAfterMs && !hasRetried && containers?.length === 0) {
        hasRetried = true;
        await this.#hideManifestBriefly(file, signal);
      } else if (
        waitedMs > retryStartAfterMs &&
        !hasRestartedKubelet &&
        (await this.#isKubeletStuck(runtime, waitedMs))
      ) {
        hasRestartedKubelet = true;
        progress(`starting ${this.#pod.component}: restarting the kubelet, which has not started it`);
        await startUnit('kubelet', ['restart'], this.#dependencies.run);
      }
      await sleep(pollIntervalMs, undefined, { signal });
    }
  }

  async #isKubeletStuck(runtime: ContainerRuntime, waitedMs: number): Promise<boolean> {
    const { root } = this.#dependencies;
    const [pid] = await pidsOfUnit('kubelet.service', root);
    const kubeletStart = pid === undefined ? undefined : await readProcessStartTime(root, pid);
    const sandboxes = await Promise.all([this.#listRunningSandboxes(runtime), runtime.podSandboxes({})]).catch(
      () => undefined,
    );
    // If the runtime is too busy to answer, we can't tell whether the kubelet is stuck.
    if (sandboxes === undefined) return false;
    const [podSandboxes, allSandboxes] = sandboxes;
    const kubeletStateSince = (startedMs: number) => ({
      ageMs: Date.now() - startedMs,
      hasStartedPods: allSandboxes.some(({ createdAt }) => Number(createdAt) / 1e6 > startedMs),
    });
    return isKubeletStuck({
      waitedMs,
      hasSandbox: podSandboxes.length > 0,
      kubelet: kubeletStart && kubeletStateSince(Date.parse(kubeletStart.startedAt)),
    });
  }

  async #listContainers(runtime: ContainerRuntime) {
    return runtime.containers(kubeletContainerLabels(this.#pod));
  }

  async #listRunningSandboxes(runtime: ContainerRuntime) {
    const { namespace, pod } = this.#pod;
    return (await runtime.podSandboxes(kubeletContainerLabels({ namespace, pod }))).filter(({ state }) => state);
  }

  async #connectToRuntime(): Promise<ContainerRuntime> {
    return await openRuntime(this.#dependencies.root);
  }

  /** The manifest's paths as this process sees them. */
  async #localPaths() {
    const { root } = this.#dependencies;
    return { file: await root.localPath(this.#pod.file), aside: await root.localPath(this.#pod.aside) };
  }

  #manifestReappearedFailure(): Failure {
    return new Failure({
      reason: 'manifest-came-back',
      what: `the manifest ${this.#pod.file} has reappeared`,
      node: this.#dependencies.node,
      why: `the original is still at ${this.#pod.aside}, and someone has put another in its place`,
      next: advise`on the node, keep the right one as ${this.#pod.aside}, and delete the other; then resume the operation`,
    });
  }

  #manifestLostFailure(): Failure {
    return new Failure({
      reason: 'manifest-lost',
      what: `there is no manifest for starting ${this.#pod.component}`,
      node: this.#dependencies.node,
      why: `neither ${this.#pod.file} nor ${this.#pod.aside} exists`,
      next: advise`on the node: put the manifest at ${this.#pod.aside}; then resume the operation`,
    });
  }

  #notStoppedFailure(containerCount: number, sandboxCount: number): Failure {
    return new Failure({
      reason: 'not-stopped',
      what: `${this.#pod.component} does not stop`,
      node: this.#dependencies.node,
      why: `${containerCount} containers and ${sandboxCount} sandboxes of ${this.#pod.pod} are still there`,
      next: advise`on the node: $ systemctl status containerd kubelet; then resume the operation, or roll it back`,
    });
  }

  async #notStartedFailure(): Promise<Failure> {
    // A shutdown signal explains how an earlier container ended, not why this start failed.
    const state = await readContainerState(this.#dependencies.root, this.#pod, lastFailureInLog);
    const missingImage = await findMissingImage(this.#pod, this.#dependencies.root);
    return new Failure({
      reason: 'not-started',
      what: `${this.#pod.component} is not running ${startTimeoutMs / 1000} s after its manifest was put in place`,
      node: this.#dependencies.node,
      ...(missingImage === undefined
        ? {
            why: state.lastError ?? `the kubelet has not started it: its newest container is ${state.state}`,
            next: advise`on the node: $ journalctl -u kubelet; then resume the operation`,
          }
        : {
            why: `its image ${missingImage} is not on the node, and the kubelet has not pulled it`,
            next: advise`if the node's disk is nearly full, free up space, or the kubelet deletes unused images; then: $ crictl pull ${missingImage}; or without a registry: $ ctr -n k8s.io images import FILE; then resume the operation`,
          }),
    });
  }
}

/**
 * The manifest's image, if the runtime doesn't have it. Also undefined if the manifest or the runtime is unavailable.
 */
export async function findMissingImage(
  { file, container }: Pick<StaticPod, 'file' | 'container'>,
  root: HostFilesystem,
): Promise<string | undefined> {
  try {
    const manifest = parseManifest(await root.readFile(file, yamlLimitBytes), file);
    const image = manifest?.spec.containers.find(({ name }) => name === container)?.image ?? undefined;
    using runtime = await openRuntime(root);
    return image === undefined || (await findImageId(image, runtime, root)) !== undefined ? undefined : image;
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return undefined;
  }
}

/** A dot file next to the manifest, which the kubelet ignores. */
function hiddenPathOf(file: string): string {
  return posix.join(posix.dirname(file), `.${posix.basename(file)}.again`);
}

function isContainerRunning({ state }: RuntimeContainer): boolean {
  return state === 'running';
}

// `isKubeletStuck` below decides when to restart a kubelet that hasn't started a static pod. A kubelet that has never
// reached the API server doesn't finish cleaning up a removed pod, and so never starts that pod again (k8s#105543).

/** How long to wait for the pod's sandbox. A working kubelet creates it within 3 s of seeing the manifest. */
const sandboxTimeoutMs = 10_000;
/** The longer wait that applies once the pod has a sandbox, because the kubelet may be pulling the image. */
const containerTimeoutMs = 40_000;
/**
 * Without an API server, older kubelets need 40 s to start their first pod (kubeadm#2395). A restart would begin that
 * wait again.
 */
const firstPodTimeoutMs = 60_000;

interface PodStartProgress {
  /** The time since the manifest was put in place. */
  readonly waitedMs: number;
  /** Whether the pod has a running sandbox. */
  readonly hasSandbox: boolean;
  /** Undefined if the kubelet isn't running. */
  readonly kubelet: { readonly ageMs: number; readonly hasStartedPods: boolean } | undefined;
}

export function isKubeletStuck({ waitedMs, hasSandbox, kubelet }: PodStartProgress): boolean {
  if (kubelet !== undefined && !kubelet.hasStartedPods && kubelet.ageMs < firstPodTimeoutMs) return false;
  return Math.min(waitedMs, kubelet?.ageMs ?? Infinity) > (hasSandbox ? containerTimeoutMs : sandboxTimeoutMs);
}
