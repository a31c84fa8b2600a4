import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import type { EtcdProcess } from '../../core/base/protocol/messages.ts';
import { quoteMessage } from '../../core/base/text/redact.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { findContainerPid } from '../host/proc.ts';
import { openRuntime } from './cri.ts';
import type { ContainerStatus } from './cri-messages.ts';
import { lastErrorInLog } from './logs/last-error.ts';
import { readLastLogLines } from './logs/log-file.ts';
import { containerLogDecoder } from './logs/log-lines.ts';
import { kubeletContainerLabels, podLogFiles, type PodContainerRef } from './logs/pod-logs.ts';

/** The state of the newest container. `unknown`, with the reason, if the runtime does not answer. */
export async function readContainerState(
  root: HostFilesystem,
  containerRef: PodContainerRef,
  findError = lastErrorInLog,
): Promise<EtcdProcess> {
  try {
    using runtime = await openRuntime(root);
    const [newestContainer] = await runtime.containers(kubeletContainerLabels(containerRef));
    if (newestContainer === undefined) return { state: 'absent' };
    const status = await runtime.containerStatus(newestContainer.id);
    const isRunning = status.state === 'running';
    const lastError = isRunning ? undefined : await whyStopped(root, status, findError);
    // Docker's runtimes don't report the PID.
    const pid = isRunning ? (status.pid ?? (await findContainerPid(root, newestContainer.id))) : undefined;
    return {
      state: status.state,
      ...omitUndefined({ pid }),
      ...(status.startedAt === 0n ? {} : { startedAt: new Date(Number(status.startedAt / 1_000_000n)).toISOString() }),
      ...(status.state === 'exited' ? { exitCode: status.exitCode } : {}),
      restarts: newestContainer.metadata.attempt,
      ...omitUndefined({ lastError }),
    };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return { state: 'unknown', lastError: error.message };
  }
}

async function whyStopped(
  root: HostFilesystem,
  status: ContainerStatus,
  findError: typeof lastErrorInLog,
): Promise<string | undefined> {
  // An OOM-killed process logs no reason.
  if (status.reason === 'OOMKilled') return 'killed: out of memory';
  const lines = await readLastLogLines({
    newest: async () => root.localPath(status.logPath),
    decoder: containerLogDecoder,
  });
  const loggedError = findError(lines, status.exitCode);
  if (loggedError !== undefined) return loggedError;
  if (status.reason === 'Unknown' && status.message === '') return 'ended by a reboot, or while the runtime was down';
  // Fall back to the runtime's message, because a container that failed to start has no log.
  const runtimeMessage = status.message === '' ? status.reason : status.message;
  return ['', 'Completed', 'Error'].includes(runtimeMessage) ? undefined : quoteMessage(runtimeMessage);
}

/**
 * The log file of the newest container or, with `previous`, of the last one that exited. Falls back to the kubelet's
 * directory if the runtime does not answer.
 * @throws {Failure} `no-log`.
 */
export async function containerLogFile(
  root: HostFilesystem,
  containerRef: PodContainerRef,
  previous: boolean,
): Promise<string> {
  const runtimePath = await logPathFromRuntime(root, containerRef, previous);
  if (runtimePath !== undefined) return root.localPath(runtimePath);
  const files = await podLogFiles(root, containerRef);
  const file = files[previous ? 1 : 0];
  if (file !== undefined) return file;
  if (previous) throw noPreviousLogFailure(containerRef);
  throw new Failure({
    reason: 'no-log',
    what: `cannot find ${containerRef.container}'s log`,
    why: `${containerRef.pod} has no container and no file in /var/log/pods`,
    next: advise`on the node, see why the kubelet does not start it: $ journalctl -u kubelet`,
  });
}

async function logPathFromRuntime(
  root: HostFilesystem,
  containerRef: PodContainerRef,
  previous: boolean,
): Promise<string | undefined> {
  try {
    using runtime = await openRuntime(root);
    const containers = await runtime.containers(kubeletContainerLabels(containerRef));
    const container = previous ? containers.find(({ state }) => state === 'exited') : containers[0];
    if (container === undefined) return undefined;
    const { logPath } = await runtime.containerStatus(container.id);
    return logPath === '' ? undefined : logPath;
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return undefined;
  }
}

function noPreviousLogFailure({ container }: PodContainerRef): Failure {
  return new Failure({
    reason: 'no-log',
    what: `there is no log of a stopped ${container} container`,
    why: 'the kubelet keeps at most one stopped container per pod, and has none for etcd',
    next: "omit --previous to see the newest container's log",
  });
}
