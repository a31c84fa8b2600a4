import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';

/** Does nothing if the process never started, or has already exited. */
export async function killAndWait(child: ChildProcess | undefined): Promise<void> {
  if (child?.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  const exited = once(child, 'exit');
  child.kill('SIGKILL');
  await exited;
}
