/** Asks systemd or the container runtime whether a component runs, and reads its last error if it doesn't. */
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import type { Component, ComponentSupervisor } from '../../core/base/protocol/control-plane.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { readProcessStartTime } from '../host/proc.ts';
import { openRuntime } from '../runtime/cri.ts';
import { containerLogFile, readContainerState } from '../runtime/etcd-container.ts';
import { findKubeletCommandLine } from '../runtime/kubelet.ts';
import { lastErrorInLog } from '../runtime/logs/last-error.ts';
import { readLastLogLines } from '../runtime/logs/log-file.ts';
import { containerLogDecoder } from '../runtime/logs/log-lines.ts';
import type { ConfiguredComponent } from './components.ts';
import { isEditPending, lastEditMs } from './edits.ts';
import { readJournal } from './journal.ts';
import { errorForPod, exitReasonFromLog } from './log-errors.ts';

export type ProcessState = Pick<
  Component,
  'state' | 'startedAt' | 'error' | 'isDisabled' | 'hasPendingEdit' | 'cutShort'
> & {
  /** The restart count, as reported by the kubelet or systemd. */
  readonly restarts?: number | undefined;
  readonly exitCode?: number;
  /** Whether systemd still uses an older version of the unit than the one on disk. */
  readonly needsReload?: boolean;
};
type StaticPod = Extract<ComponentSupervisor, { by: 'static-pod' }>;

export interface HostWithCommandRunner extends HostNode {
  readonly run: HostCommandRunner;
}

/** A process counts as working once it has been up this long. A program that rejects its configuration exits sooner. */
const steadyAfterMs = 5_000;
/** The kubelet gives the old pod 30 s to stop before it starts the new one. */
const podReplacementTimeoutMs = 45_000;
/** The kubelet starts a container right after creating it. Until then, the container shows no sign of a restart loop. */
const containerStartTimeoutMs = 1_500;

/** Reads the state of a component's process. Here, `working` means only that the process stays up. */
export async function processStateOf(
  {
    runsAs,
    role,
    definitionFiles,
    manifest,
  }: Pick<ConfiguredComponent, 'runsAs' | 'role' | 'definitionFiles' | 'manifest'>,
  host: HostWithCommandRunner,
): Promise<ProcessState> {
  const findError = role === 'etcd' ? lastErrorInLog : exitReasonFromLog;
  if (runsAs.by === 'static-pod') return await readPodState({ ...runsAs, manifest }, findError, host);
  const processState = await readUnitState({ unit: runsAs.unit, definition: definitionFiles }, findError, host);
  // A stopped kubelet unit may be a leftover. If a kubelet process runs anyway, something else manages it, so its state
  // is unknown.
  const runsElsewhere =
    role === 'kubelet' && processState.state === 'stopped' && (await findKubeletCommandLine(host.root)) !== undefined;
  return runsElsewhere ? { state: 'unknown' } : processState;
}

export function ageMs(time: string | undefined): number {
  return time === undefined ? Infinity : Date.now() - Date.parse(time);
}

/**
 * The node's boot time, taken from the start of PID 1; 0 if unknown. Unlike the kernel's boot time, this is also
 * correct if the node is a container.
 */
export async function bootMs({ root }: HostNode): Promise<number> {
  const initProcess = await readProcessStartTime(root, 1);
  return initProcess === undefined ? 0 : Date.parse(initProcess.startedAt);
}

