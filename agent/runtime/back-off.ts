import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { openRuntime } from './cri.ts';
import { kubeletContainerLabels, type PodContainerRef } from './logs/pod-logs.ts';

/** A working kubelet starts a pod within 3 s. */
const startTimeoutMs = 8_000;

/**
 * Removes the pod's exited containers, because the kubelet applies its restart back-off only while it can see them.
 * @returns whether a new container appeared in time.
 */
export async function startsWithoutBackOff(
  pod: PodContainerRef,
  { root, signal }: { readonly root: HostFilesystem; readonly signal: AbortSignal },
): Promise<boolean> {
  using runtime = await openRuntime(root);
  const exitedIds = (await runtime.containers(kubeletContainerLabels(pod)))
    .filter(({ state }) => state === 'exited')
    .map(({ id }) => id);
  await Promise.allSettled(exitedIds.map((id) => runtime.removeContainer(id)));
  return await pollUntil({ timeoutMs: startTimeoutMs, intervalMs: 200, signal }, async (hasTimedOut) => {
    if ((await runtime.containers(kubeletContainerLabels(pod))).some(({ id }) => !exitedIds.includes(id))) return true;
    return hasTimedOut() ? false : keepPolling;
  });
}
