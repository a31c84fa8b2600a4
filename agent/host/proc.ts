/** Reads the node's processes from /proc. A process that has exited or is inaccessible counts as missing. */
import { posix } from 'node:path';
import type { HostFilesystem } from './fs/root.ts';

/** USER_HZ, the unit of process times in /proc: 100 on every architecture that Kubernetes runs on. */
const ticksPerSecond = 100;
/** The mount points of cgroup v2, and of systemd's named hierarchy in cgroup v1. */
const cgroupFolders = ['/sys/fs/cgroup', '/sys/fs/cgroup/systemd', '/sys/fs/cgroup/unified'];

export interface ProcessStartTime {
  /**
   * Ticks from boot to the process's start. Together with the PID, this identifies a process even if the PID is reused.
   */
  readonly startTime: number;
  readonly startedAt: string;
}

/** Undefined if there is no such process, or it is a zombie. */
export async function readProcessStartTime(root: HostFilesystem, pid: number): Promise<ProcessStartTime | undefined> {
  const statLine = await root.readTextIfExists(`/proc/${pid}/stat`).catch(() => undefined);
  // Start after the last `)`, because the second field is the program's name in parentheses and may contain any
  // character. See proc_pid_stat(5).
  const fields = statLine?.slice(statLine.lastIndexOf(')') + 2).split(' ');
  const startTime = Number(fields?.[19]);
  if (fields === undefined || fields[0] === 'Z' || fields[0] === 'X' || !Number.isSafeInteger(startTime)) {
    return undefined;
  }
  const bootTimeSeconds = Number(/^btime (\d+)$/m.exec(await root.readText('/proc/stat'))?.[1]);
  return { startTime, startedAt: new Date((bootTimeSeconds + startTime / ticksPerSecond) * 1000).toISOString() };
}

/** A process's arguments or environment variables. */
export async function readProcStrings(
  pid: number,
  fileName: 'cmdline' | 'environ',
  root: HostFilesystem,
): Promise<readonly string[]> {
  const text = (await root.readTextIfExists(`/proc/${pid}/${fileName}`).catch(() => undefined)) ?? '';
  // Each string ends in a zero byte.
  return text.split('\0').slice(0, -1);
}

/**
 * All PIDs on the node. There may be thousands, so use this only if neither systemd nor the container runtime can
 * identify the process.
 */
export async function listAllPids(root: HostFilesystem): Promise<readonly number[]> {
  const names = ((await root.namesIn('/proc')) ?? []).filter((name) => /^\d+$/.test(name));
  return names.map(Number).sort((a, b) => a - b);
}

/** The PIDs of a systemd service, in whichever slice it runs. Kind and Kubespray give the kubelet one of its own. */
export async function pidsOfUnit(unit: string, root: HostFilesystem): Promise<readonly number[]> {
  // Start with the usual slice. The loop also visits the slices that it adds.
  const slices = new Set([...cgroupFolders.map((folder) => posix.join(folder, 'system.slice')), ...cgroupFolders]);
  const pidsIn = async (slice: string) => {
    const text = await root.readTextIfExists(posix.join(slice, unit, 'cgroup.procs')).catch(() => undefined);
    // A process outside our PID namespace is listed as 0.
    return (text ?? '')
      .split('\n')
      .map(Number)
      .filter((pid) => Number.isInteger(pid) && pid > 0);
  };
  for (const slice of slices) {
    const pids = await pidsIn(slice);
    if (pids.length > 0) return pids;
    for (const name of (await root.namesIn(slice).catch(() => undefined)) ?? []) {
      // Pods have hundreds of slices. Containers and users' own services are below scopes and services, not slices.
      if (name.endsWith('.slice') && !name.includes('kubepods')) slices.add(posix.join(slice, name));
    }
  }
  return [];
}

/** Finds a container's first process by its cgroup name, for runtimes that don't report the PID. */
export async function findContainerPid(root: HostFilesystem, containerId: string): Promise<number | undefined> {
  for (const pid of await listAllPids(root)) {
    const cgroups = await root.readTextIfExists(`/proc/${pid}/cgroup`).catch(() => undefined);
    if (cgroups?.includes(containerId) === true) return pid;
  }
  return undefined;
}

/** Never advise disabling these, even if they hold a port themselves. */
const vitalUnit =
  /^(?:sshd?|docker|containerd|crio|kubelet|haproxy|keepalived|k3s|k0s\w*|rke2-\w+|systemd-.*)\.service$/;

/**
 * The system service whose purpose is to run this process. Undefined if the process was only started from within a
 * service, such as sshd, cron or Docker, because stopping that service would be the wrong advice.
 */
export async function findServiceOfProcess(pid: number, root: HostFilesystem): Promise<string | undefined> {
  const readProcFile = (id: number, name: string) =>
    root.readTextIfExists(`/proc/${id}/${name}`).catch(() => undefined);
  const [, unit] =
    /\/system\.slice\/(?:[^/\n]+\.slice\/)*([^/\n]+\.service)$/m.exec((await readProcFile(pid, 'cgroup')) ?? '') ?? [];
  // A transient unit can't be disabled, and doesn't come back at boot.
  const transientUnits = (await root.namesIn('/run/systemd/transient').catch(() => undefined)) ?? [];
  if (unit === undefined || vitalUnit.test(unit) || transientUnits.includes(unit)) return undefined;
  const processes = await Promise.all(
    (await pidsOfUnit(unit, root)).map(async (id) => ({
      id,
      startTime: (await readProcessStartTime(root, id))?.startTime ?? Infinity,
    })),
  );
  const [oldest] = processes.toSorted((a, b) => a.startTime - b.startTime || a.id - b.id);
  if (oldest === undefined) return undefined;
  return (await readProcFile(oldest.id, 'comm')) === (await readProcFile(pid, 'comm')) ? unit : undefined;
}
