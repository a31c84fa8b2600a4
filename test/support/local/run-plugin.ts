import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { pluginProgram } from './local-cluster.ts';

export interface Ran {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
  readonly tookMs: number;
}

export interface RunOptions {
  readonly environment?: NodeJS.ProcessEnv;
  readonly cwd?: string;
  /** Another copy of the plugin, to run instead of the one in dist/. */
  readonly program?: string;
  /** A wrapper command, for example to run the plugin as another user. */
  readonly through?: readonly string[];
  /** Called with the running plugin, so that a test can signal it or change its surroundings. */
  readonly meanwhile?: (child: ChildProcess, output: { stdout: string; stderr: string }) => void;
}

/** Runs the built plugin without a terminal and collects its output. */
export async function runPlugin(argv: readonly string[], options: RunOptions = {}): Promise<Ran> {
  const begunMs = performance.now();
  const [program = '', ...rest] = [...(options.through ?? []), options.program ?? pluginProgram, ...argv];
  const child = spawn(program, rest, {
    cwd: options.cwd,
    env: { AWS_EC2_METADATA_DISABLED: 'true', ...(options.environment ?? process.env) },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const output = { stdout: '', stderr: '' };
  child.stdout.on('data', (chunk: Buffer) => (output.stdout += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (output.stderr += chunk.toString()));
  options.meanwhile?.(child, output);
  const [code, signal] = (await once(child, 'close')) as [number | null, NodeJS.Signals | null];
  return { code, signal, ...output, tookMs: performance.now() - begunMs };
}
