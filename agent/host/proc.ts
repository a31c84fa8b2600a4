/** What the kernel knows of the processes of the node. Of one that has ended since, or is not ours to look at, nothing is known. */
import { posix } from 'node:path';
import type { HostRoot } from './fs/root.ts';

/** USER_HZ, the unit of process times in /proc: 100 on every architecture that Kubernetes runs on. */
const ticksPerSecond = 100;
/** cgroup v2, and v1's named hierarchy. */
const cgroupFolders = ['/sys/fs/cgroup', '/sys/fs/cgroup/systemd', '/sys/fs/cgroup/unified'];

export interface ProcessStart {
  /** Ticks from boot to the process's start: with the pid it names one process, also after the pid has been used again. */
  readonly startTime: number;
  readonly startedAt: string;
}

/** undefined where there is no such process or it is dead and merely not yet waited for. */
export async function processStart(root: HostRoot, pid: number): Promise<ProcessStart | undefined> {
  const status = await root.readTextIfThere(`/proc/${pid}/stat`).catch(() => undefined);
  // The second field is the program's name in parentheses and may hold anything: proc_pid_stat(5).
  const fields = status?.slice(status.lastIndexOf(')') + 2).split(' ');
  const startTime = Number(fields?.[19]);
  if (fields === undefined || fields[0] === 'Z' || fields[0] === 'X' || !Number.isSafeInteger(startTime))
    return undefined;
  const bootedSeconds = Number(/^btime (\d+)$/m.exec(await root.readText('/proc/stat'))?.[1]);
  return { startTime, startedAt: new Date((bootedSeconds + startTime / ticksPerSecond) * 1000).toISOString() };
}

/** The words of its command line, or its variables. */
export async function stringsOf(pid: number, what: 'cmdline' | 'environ', root: HostRoot): Promise<readonly string[]> {
  const text = (await root.readTextIfThere(`/proc/${pid}/${what}`).catch(() => undefined)) ?? '';
  // Each ends in a zero byte.
  return text.split('\0').slice(0, -1);
}

/** Of the whole node, which may have thousands: only for what no unit and no runtime tells. */
export async function allProcesses(root: HostRoot): Promise<readonly number[]> {
  const names = ((await root.namesIn('/proc')) ?? []).filter((name) => /^\d+$/.test(name));
  return names.map(Number).sort((one, other) => one - other);
}

/** Of a service of systemd. */
export async function processesOf(unit: string, root: HostRoot): Promise<readonly number[]> {
  const template = /^([^@]+)@/.exec(unit)?.[1];
  const slice =
    template === undefined ? 'system.slice' : `system.slice/system-${template.replaceAll('-', '\\x2d')}.slice`;
  for (const folder of cgroupFolders) {
    const file = posix.join(folder, slice, unit, 'cgroup.procs');
    const text = await root.readTextIfThere(file).catch(() => undefined);
    // A pid of 0 is one that our own PID namespace does not see.
    const own = (text ?? '')
      .split('\n')
      .map(Number)
      .filter((pid) => Number.isInteger(pid) && pid > 0);
    if (own.length > 0) return own;
  }
  return [];
}

/** The first process of a container, found by the name of its cgroup: only for runtimes that do not tell. */
export async function processOfContainer(root: HostRoot, containerId: string): Promise<number | undefined> {
  for (const pid of await allProcesses(root)) {
    const cgroups = await root.readTextIfThere(`/proc/${pid}/cgroup`).catch(() => undefined);
    if (cgroups?.includes(containerId) === true) return pid;
  }
  return undefined;
}
