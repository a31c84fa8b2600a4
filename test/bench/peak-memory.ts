import { readFile, writeFile } from 'node:fs/promises';

/** Returns a process's peak memory since start or reset (VmHWM in /proc/PID/status), or undefined if it has exited. */
export async function peakBytes(pid: number): Promise<number | undefined> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '');
  const kibibytes = /^VmHWM:\s+(\d+) kB$/m.exec(status)?.[1];
  return kibibytes === undefined ? undefined : Number(kibibytes) * 1024;
}

/** Resets the peak to the current usage. See clear_refs in proc(5). */
export async function resetPeak(pid: number): Promise<void> {
  await writeFile(`/proc/${pid}/clear_refs`, '5');
}

/**
 * Returns a process's user and system CPU time (fields 14 and 15 of /proc/PID/stat, in 10 ms ticks), or undefined if it
 * has exited.
 */
export async function processorSeconds(pid: number): Promise<number | undefined> {
  return (await statOf(pid))?.ownSeconds;
}

/** Returns the CPU time of a process's exited descendants (fields 16 and 17 of /proc/PID/stat). */
export async function childrenSeconds(pid = process.pid): Promise<number> {
  return (await statOf(pid))?.childrenSeconds ?? NaN;
}

async function statOf(pid: number) {
  const stat = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => '');
  const ticks = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(11, 15)
    .map(Number);
  const [user = 0, system = 0, childrenUser = 0, childrenSystem = 0] = ticks;
  if (stat === '') return undefined;
  return { ownSeconds: (user + system) / 100, childrenSeconds: (childrenUser + childrenSystem) / 100 };
}

export interface Used {
  readonly peakBytes: number;
  readonly processorSeconds: number;
}

/** Polls a short-lived process. `stop` returns the last readings. */
export function watchProcess(pid: number): { readonly stop: () => Used } {
  let used: Used = { peakBytes: 0, processorSeconds: 0 };
  const look = async () => {
    const [peak, seconds] = await Promise.all([peakBytes(pid), processorSeconds(pid)]);
    used = {
      peakBytes: Math.max(used.peakBytes, peak ?? 0),
      processorSeconds: Math.max(used.processorSeconds, seconds ?? 0),
    };
  };
  const timer = setInterval(() => void look(), 25);
  return {
    stop: () => {
      clearInterval(timer);
      return used;
    },
  };
}
