import { readFile, writeFile } from 'node:fs/promises';

/** Returns a process's peak memory since start or reset (VmHWM in /proc/PID/status), or undefined if it has exited. */
export async function peakBytes(pid: number): Promise<number | undefined> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '');
  const kibibytes = /^VmHWM:\s+(\d+) kB$/m.exec(status)?.[1];
  return kibibytes === undefined ? undefined : Number(kibibytes) * 1024;
}

/** Resets the peak to the current usage. See clear_refs in proc(5). */
async function resetPeak(pid: number): Promise<void> {
  await writeFile(`/proc/${pid}/clear_refs`, '5');
}

/**
 * Returns a process's user and system CPU time (fields 14 and 15 of /proc/PID/stat, in 10 ms ticks), or undefined if it
 * has exited.
 */
export async function processorSeconds(pid: number): Promise<number | undefined> {
  return (await statOf(pid))?.ownSeconds;
}

/**
 * Runs `work` and reports what the agents used meanwhile: the highest memory of any, their CPU time, and that of the
 * programs that they ran.
 */
export async function usedDuring<Value>(pids: readonly number[], work: () => Promise<Value>) {
  const total = async (field: 'ownSeconds' | 'childrenSeconds') =>
    (await Promise.all(pids.map(statOf))).reduce((sum, stat) => sum + (stat?.[field] ?? NaN), 0);
  await Promise.all(pids.map(resetPeak));
  const before = [await total('ownSeconds'), await total('childrenSeconds')] as const;
  const value = await work();
  return {
    value,
    agentBytes: Math.max(...(await Promise.all(pids.map(peakBytes))).map((bytes) => bytes ?? NaN)),
    agentSeconds: (await total('ownSeconds')) - before[0],
    toolSeconds: (await total('childrenSeconds')) - before[1],
  };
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

/** The current memory of these processes together, in bytes. */
export async function memoryOf(pids: readonly number[], field: 'VmRSS' | 'RssAnon'): Promise<number> {
  let bytes = 0;
  for (const pid of pids) {
    const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '');
    bytes += Number(new RegExp(`^${field}:\\s+(\\d+) kB$`, 'm').exec(status)?.[1] ?? 0) * 1024;
  }
  return bytes;
}
