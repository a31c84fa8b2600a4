import { readdir, writeFile } from 'node:fs/promises';
import { setPriority } from 'node:os';

/** nice(1)'s own default. The kernel takes the priority of reading and writing from it as well: the last but one of the usual class. */
const niceness = 10;

/** Lowers a process's priority. Linux has one per thread, and new threads inherit it, so all existing ones are lowered one by one. */
export async function lowerPriority(pid: number): Promise<void> {
  for (const thread of await readdir(`/proc/${pid}/task`).catch(() => []))
    try {
      setPriority(Number(thread), niceness);
    } catch {
      // It has ended since.
    }
}

/** Where memory runs out this process goes first: it can be started again. Else it would inherit the agent's -950, the last to go. */
export async function killFirst(pid: number | undefined): Promise<void> {
  if (pid !== undefined) await writeFile(`/proc/${pid}/oom_score_adj`, '900').catch(() => undefined);
}
