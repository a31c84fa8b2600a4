import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { constants, setPriority } from 'node:os';
import type { Readable, Writable } from 'node:stream';
import { messageOf } from '../../failure.ts';

/** So long a program may tidy up after SIGTERM. */
const tidiesUpWithinMs = 5_000;
const mostErrorBytes = 4_096;

export interface RunningProgram {
  readonly input: Writable;
  readonly output: Readable;
  /** Never rejects. Why it failed, in its own last words; undefined where it exited with 0. */
  readonly ended: Promise<string | undefined>;
  /** Ends it and all that it has started, and returns when they have. */
  stop(): Promise<void>;
}

/**
 * Starts a program in a process group of its own. An end of its input means that all has come: so one that is to save nothing is ended first, and its input is closed after it.
 */
export function runProgram(
  [program = '', ...given]: readonly string[],
  environment: NodeJS.ProcessEnv,
): RunningProgram {
  const child = spawn(program, given, { cwd: '/', detached: true, env: environment, stdio: 'pipe' });
  // First of all: when file descriptors have run out, the child has no pipes, the next lines throw, and 'error' follows.
  child.on('error', () => undefined);
  if (child.pid !== undefined) giveWay(child.pid);
  let said = Buffer.alloc(0);
  child.stderr.on('data', (bytes: Buffer) => (said = Buffer.concat([said, bytes]).subarray(-mostErrorBytes)));
  // A program that has ended reads nothing: what it said is the reason.
  child.stdin.on('error', () => undefined);
  let isOver = false;
  const ended = new Promise<string | undefined>((resolve) => {
    child.once('error', (thrown) => {
      isOver = child.pid === undefined;
      resolve(messageOf(thrown));
    });
    child.once('close', (code, signal) => {
      isOver = true;
      if (code === 0) resolve(undefined);
      else resolve(`${lastWords(said) || 'it said nothing'} (${signal ?? `exit code ${code ?? ''}`})`);
    });
  });
  const send = (signal: NodeJS.Signals) => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, signal);
    } catch {
      // All of them have ended.
    }
  };
  const stop = async () => {
    if (isOver) return;
    // Nobody reads it any more; it would wait for that.
    child.stdout.destroy();
    send('SIGTERM');
    const timer = setTimeout(() => {
      send('SIGKILL');
      for (const pipe of [child.stdin, child.stderr]) pipe.destroy();
    }, tidiesUpWithinMs);
    await ended;
    clearTimeout(timer);
  };
  return { input: child.stdin, output: child.stdout, ended, stop };
}

/** Writes all of it to the kernel, so that its buffer can be used again. @returns false where the program reads no more. */
export async function sendTo(input: Writable, bytes: Buffer): Promise<boolean> {
  if (input.destroyed) return false;
  return await new Promise((resolve) => {
    input.write(bytes, (failed) => resolve(failed === null || failed === undefined));
  });
}

/** etcd comes first, and where memory runs out a backup is the first to go: it can be made again. */
function giveWay(pid: number): void {
  try {
    setPriority(pid, constants.priority.PRIORITY_BELOW_NORMAL);
    writeFileSync(`/proc/${pid}/oom_score_adj`, '900');
  } catch {
    // Not on this system, or it has ended.
  }
}

/** The last lines, without what a URL has before its host. */
function lastWords(said: Buffer): string {
  const lines = said.toString('utf8').trim().split('\n').slice(-3);
  return lines.join('; ').replaceAll(/:\/\/[^\s/@]*@/g, '://');
}
