import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { watchProcess } from './peak-memory.ts';
import type { Used } from './peak-memory.ts';

export interface TimedRun extends Used {
  readonly seconds: number;
  readonly stdout: string;
}

/**
 * Runs a program to completion, without a terminal or stdin. It gets its own process group, because Ctrl-C is meant for
 * the benchmark and would stop a restore halfway.
 * @throws {Error} with the program's output if the exit code is not in `options.exits` (default 0).
 */
export async function runTimed(
  argv: readonly string[],
  options: { readonly env?: NodeJS.ProcessEnv; readonly cwd?: string; readonly exits?: readonly number[] } = {},
): Promise<TimedRun> {
  const [program = '', ...rest] = argv;
  const begunMs = performance.now();
  const child = spawn(program, rest, {
    env: options.env,
    cwd: options.cwd,
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const closed = once(child, 'close') as Promise<[number | null]>;
  const watched = watchProcess(child.pid ?? 0);
  let stdout = '';
  let stderr = '';
  child.stderr.on('data', (chunk: Buffer) => (stderr += chunk.toString()));
  child.stdout.on('data', (chunk: Buffer) => (stdout += chunk.toString()));
  const [code] = await closed;
  const seconds = (performance.now() - begunMs) / 1000;
  const result = { seconds, ...watched.stop(), stdout };
  if (!(options.exits ?? [0]).includes(code ?? -1))
    throw new Error(`${argv.slice(0, 6).join(' ')} ended with ${String(code)}: ${stderr}${stdout}`);
  return result;
}
