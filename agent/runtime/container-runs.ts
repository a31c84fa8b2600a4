/** What the runtime remembers of a container's runs. The kubelet keeps only the last one or two that have ended. */
import type { HostFilesystem } from '../host/fs/root.ts';
import { ContainerRuntime } from './cri.ts';
import { kubeletContainerLabels, type PodContainerRef } from './logs/pod-logs.ts';
import { findRuntimeSocket } from './socket.ts';

export interface EndedRun {
  /** How many runs the pod had before this one. */
  readonly attempt: number;
  readonly startedMs: number;
  readonly endedMs: number;
  readonly exitCode: number;
  /** The runtime's word, such as `OOMKilled`. */
  readonly reason: string;
  readonly logPath: string;
  /** `new`: it was created for this run, as after a boot. `gone`: it has been stopped since. */
  readonly sandbox: 'new' | 'reused' | 'gone';
}

const mostRuns = 3;
/** The kubelet creates a container right after its sandbox. */
const followsSandboxMs = 8_000;
const toMs = (nanoseconds: bigint) => Number(nanoseconds / 1_000_000n);

/** Newest first. @throws {Failure} if the runtime does not answer, or a container is removed meanwhile. */
export async function readEndedRuns(root: HostFilesystem, named: PodContainerRef): Promise<EndedRun[]> {
  using runtime = new ContainerRuntime(await findRuntimeSocket(root));
  const [containers, sandboxes] = await Promise.all([
    runtime.containers(kubeletContainerLabels(named)),
    runtime.podSandboxes(kubeletContainerLabels({ namespace: named.namespace, pod: named.pod })),
  ]);
  const ended = containers.filter(({ state }) => state === 'exited').slice(0, mostRuns);
  return await Promise.all(
    ended.map(async ({ id, metadata: { attempt }, createdAt }): Promise<EndedRun> => {
      const { startedAt, finishedAt, exitCode, reason, logPath } = await runtime.containerStatus(id);
      const own = sandboxes.find((each) => each.state && each.createdAt <= createdAt);
      // In a fast loop, a whole earlier run fits into that time.
      const withinMs = Math.min(followsSandboxMs, 0.8 * toMs(finishedAt - startedAt));
      const isNew = own !== undefined && toMs(createdAt - own.createdAt) < withinMs;
      const sandbox = own === undefined && sandboxes.length > 0 ? 'gone' : isNew ? 'new' : 'reused';
      return { attempt, startedMs: toMs(startedAt), endedMs: toMs(finishedAt), exitCode, reason, logPath, sandbox };
    }),
  );
}
