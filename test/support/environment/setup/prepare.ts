/** What the projects' set-ups share. Jest runs a set-up once, and only if a file of its project is selected. */
import { spawnSync } from 'node:child_process';
import { globSync, lstatSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from '../../../lab/where.ts';

/** Its output goes to standard error, because `jest --json` needs standard output. @throws if it fails. */
export function run(program: string, ...argv: readonly string[]): void {
  const { status, error } = spawnSync(program, argv, { cwd: checkout, stdio: ['ignore', 2, 2] });
  if (status !== 0) throw new Error(`${[program, ...argv].join(' ')} failed: ${error?.message ?? 'see above'}`);
}

const changedMs = (path: string) => lstatSync(join(checkout, path), { throwIfNoEntry: false })?.mtimeMs ?? 0;

/** Builds dist/, unless it is newer than its sources. Folders count too, because deleting a file changes them. */
export function build(): void {
  const sources = ['{core,agent,plugin,packaging,manifests}/**', 'build.ts', 'package{,-lock}.json'];
  // The build writes this link last.
  const builtMs = changedMs('dist/kubectl-etcd-agent');
  const isStale = globSync(sources, { cwd: checkout }).some((path) => changedMs(path) >= builtMs);
  if (isStale) run(process.execPath, 'build.ts');
}
