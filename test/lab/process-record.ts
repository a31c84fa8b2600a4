/**
 * Identifies a node's process. PIDs get reused, so the record also has the start time and the host's boot ID.
 * in-cgroup.sh writes its own record before it execs systemd-nspawn, so a crashed verb can't leave an unrecorded
 * process.
 */
import { readFile } from 'node:fs/promises';

/** Returns the recorded PID, or undefined if that process is not running. */
export async function recordedProcess(record: string): Promise<number | undefined> {
  const [pid, startTicks, boot] = (await read(record)).trim().split(' ');
  if (pid === undefined || startTicks === undefined || boot === undefined) return undefined;
  if (boot !== (await read('/proc/sys/kernel/random/boot_id')).trim()) return undefined;
  return (await startTimeTicks(Number(pid))) === startTicks ? Number(pid) : undefined;
}

/** The only child of systemd-nspawn is the node's init. */
export async function firstChild(pid: number): Promise<number | undefined> {
  const [child] = (await read(`/proc/${pid}/task/${pid}/children`)).trim().split(' ');
  return child === undefined || child === '' ? undefined : Number(child);
}

/**
 * Returns field 22 of /proc/PID/stat, or undefined for a dead or zombie process. The name in field 2 may contain spaces
 * and parentheses.
 */
async function startTimeTicks(pid: number): Promise<string | undefined> {
  const stat = await read(`/proc/${pid}/stat`);
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return fields[0] === 'Z' ? undefined : fields[19];
}

async function read(path: string): Promise<string> {
  try {
    return await readFile(path, 'utf8');
  } catch {
    return ''; // the process has just exited, or there is no record yet
  }
}
