/**
 * Reads a container's past runs from the container runtime. The kubelet keeps only the last one or two exited
 * containers.
 */
import type { HostFilesystem } from '../host/fs/root.ts';
import type { PodSandbox } from './cri-messages.ts';
import { openRuntime } from './cri.ts';
import { kubeletContainerLabels, type PodContainerRef } from './logs/pod-logs.ts';

export interface EndedRun {
  /** How many runs the pod had before this one. */
  readonly attempt: number;
  readonly startedMs: number;
  readonly endedMs: number;
  readonly exitCode: number;
  /** The reason that the runtime reports, such as `OOMKilled`. */
  readonly reason: string;
  readonly logPath: string;
  /**
   * The state of this run's sandbox: `new` if it was created for this run, as after a boot, and `gone` if it has since
   * been stopped.
   */
  readonly sandbox: 'new' | 'reused' | 'gone';
}

const maxRuns = 3;
/**
 * A sandbox counts as new if the container was created within this time after it. The kubelet creates a container right
 * after its sandbox.
 */
const maxSandboxDelayMs = 8_000;
const toMs = (nanoseconds: bigint) => Number(nanoseconds / 1_000_000n);

/** Newest first. @throws {Failure} if the runtime does not answer, or a container is removed meanwhile. */
export async function readEndedRuns(root: HostFilesystem, containerRef: PodContainerRef): Promise<EndedRun[]> {
  using runtime = await openRuntime(root);
  const [containers, sandboxes] = await Promise.all([
    runtime.containers(kubeletContainerLabels(containerRef)),
    runtime.podSandboxes(kubeletContainerLabels({ namespace: containerRef.namespace, pod: containerRef.pod })),
  ]);
  const exitedContainers = containers.filter(({ state }) => state === 'exited').slice(0, maxRuns);
  return await Promise.all(
    exitedContainers.map(async ({ id, metadata: { attempt }, createdAt }): Promise<EndedRun> => {
      const { startedAt, finishedAt, exitCode, reason, logPath } = await runtime.containerStatus(id);
      const sandbox = sandboxStateOf(sandboxes, createdAt, toMs(finishedAt - startedAt));
      return { attempt, startedMs: toMs(startedAt), endedMs: toMs(finishedAt), exitCode, reason, logPath, sandbox };
    }),
  );
}

/** @param createdAt when the run's container was created, in nanoseconds. */
function sandboxStateOf(sandboxes: readonly PodSandbox[], createdAt: bigint, runMs: number): EndedRun['sandbox'] {
  const ownSandbox = sandboxes.find((sandbox) => sandbox.state && sandbox.createdAt <= createdAt);
  if (ownSandbox === undefined) return sandboxes.length > 0 ? 'gone' : 'reused';
  // Lower the threshold for short runs. In a fast crash loop, a whole earlier run could fit into `maxSandboxDelayMs`,
  // which would make a reused sandbox look new.
  const maxDelayMs = Math.min(maxSandboxDelayMs, 0.8 * runMs);
  return toMs(createdAt - ownSandbox.createdAt) < maxDelayMs ? 'new' : 'reused';
}
