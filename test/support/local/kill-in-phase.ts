import { expect } from '@jest/globals';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { pluginProgram } from './local-cluster.ts';
import { pluginCoordinates } from './plugin-coordinates.ts';

/** Runs an operation with the built plugin, and kills the plugin as soon as it reports progress in a phase. */
export async function killInPhase(
  phase: string,
  argv: readonly string[],
  env: NodeJS.ProcessEnv,
  cwd?: string,
  program = pluginProgram,
): Promise<void> {
  const child = spawn(program, argv, {
    env: { ...env, ...pluginCoordinates },
    cwd,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let said = '';
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    said += text;
    // Progress lines begin with a timestamp, which distinguishes them from the lines of the plan.
    if (said.split('\n').some((line) => /^\d{4}-/.test(line) && line.includes(phase))) child.kill('SIGKILL');
  });
  await once(child, 'close');
  expect(child.signalCode ?? said).toBe('SIGKILL');
}