async function readUnitState(
  { unit, definition }: { readonly unit: string; readonly definition: readonly string[] },
  findError: typeof exitReasonFromLog,
  host: HostWithCommandRunner,
): Promise<ProcessState> {
  const properties = '--property=ActiveState,Result,UnitFileState,MainPID,NRestarts,NeedDaemonReload';
  const output = await host.run(['systemctl', 'show', properties, unit]).catch(() => '');
  const valueOf = (property: string) => new RegExp(`^${property}=(.*)$`, 'm').exec(output)?.[1];
  if (valueOf('ActiveState') === undefined) return { state: 'unknown' };
  const startedAt = (await readProcessStartTime(host.root, Number(valueOf('MainPID'))))?.startedAt;
  const restarts = Number(valueOf('NRestarts') ?? 0);
  const needsReload = valueOf('NeedDaemonReload') === 'yes';
  const commonFields = {
    isDisabled: valueOf('UnitFileState') === 'disabled',
    restarts,
    needsReload,
    ...omitUndefined({ startedAt }),
  };
  if (valueOf('ActiveState') === 'inactive') return { ...commonFields, state: 'stopped' };
  // A unit in a crash loop can exit between systemd's answer and our look at its process.
  const hasJustExited = startedAt === undefined && Number(valueOf('MainPID')) > 0 && restarts > 0;
  const isUp = startedAt !== undefined || (valueOf('ActiveState') === 'active' && !hasJustExited);
  if (isUp && ageMs(startedAt) > steadyAfterMs) return { ...commonFields, state: 'working' };
  if (valueOf('Result') === 'success' && restarts === 0) return { ...commonFields, state: 'starting' };
  const sinceMs = isUp ? Date.now() - 20_000 : 0;
  const error = findError(await readUnitLog(unit, host, sinceMs));
  // Don't report an error from before the last edit of the unit's files, because the edit may have fixed it.
  const editedMs = Math.max(...(await Promise.all(definition.map(async (file) => (await changedMs(file, host)) ?? 0))));
  if (error !== undefined && editedMs > sinceMs && findError(await readUnitLog(unit, host, editedMs)) === undefined) {
    return { ...commonFields, state: valueOf('ActiveState') === 'failed' ? 'stopped' : 'starting' };
  }
  return { ...commonFields, state: isUp && error === undefined ? 'starting' : 'exiting', ...omitUndefined({ error }) };
}

/**
 * When a file last changed (its ctime). A chmod counts too, because it may be the fix that lets a program read the
 * file.
 */
export async function changedMs(file: string, { root }: HostNode): Promise<number | undefined> {
  return (await root.stat(file).catch(() => undefined))?.ctimeMs;
}

async function readUnitLog(unit: string, host: HostWithCommandRunner, sinceMs: number): Promise<string[]> {
  return (await readJournal(['--unit', unit], host)).flatMap(({ atMs, text }) => (atMs >= sinceMs ? text : []));
}

async function readPodState(
  pod: StaticPod & { readonly manifest: ConfiguredComponent['manifest'] },
  findError: typeof exitReasonFromLog,
  host: HostWithCommandRunner,
): Promise<ProcessState> {
  const { state, startedAt, lastError, exitCode, restarts, pid } = await pollUntil(
    { timeoutMs: containerStartTimeoutMs, intervalMs: 100 },
    async (hasTimedOut) => {
      const container = await readContainerState(host.root, pod, findError);
      return container.state === 'created' && !hasTimedOut() ? keepPolling : container;
    },
  );
  if (state === 'unknown') {
    // A runtime that we can't talk to at all, such as Docker, never has an answer. That isn't a failed check.
    const runtime = await catchFailure(openRuntime(host.root));
    if (runtime instanceof Failure) return { state };
    runtime[Symbol.dispose]();
    return { state, cutShort: lastError };
  }
  if (state === 'running') {
    const hasPendingEdit = await isEditPending({ ...pod, pid, startedMs: Date.parse(startedAt ?? '') }, host.root);
    return {
      state: ageMs(startedAt) > steadyAfterMs ? 'working' : 'starting',
      startedAt,
      restarts,
      ...(hasPendingEdit ? { hasPendingEdit } : {}),
    };
  }
  const editedMs = await lastEditMs(pod.file, host.root);
  if (editedMs === undefined) return { state: 'stopped' };
  const exitedState = {
    state: 'exiting',
    ...omitUndefined({ startedAt, exitCode }),
    error: lastError ?? `exit code ${exitCode ?? 'unknown'}`,
  } as const;
  if (state === 'exited' && startedAt === undefined) return exitedState;
  // Prefer the kubelet's errors since the last start. If it now fails to create the container, the previous container's
  // exit is irrelevant.
  const startedMs = startedAt === undefined ? 0 : Date.parse(startedAt);
  const error = errorForPod(
    pod,
    await readUnitLog('kubelet.service', host, Math.max(editedMs, startedMs, Date.now() - 150_000)),
  );
  if (error !== undefined) return { state: 'stopped', error };
  if (state === 'exited' && startedMs > Math.max(editedMs, await bootMs(host))) return exitedState;
  return { state: Date.now() - editedMs < podReplacementTimeoutMs ? 'starting' : 'stopped' };
}

/** Why the pod's previous container exited, if it did so with the current manifest. */
export async function previousContainerError(pod: StaticPod, { root }: HostNode): Promise<string | undefined> {
  if (((await readContainerState(root, pod)).restarts ?? 0) === 0) return undefined;
  return exitReasonFromLog(
    await readLastLogLines({ newest: () => containerLogFile(root, pod, true), decoder: containerLogDecoder }),
  );
}
